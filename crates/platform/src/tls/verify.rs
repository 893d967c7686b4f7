//! Whom this process takes for a node of its cluster.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::certificates::AUTHORITY;

/// The greatest number of a node. A certificate of a company's authority is that of a node if it names `node-N`.
const NODES_MAX: u64 = 1_023;

/// What a certificate must have, beside the signature of a trusted authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Named {
    /// The name that was dialled.
    AsDialled,
    /// The name of any node, such as `node-3`.
    AsNode,
    /// Nothing. The authority has made no others.
    Anyhow,
}

/// Checks the certificate of the other side.
#[derive(Debug)]
pub(super) struct Check {
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) roots: Arc<RootCertStore>,
    /// What this side trusts, in words.
    pub(super) trusts: String,
    pub(super) named: Named,
    /// The time to check against. None: the present.
    pub(super) at: Option<UnixTime>,
}

impl Check {
    pub(super) fn names_a_node(certificate: &ParsedCertificate<'_>) -> Result<(), Error> {
        let is_named = |id: u64| {
            ServerName::try_from(format!("node-{id}")).is_ok_and(|name| verify_server_name(certificate, &name).is_ok())
        };
        if (1..=NODES_MAX).any(is_named) {
            return Ok(());
        }
        Err(Error::General("peer certificate does not identify a node: it needs a DNS name such as node-3".to_owned()))
    }

    /// Says which secrets differ, if that is why the certificate is refused.
    fn explain(&self, error: Error, certificate: &CertificateDer<'_>) -> Error {
        if !matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
        {
            return error;
        }
        let trusts = &self.trusts;
        Error::General(match authority_in(certificate) {
            Some(theirs) => format!(
                "peer certificate was issued by secret {theirs}, but this side trusts {trusts}: give both sides the \
                 same secret file, or give the client the matching ca.pem"
            ),
            None => format!(
                "peer certificate was issued by an unknown CA (this side trusts {trusts}): set --tls-ca to the CA of \
                 the node, or of the proxy that terminates TLS. The peer must also send any intermediate certificates"
            ),
        })
    }
}

/// The name of the secret that a certificate was made from. Its issuer stands there as plain text.
fn authority_in(certificate: &[u8]) -> Option<String> {
    let at = certificate.windows(AUTHORITY.len()).position(|part| part == AUTHORITY.as_bytes())?;
    let name = certificate.get(at + AUTHORITY.len()..)?.iter().take_while(|byte| byte.is_ascii_hexdigit()).take(12);
    Some(name.map(|byte| char::from(*byte)).collect())
}

/// The secrets that these authorities come from, in words.
pub(super) fn names(roots: &RootCertStore) -> String {
    let names: Vec<String> = roots.roots.iter().filter_map(|root| authority_in(&root.subject)).collect();
    if names.is_empty() { "the CA in --tls-ca".to_owned() } else { format!("secret {}", names.join(" and ")) }
}

impl ServerCertVerifier for Check {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        let at = self.at.unwrap_or(now);
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, at, algorithms)
            .map_err(|error| self.explain(error, end_entity))?;
        match self.named {
            Named::AsDialled => verify_server_name(&certificate, server_name)?,
            Named::AsNode => Self::names_a_node(&certificate)?,
            Named::Anyhow => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// The same for a node that connects.
#[derive(Debug)]
pub(super) struct PeerCheck {
    check: Check,
    chains: Arc<dyn ClientCertVerifier>,
}

impl PeerCheck {
    pub(super) fn new(check: Check) -> Result<Self, Error> {
        let chains =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&check.roots), Arc::clone(&check.provider)).build();
        Ok(Self { chains: chains.map_err(|error| Error::General(error.to_string()))?, check })
    }

    pub(super) fn accepts(&self, certificates: &[CertificateDer<'_>]) -> bool {
        let [end_entity, intermediates @ ..] = certificates else { return false };
        self.verify_client_cert(end_entity, intermediates, UnixTime::now()).is_ok()
    }
}

impl ClientCertVerifier for PeerCheck {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chains.verify_client_cert(end_entity, intermediates, self.check.at.unwrap_or(now));
        let verified = verified.map_err(|error| self.check.explain(error, end_entity))?;
        if self.check.named == Named::AsNode {
            Check::names_a_node(&ParsedCertificate::try_from(end_entity)?)?;
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// Asks clients for the certificate of a node, and lets all others in, too. Some libraries send whatever certificate
/// they have. Whether it is one of a node is looked up after the handshake, which only shows that the client has its
/// key.
#[derive(Debug)]
pub(super) struct AnyClient(pub(super) Arc<PeerCheck>);

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
