//! Certificate verifiers that decide whether the remote side is a node of this cluster.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::certificates::CA_NAME_PREFIX;

/// The highest node number. A certificate from a custom CA identifies a node if it has the name `node-N`.
const NODE_NUMBER_MAX: u64 = 1_023;

type ChainResult = Result<ClientCertVerified, Error>;
type Signature = DigitallySignedStruct;
type SignatureResult = Result<HandshakeSignatureValid, Error>;

/// The name that a certificate must have, in addition to being signed by a trusted CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NamePolicy {
    /// The host name that was dialed.
    DialedHost,
    /// The name of any node, such as `node-3`.
    AnyNode,
    /// No name is required, because the CA issues only node certificates.
    Unchecked,
}

/// Verifies the remote side's certificate.
#[derive(Debug)]
pub(super) struct CertificateVerifier {
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) roots: Arc<RootCertStore>,
    /// A description of the trust roots, for error messages.
    pub(super) roots_description: String,
    pub(super) name_policy: NamePolicy,
    /// The time at which validity is checked, or `None` for the current time.
    pub(super) fixed_time: Option<UnixTime>,
}

impl CertificateVerifier {
    pub(super) fn verify_node_name(certificate: &ParsedCertificate<'_>) -> Result<(), Error> {
        let has_node_name = |id: u64| {
            ServerName::try_from(format!("node-{id}")).is_ok_and(|name| verify_server_name(certificate, &name).is_ok())
        };
        if (1..=NODE_NUMBER_MAX).any(has_node_name) {
            return Ok(());
        }
        Err(Error::General("peer certificate does not identify a node: it needs a DNS name such as node-3".to_owned()))
    }

    /// Rewrites an unknown-issuer error so that it names the secrets or CAs that do not match.
    fn explain_unknown_issuer(&self, error: Error, certificate: &CertificateDer<'_>) -> Error {
        if !matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
        {
            return error;
        }
        let roots_description = &self.roots_description;
        Error::General(match find_secret_name(certificate) {
            Some(theirs) => format!(
                "peer certificate was issued by secret {theirs}, but this side trusts {roots_description}: give a client the \
                 matching ca.pem; for nodes and admins, give both sides the same secret file"
            ),
            None => format!(
                "peer certificate was issued by an unknown CA (this side trusts {roots_description}): set --tls-ca to the CA of \
                 the node, or of the proxy that terminates TLS. The peer must also send any intermediate certificates"
            ),
        })
    }
}

/// Returns the name of the secret that issued a certificate. The issuer appears in the DER encoding as plain text.
fn find_secret_name(certificate: &[u8]) -> Option<String> {
    let at = certificate.windows(CA_NAME_PREFIX.len()).position(|part| part == CA_NAME_PREFIX.as_bytes())?;
    let name =
        certificate.get(at + CA_NAME_PREFIX.len()..)?.iter().take_while(|byte| byte.is_ascii_hexdigit()).take(12);
    Some(name.map(|byte| char::from(*byte)).collect())
}

/// Describes the trust roots for error messages, naming their secrets if they have any.
pub(super) fn describe_roots(roots: &RootCertStore) -> String {
    let names: Vec<String> = roots.roots.iter().filter_map(|root| find_secret_name(&root.subject)).collect();
    if names.is_empty() { "the CA in --tls-ca".to_owned() } else { format!("secret {}", names.join(" and ")) }
}

impl ServerCertVerifier for CertificateVerifier {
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
        let at = self.fixed_time.unwrap_or(now);
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, at, algorithms)
            .map_err(|error| self.explain_unknown_issuer(error, end_entity))?;
        match self.name_policy {
            NamePolicy::DialedHost => verify_server_name(&certificate, server_name)?,
            NamePolicy::AnyNode => Self::verify_node_name(&certificate)?,
            NamePolicy::Unchecked => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signed: &Signature) -> SignatureResult {
        verify_tls12_signature(message, leaf, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signed: &Signature) -> SignatureResult {
        verify_tls13_signature(message, leaf, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies the client certificate of a connecting peer.
#[derive(Debug)]
pub(super) struct PeerVerifier {
    verifier: CertificateVerifier,
    chain_verifier: Arc<dyn ClientCertVerifier>,
}

impl PeerVerifier {
    pub(super) fn new(verifier: CertificateVerifier) -> Result<Self, Error> {
        let (roots, provider) = (Arc::clone(&verifier.roots), Arc::clone(&verifier.provider));
        let chain_verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
        Ok(Self { chain_verifier: chain_verifier.map_err(|error| Error::General(error.to_string()))?, verifier })
    }

    /// Returns whether the chain identifies a node. The handshake must already have proven possession of the key.
    pub(super) fn is_node_chain(&self, certificates: &[CertificateDer<'_>]) -> bool {
        let [end_entity, intermediates @ ..] = certificates else { return false };
        self.verify_client_cert(end_entity, intermediates, UnixTime::now()).is_ok()
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain_verifier.root_hint_subjects()
    }

    fn verify_client_cert(&self, leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>], now: UnixTime) -> ChainResult {
        let verified = self.chain_verifier.verify_client_cert(leaf, rest, self.verifier.fixed_time.unwrap_or(now));
        let verified = verified.map_err(|error| self.verifier.explain_unknown_issuer(error, leaf))?;
        if self.verifier.name_policy == NamePolicy::AnyNode {
            CertificateVerifier::verify_node_name(&ParsedCertificate::try_from(leaf)?)?;
        }
        Ok(verified)
    }

    fn verify_tls12_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signed: &Signature) -> SignatureResult {
        self.chain_verifier.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signed: &Signature) -> SignatureResult {
        self.chain_verifier.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain_verifier.supported_verify_schemes()
    }
}

/// Requests a node certificate from clients, but accepts any certificate or none, because some libraries send whatever
/// certificate they have. The handshake only proves possession of the key; whether the certificate identifies a node is
/// checked afterward.
#[derive(Debug)]
pub(super) struct OptionalClientVerifier(pub(super) Arc<PeerVerifier>);

impl ClientCertVerifier for OptionalClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(&self, _: &CertificateDer<'_>, _: &[CertificateDer<'_>], _: UnixTime) -> ChainResult {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signed: &Signature) -> SignatureResult {
        self.0.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signed: &Signature) -> SignatureResult {
        self.0.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
