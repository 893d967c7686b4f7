//! Client-side TLS: verifies that the server is a node of the cluster, and optionally authenticates the client.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};

use super::certificates::{CA_NAME_PREFIX, CertificateIssuer};
use super::secret::ClusterSecret;
use super::verify::{CertificateVerifier, NamePolicy, describe_roots};
use super::{CertificateFiles, ca_certificates_pem, crypto_provider, files};
use crate::settings;

/// Returns whether both PEM files have CAs, and `pem` trusts each name and key that `other` does.
pub fn has_all_authorities_of(pem: &[u8], other: &[u8]) -> bool {
    let (Ok(own), Ok(other_roots)) = (files::parse_roots(pem), files::parse_roots(other)) else { return false };
    // A file that also has a key, or an invalid certificate, is more than a list of CAs.
    String::from_utf8_lossy(other).matches("-----BEGIN").count() == other_roots.len()
        && other_roots.roots.iter().all(|root| own.roots.contains(root))
}

/// A client's trust roots and optional certificate. Cheap to clone.
#[derive(Clone)]
pub struct ClientTls(pub(crate) Arc<ClientConfig>);

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientTls").finish()
    }
}

impl ClientTls {
    /// Trusts nodes that have any of these secrets, and authenticates with the first.
    pub fn of_secrets(secrets: &[ClusterSecret]) -> Result<Self, String> {
        let first = secrets.first().ok_or("no secret is configured")?;
        let issuer = CertificateIssuer::new(crypto_provider(), first, Vec::new()).map_err(|error| error.to_string())?;
        Self::new(files::parse_roots(ca_certificates_pem(secrets)?.as_bytes())?, Some(Arc::new(issuer)))
    }

    /// Trusts nodes certified by the CA in `files`, and authenticates with the certificate in `files`. A certificate
    /// that names a node is equivalent to the cluster secret.
    pub fn of_files(files: &CertificateFiles) -> Result<Self, String> {
        Self::of_pem(files, files.read()?.0)
    }

    /// Like [`Self::of_files`], with the certificate, key and CA that were already read from these files.
    pub fn of_pem(files: &CertificateFiles, pem: [Vec<u8>; 3]) -> Result<Self, String> {
        let (certified, roots) = files.parse(&files::PemContents(pem), &crypto_provider())?;
        Self::new(roots, Some(Arc::new(SingleCertAndKey::from(certified))))
    }

    /// Trusts nodes certified by the CAs in a file, such as the output of `leasehold secret ca`. The error message does
    /// not start with the path; the caller adds it.
    pub fn of_authority_file(path: &Path) -> Result<Self, String> {
        Self::of_authority_pem(&settings::read_text(path)?)
    }

    /// Like [`Self::of_authority_file`], but takes the contents of the file.
    pub fn of_authority_pem(pem: &str) -> Result<Self, String> {
        Self::new(files::parse_roots(pem.as_bytes())?, None)
    }

    fn new(roots: RootCertStore, client_certificate: Option<Arc<dyn ResolvesClientCert>>) -> Result<Self, String> {
        let provider = crypto_provider();
        // A secret's CA issues only node certificates, so the host name does not need to be verified.
        let is_secret_ca =
            |subject: &[u8]| subject.windows(CA_NAME_PREFIX.len()).any(|part| part == CA_NAME_PREFIX.as_bytes());
        let trusts_only_secrets = roots.roots.iter().all(|root| is_secret_ca(&root.subject));
        let verifier = CertificateVerifier {
            provider: Arc::clone(&provider),
            roots_description: describe_roots(&roots),
            roots: Arc::new(roots),
            name_policy: if trusts_only_secrets { NamePolicy::Unchecked } else { NamePolicy::DialedHost },
            fixed_time: None,
        };
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.map_err(|error| error.to_string())?;
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match client_certificate {
            Some(client_certificate) => config.with_client_cert_resolver(client_certificate),
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Self(Arc::new(config)))
    }
}
