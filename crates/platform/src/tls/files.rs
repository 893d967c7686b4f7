//! The certificates of an own authority, in files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, RootCertStore};

use super::error_messages::describe_certificate_error;
use crate::settings::{self, display_path};

/// The files that a node of a cluster without a secret needs, all in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate of this node, with those between it and its authority.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The authorities that the certificates of the other nodes come from.
    pub authority: PathBuf,
}

/// What stands in the files.
#[derive(PartialEq, Eq)]
pub(super) struct PemContents(pub(super) [Vec<u8>; 3]);

impl CertificateFiles {
    pub(super) fn read(&self) -> Result<PemContents, String> {
        let read =
            |path: &Path| settings::read_bytes(path).map_err(|reason| format!("{} {reason}", display_path(path)));
        Ok(PemContents([read(&self.certificate)?, read(&self.key)?, read(&self.authority)?]))
    }

    /// The certificate with its key, and the authorities.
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

/// The text without a byte order mark, and in UTF-8: some editors save it otherwise.
fn normalize_encoding(pem: &[u8]) -> Vec<u8> {
    settings::decode_text(pem).map_or_else(|_| pem.to_vec(), String::into_bytes)
}

/// The certificates in a text. An error goes on from the name of its file.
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
