//! Checks that peers will accept this node's certificate. Without this check, a bad certificate would show up only as
//! failed handshakes, which each side's log would blame on the other side.

use std::sync::Arc;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::UnixTime;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, Error};

use super::crypto_provider;
use super::error_messages::describe_certificate_error;
use super::files::{CertificateFiles, PemContents};
use super::verify::CertificateVerifier;
use crate::settings::display_path;

impl CertificateFiles {
    /// Verifies the certificate as other nodes and clients would, assuming that they trust the same CAs. The error
    /// describes how to fix it.
    pub(super) fn check(&self, now: UnixTime) -> Result<(), String> {
        self.check_pem(&self.read()?, now, true)
    }

    /// Checks whether nodes will accept a client certificate. `pem` holds the contents of the certificate, key and CA
    /// files.
    pub fn check_for_client(&self, pem: [Vec<u8>; 3]) -> Result<(), String> {
        self.check_pem(&PemContents(pem), UnixTime::now(), false)
    }

    fn check_pem(&self, content: &PemContents, now: UnixTime, is_server: bool) -> Result<(), String> {
        let provider = crypto_provider();
        let (certified, roots) = self.parse(content, &provider)?;
        let [end_entity, intermediates @ ..] = certified.cert.as_slice() else { return Ok(()) };
        let explain = |error: Error| self.explain_error(&error);
        let parsed = ParsedCertificate::try_from(end_entity).map_err(explain)?;
        let algorithms = provider.signature_verification_algorithms.all;
        if is_server {
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, algorithms)
                .map_err(explain)?;
        }
        let as_client = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
        let as_client = as_client.map_err(|error| format!("{}: {error}", display_path(&self.authority)))?;
        as_client.verify_client_cert(end_entity, intermediates, now).map_err(explain)?;
        CertificateVerifier::verify_node_name(&parsed).map_err(|_| {
            let path = display_path(&self.certificate);
            format!(
                "{path} does not identify a node, so nodes reject it: get a certificate with the DNS name \
                 node-N, such as node-3"
            )
        })
    }

    fn explain_error(&self, error: &Error) -> String {
        use CertificateError as Problem;
        let (path, authority) = (display_path(&self.certificate), display_path(&self.authority));
        match error {
            Error::InvalidCertificate(Problem::Expired | Problem::ExpiredContext { .. }) => format!(
                "{path} or a CA in its chain has expired: get a new certificate. If it should still be valid, check \
                 this machine's clock (`date`)"
            ),
            Error::InvalidCertificate(Problem::NotValidYet | Problem::NotValidYetContext { .. }) => {
                format!("{path} is not valid yet: check this machine's clock (`date`)")
            }
            Error::InvalidCertificate(Problem::UnknownIssuer | Problem::BadSignature) => format!(
                "{path} was not issued by a CA in {authority}: get a certificate from one of those CAs, or add the \
                 issuing CA to that file on all nodes. Append any intermediate certificates to {path}"
            ),
            Error::InvalidCertificate(problem) => format!("{path} {}", describe_certificate_error(problem)),
            error => format!("{path}: {error}"),
        }
    }
}
