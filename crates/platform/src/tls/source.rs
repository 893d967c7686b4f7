//! Where a node has its certificate from, and how it notices that this has changed.

use std::path::PathBuf;

use super::files::{self, CertificateFiles};
use super::node::TlsConfigs;
use super::secret::{ClusterSecret, read_secrets};

/// Stands in the place of a secret's name where a node has a certificate of an own authority.
const CUSTOM_CA_NAME: &str = "own";

/// Where the certificate comes from.
pub(super) enum CertificateSource {
    /// From secrets that are always the same.
    Static,
    /// From those in this file.
    SecretFile(PathBuf),
    /// From a company's authority.
    Files(CertificateFiles),
}

/// What was found there.
#[derive(PartialEq, Eq)]
pub(super) enum KeyMaterial {
    Secrets(Vec<ClusterSecret>),
    Files(files::PemContents),
}

impl CertificateSource {
    /// None: it cannot have changed.
    pub(super) fn read(&self) -> Result<Option<KeyMaterial>, String> {
        match self {
            Self::Static => Ok(None),
            Self::SecretFile(path) => read_secrets(path).map(KeyMaterial::Secrets).map(Some),
            Self::Files(files) => files.read().map(KeyMaterial::Files).map(Some),
        }
    }

    /// The settings that follow from it. `names` are those of balancers.
    pub(super) fn build_configs(&self, content: &KeyMaterial, names: &[String]) -> Result<TlsConfigs, String> {
        match (self, content) {
            (Self::Files(files), KeyMaterial::Files(content)) => TlsConfigs::from_files(files, content),
            (_, KeyMaterial::Secrets(secrets)) => TlsConfigs::from_secrets(secrets, names.to_vec()),
            (_, KeyMaterial::Files(_)) => Err("expected a cluster secret, found certificate files".to_owned()),
        }
    }
}

impl KeyMaterial {
    /// The public names of the secrets that are trusted. The first is the one in use.
    pub(super) fn secret_names(&self) -> Vec<String> {
        match self {
            Self::Secrets(secrets) => secrets.iter().map(ClusterSecret::name).collect(),
            Self::Files(_) => vec![CUSTOM_CA_NAME.to_owned()],
        }
    }
}
