//! The source of a node's certificate, which is reread to detect changes.

use std::path::PathBuf;

use sha2::{Digest as _, Sha256};

use super::files::{self, CertificateFiles};
use super::node::TlsConfigs;
use super::secret::{ClusterSecret, read_secrets};

/// Reported instead of a secret's name when a node uses a certificate from a custom CA.
const CUSTOM_CA_NAME: &str = "own";

pub(super) enum CertificateSource {
    /// Secrets that never change.
    Static,
    /// Secrets read from this file.
    SecretFile(PathBuf),
    /// Certificate files from a custom CA.
    Files(CertificateFiles),
}

/// The data read from a `CertificateSource`.
#[derive(PartialEq, Eq)]
pub(super) enum KeyMaterial {
    Secrets(Vec<ClusterSecret>),
    Files(files::PemContents),
}

impl CertificateSource {
    /// Reads the current key material. Returns `None` for a static source.
    pub(super) fn read(&self) -> Result<Option<KeyMaterial>, String> {
        match self {
            Self::Static => Ok(None),
            Self::SecretFile(path) => read_secrets(path).map(KeyMaterial::Secrets).map(Some),
            Self::Files(files) => files.read().map(KeyMaterial::Files).map(Some),
        }
    }

    /// Builds the TLS configuration. `names` are the host names and addresses of load balancers, to include in a
    /// certificate that is derived from a secret.
    pub(super) fn build_configs(&self, content: &KeyMaterial, names: &[String]) -> Result<TlsConfigs, String> {
        match (self, content) {
            (Self::Files(files), KeyMaterial::Files(content)) => TlsConfigs::from_files(files, content),
            (_, KeyMaterial::Secrets(secrets)) => TlsConfigs::from_secrets(secrets, names.to_vec()),
            (_, KeyMaterial::Files(_)) => Err("expected a cluster secret, found certificate files".to_owned()),
        }
    }
}

impl KeyMaterial {
    /// See [`super::NodeTls::derive_key`].
    pub(super) fn derive_key(&self, purpose: &str) -> [u8; 32] {
        let private = match self {
            Self::Secrets(secrets) => secrets.first().map(ClusterSecret::line).unwrap_or_default().into_bytes(),
            Self::Files(files::PemContents([_, key, _])) => key.clone(),
        };
        Sha256::new().chain_update(purpose).chain_update([0]).chain_update(private).finalize().into()
    }

    /// Returns the public names of the trusted secrets, starting with the one in use.
    pub(super) fn secret_names(&self) -> Vec<String> {
        match self {
            Self::Secrets(secrets) => secrets.iter().map(ClusterSecret::name).collect(),
            Self::Files(_) => vec![CUSTOM_CA_NAME.to_owned()],
        }
    }
}
