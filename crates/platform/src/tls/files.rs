//! Certificate files issued by a custom CA.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, RootCertStore};

use super::error_messages::describe_certificate_error;
use crate::settings::{self, display_path};

/// The PEM files that a node uses instead of a cluster secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// This node's certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// The CAs that issue the other nodes' certificates.
    pub authority: PathBuf,
}

/// The contents of the certificate, key and CA files, in that order.
#[derive(PartialEq, Eq)]
pub(super) struct PemContents(pub(super) [Vec<u8>; 3]);

impl CertificateFiles {
    pub(super) fn read(&self) -> Result<PemContents, String> {
        let read =
            |path: &Path| settings::read_bytes(path).map_err(|reason| format!("{} {reason}", display_path(path)));
        Ok(PemContents([read(&self.certificate)?, read(&self.key)?, read(&self.authority)?]))
    }

    /// Returns the certificate with its key, and the trust roots.
    pub(super) fn parse(
        &self,
        PemContents([certificate, key, authority]): &PemContents,
        provider: &CryptoProvider,
    ) -> Result<(Arc<CertifiedKey>, RootCertStore), String> {
        let chain = parse_certificates(certificate)
            .map_err(|reason| format!("{} {reason}", display_path(&self.certificate)))?;
        let key = PrivateKeyDer::from_pem_slice(&normalize_encoding(key))
            .map_err(|_| format!("{} contains no unencrypted PEM private key", display_path(&self.key)))?;
        let certified = CertifiedKey::from_der(chain, key, provider).map_err(|error| {
            let (key, certificate) = (display_path(&self.key), display_path(&self.certificate));
            match error {
                Error::InvalidCertificate(problem) => format!("{certificate} {}", describe_certificate_error(&problem)),
                Error::InconsistentKeys(_) => {
                    format!("{key} is not the key of {certificate}: use the key that the certificate was issued for")
                }
                _ => format!("{key} is not a supported key: use RSA with 2048 bits or more, P-256, P-384 or Ed25519"),
            }
        })?;
        let roots = parse_roots(authority).map_err(|reason| format!("{} {reason}", display_path(&self.authority)))?;
        Ok((Arc::new(certified), roots))
    }
}

/// Converts to UTF-8 without a byte order mark, because some editors save other encodings.
fn normalize_encoding(pem: &[u8]) -> Vec<u8> {
    settings::decode_text(pem).map_or_else(|_| pem.to_vec(), String::into_bytes)
}

/// Parses the certificates in `pem`. The error message is phrased to follow the file name.
pub(super) fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&normalize_encoding(pem)).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err("contains no PEM certificate: expected -----BEGIN CERTIFICATE-----".to_owned()),
    }
}

pub(super) fn parse_roots(pem: &[u8]) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for authority in parse_certificates(pem)? {
        roots.add(authority).map_err(|error| match error {
            Error::InvalidCertificate(problem) => {
                format!("contains a CA certificate that {}", describe_certificate_error(&problem))
            }
            error => format!("contains an invalid CA certificate: {error}"),
        })?;
    }
    Ok(roots)
}
