//! Where a node has its certificate from, and how it notices that this has changed.

use std::path::PathBuf;

use super::files::{self, CertificateFiles};
use super::node::Configs;
use super::secret::{ClusterSecret, read_secrets};

/// Stands in the place of a secret's name where a node has a certificate of an own authority.
const OWN: &str = "own";

/// Where the certificate comes from.
pub(super) enum Source {
    /// From secrets that are always the same.
    Given,
    /// From those in this file.
    Secrets(PathBuf),
    /// From a company's authority.
    Files(CertificateFiles),
}

/// What was found there.
#[derive(PartialEq, Eq)]
pub(super) enum Content {
    Secrets(Vec<ClusterSecret>),
    Files(files::Content),
}

impl Source {
    /// None: it cannot have changed.
    pub(super) fn read(&self) -> Result<Option<Content>, String> {
        match self {
            Self::Given => Ok(None),
            Self::Secrets(path) => read_secrets(path).map(Content::Secrets).map(Some),
            Self::Files(files) => files.read().map(Content::Files).map(Some),
        }
    }

    /// The settings that follow from it. `names` are those of balancers.
    pub(super) fn configs(&self, content: &Content, names: &[String]) -> Result<Configs, String> {
        match (self, content) {
            (Self::Files(files), Content::Files(content)) => Configs::of_files(files, content),
            (_, Content::Secrets(secrets)) => Configs::of_secrets(secrets, names.to_vec()),
            (_, Content::Files(_)) => Err("expected a cluster secret, found certificate files".to_owned()),
        }
    }
}

impl Content {
    /// The public names of the secrets that are trusted. The first is the one in use.
    pub(super) fn names(&self) -> Vec<String> {
        match self {
            Self::Secrets(secrets) => secrets.iter().map(ClusterSecret::name).collect(),
            Self::Files(_) => vec![OWN.to_owned()],
        }
    }
}
