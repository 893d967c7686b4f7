//! Client-side TLS for a server that is not a node, such as a Redis.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct as Signature, Error, RootCertStore, SignatureScheme};

use super::files::parse_certificates;
use super::{ClientTls, crypto_provider};

type SignatureResult = Result<HandshakeSignatureValid, Error>;

/// What a client checks about the server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    IssuerAndName,
    /// Also accepts a trusted CA's own certificate, whatever its purpose and validity period.
    Issuer,
    Nothing,
}

/// The settings for [`ClientTls::for_foreign_server`].
#[derive(Debug)]
pub struct ForeignTls {
    pub authorities: Vec<CertificateDer<'static>>,
    /// The client's certificate and private key, in PEM format.
    pub identity: Option<[String; 2]>,
    pub verification: Verification,
    /// The remedy for a certificate that fails the verification.
    pub remedy: &'static str,
}

impl ForeignTls {
    /// The error message is phrased to follow the file name.
    pub fn parse_authorities(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
        parse_certificates(pem.as_bytes())
    }
}

impl ClientTls {
    /// Fails only for an unusable client certificate or key.
    pub fn for_foreign_server(settings: ForeignTls) -> Result<Self, String> {
        let provider = crypto_provider();
        let identity = settings.identity.as_ref().map(|[certificate, key]| {
            let key =
                PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| "has no unencrypted PEM private key")?;
            let key = provider.key_provider.load_private_key(key).map_err(|_| "has a key of an unsupported type")?;
            // Only the server parses the certificate, and may accept an older X.509 version than rustls does.
            Ok::<_, String>(SingleCertAndKey::from(CertifiedKey::new(parse_certificates(certificate.as_bytes())?, key)))
        });
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(settings.authorities.iter().cloned());
        let verifier = ForeignVerifier { settings, roots, algorithms: provider.signature_verification_algorithms };
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.map_err(|error| error.to_string())?;
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        Ok(Self(Arc::new(match identity.transpose()? {
            Some(identity) => config.with_client_cert_resolver(Arc::new(identity)),
            None => config.with_no_client_auth(),
        })))
    }
}

#[derive(Debug)]
struct ForeignVerifier {
    settings: ForeignTls,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ForeignVerifier {
    /// Skips the check if nothing is verified, because it fails for a certificate that rustls cannot parse.
    fn check_signature(&self, check: impl FnOnce() -> SignatureResult) -> SignatureResult {
        let is_skipped = self.settings.verification == Verification::Nothing;
        if is_skipped { Ok(HandshakeSignatureValid::assertion()) } else { check() }
    }
}

impl ServerCertVerifier for ForeignVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let ForeignTls { authorities, verification, remedy, .. } = &self.settings;
        let verify = || {
            let parsed = ParsedCertificate::try_from(leaf)?;
            if *verification == Verification::IssuerAndName || !authorities.contains(leaf) {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &self.roots,
                    intermediates,
                    now,
                    self.algorithms.all,
                )?;
            }
            if *verification == Verification::IssuerAndName { verify_server_name(&parsed, name) } else { Ok(()) }
        };
        if *verification != Verification::Nothing {
            verify().map_err(|error| Error::General(format!("{error}: {remedy}")))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signed: &Signature) -> SignatureResult {
        self.check_signature(|| verify_tls12_signature(message, leaf, signed, &self.algorithms))
    }

    fn verify_tls13_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signed: &Signature) -> SignatureResult {
        self.check_signature(|| verify_tls13_signature(message, leaf, signed, &self.algorithms))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
