//! A node's TLS configuration for its ports and its connections to peers.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::certificates::{CERTIFICATE_LIFETIME, CertificateIssuer, PEER_VERIFICATION_TIME, ca_certificate};
use super::crypto_provider;
use super::expiry::chain_expiry;
use super::files::{self, CertificateFiles};
use super::port_config::PortConfig;
use super::secret::{ClusterSecret, read_secrets};
use super::source::{CertificateSource, KeyMaterial};
use super::verify::{CertificateVerifier, NamePolicy, OptionalClientVerifier, PeerVerifier, describe_roots};

/// The protocol served on a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC, for clients.
    Grpc,
    /// HTTP/1.1.
    Http,
    /// The Redis protocol.
    Redis,
    /// gRPC between nodes, with mutual authentication.
    Peers,
}

/// A node's certificate and trust roots. Cheap to clone.
#[derive(Clone)]
pub struct NodeTls(Arc<NodeTlsInner>);

struct NodeTlsInner {
    source: CertificateSource,
    /// The names and addresses of load balancers.
    extra_names: Vec<String>,
    config: Mutex<LoadedConfig>,
    /// Incremented whenever the certificate or the trust roots change.
    generation: AtomicU64,
}

struct LoadedConfig {
    configs: Arc<TlsConfigs>,
    material: KeyMaterial,
    /// When the source was last read, in seconds since the Unix epoch.
    last_read_secs: u64,
    last_error: Option<String>,
}

/// The certificate chain presented by the remote side, and the generation in which it was last verified.
#[derive(Debug)]
pub(crate) struct VerifiedChain {
    certificates: Vec<CertificateDer<'static>>,
    generation: u64,
}

/// The rustls configuration for each port and for outgoing peer connections.
pub(crate) struct TlsConfigs {
    grpc: PortConfig,
    http: PortConfig,
    redis: PortConfig,
    peer_server: PortConfig,
    pub(crate) peer_client: Arc<ClientConfig>,
    node_verifier: Arc<PeerVerifier>,
    /// `None` if the certificate is loaded from a file.
    issuer: Option<Arc<CertificateIssuer>>,
    /// The expiry of a certificate chain loaded from files, in seconds since the Unix epoch.
    expires_at_secs: Option<u64>,
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("secrets", &self.secret_names()).finish_non_exhaustive()
    }
}

impl PartialEq for NodeTls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for NodeTls {}

impl NodeTls {
    /// Issues certificates from the first secret and trusts all of them. `names` are added to every certificate, and
    /// are typically the names and addresses of load balancers.
    pub fn from_secrets(secrets: &[ClusterSecret], names: Vec<String>) -> Result<Self, String> {
        Self::new(CertificateSource::Static, KeyMaterial::Secrets(secrets.to_vec()), names)
    }

    /// Like `from_secrets`, but reads the secrets from a file, which is reloaded when it changes.
    pub fn from_secret_file(path: &Path, names: Vec<String>) -> Result<Self, String> {
        let secrets = read_secrets(path)?;
        Self::new(CertificateSource::SecretFile(path.to_owned()), KeyMaterial::Secrets(secrets), names)
    }

    /// Uses the certificate in these files, which are reloaded when they change.
    pub fn from_files(files: CertificateFiles) -> Result<Self, String> {
        let content = KeyMaterial::Files(files.read()?);
        Self::new(CertificateSource::Files(files), content, Vec::new())
    }

    fn new(source: CertificateSource, material: KeyMaterial, extra_names: Vec<String>) -> Result<Self, String> {
        let configs = Arc::new(source.build_configs(&material, &extra_names)?);
        let config = Mutex::new(LoadedConfig { configs, material, last_read_secs: 0, last_error: None });
        Ok(Self(Arc::new(NodeTlsInner { source, extra_names, config, generation: AtomicU64::new(0) })))
    }

    /// Returns the public names of the trusted secrets, starting with the one in use. With a custom CA, the only name
    /// is `own`.
    #[must_use]
    pub fn secret_names(&self) -> Vec<String> {
        self.reload_if_due().material.secret_names()
    }

    /// Derives a key for `purpose` from the secret in use or, with a custom CA, from this node's private key. The
    /// result reveals neither.
    #[must_use]
    pub fn derive_key(&self, purpose: &str) -> [u8; 32] {
        self.reload_if_due().material.derive_key(purpose)
    }

    /// Returns the current configuration, reloading it first if a reload is due.
    pub(crate) fn configs(&self) -> Arc<TlsConfigs> {
        Arc::clone(&self.reload_if_due().configs)
    }

    /// Rereads the files, at most once per second.
    fn reload_if_due(&self) -> MutexGuard<'_, LoadedConfig> {
        let mut loaded = self.0.config.lock();
        let now = UnixTime::now().as_secs();
        if loaded.last_read_secs == now {
            return loaded;
        }
        loaded.last_read_secs = now;
        let found = self.0.source.read().and_then(|content| {
            let Some(content) = content.filter(|content| *content != loaded.material) else { return Ok(None) };
            Ok(Some((self.0.source.build_configs(&content, &self.0.extra_names)?, content)))
        });
        // The files may be inconsistent while they are being replaced. Keep the old configuration in that case.
        let last_error = match found {
            Ok(None) => None,
            Ok(Some((configs, content))) => {
                tracing::info!(trusted = content.secret_names().join(" "), "reloaded this node's certificate");
                if let Err(why) = self.check_certificate() {
                    tracing::warn!(why, "other nodes and clients will reject the reloaded certificate");
                }
                (loaded.configs, loaded.material) = (Arc::new(configs), content);
                self.0.generation.fetch_add(1, Ordering::Release);
                None
            }
            Err(why) => Some(why),
        };
        if let Some(why) = last_error.as_ref().filter(|why| loaded.last_error.as_ref() == Some(why)) {
            // Same error as last time, so it has already been logged as a warning.
            tracing::debug!(why, "cannot reload this node's certificate");
        } else if let Some(why) = &last_error {
            tracing::warn!(why, "cannot reload this node's certificate: keeping the current one");
        }
        loaded.last_error = last_error;
        loaded
    }

    /// Verifies the remote side's certificates. Returns `None` unless they identify a node.
    pub(crate) fn verify_node_chain(&self, certificates: &[CertificateDer<'_>]) -> Option<VerifiedChain> {
        let generation = self.0.generation.load(Ordering::Acquire);
        let is_node = !certificates.is_empty() && self.configs().node_verifier.is_node_chain(certificates);
        let certificates = certificates.iter().map(|certificate| certificate.clone().into_owned());
        is_node.then(|| VerifiedChain { certificates: certificates.collect(), generation })
    }

    /// Returns whether a verified chain is still trusted. This is cheap unless the configuration has changed.
    pub(crate) fn is_still_trusted(&self, chain: &mut VerifiedChain) -> bool {
        let generation = self.0.generation.load(Ordering::Acquire);
        if chain.generation != generation
            && self.0.config.lock().configs.node_verifier.is_node_chain(&chain.certificates)
        {
            chain.generation = generation;
        }
        chain.generation == generation
    }

    /// Checks that other nodes and clients will accept the certificate in the files. The error describes how to fix it.
    /// A certificate issued from a secret always passes.
    pub fn check_certificate(&self) -> Result<(), String> {
        match &self.0.source {
            CertificateSource::Files(files) => files.check(UnixTime::now()),
            CertificateSource::Static | CertificateSource::SecretFile(_) => Ok(()),
        }
    }

    /// Returns the chain's remaining validity, or `None` if its expiry could not be parsed. A certificate issued
    /// from a secret is reissued daily, so it always reports the full lifetime.
    #[must_use]
    pub fn expires_in(&self) -> Option<Duration> {
        let configs = self.configs();
        if configs.issuer.is_some() {
            return Some(CERTIFICATE_LIFETIME);
        }
        configs.expires_at_secs.map(|at| Duration::from_secs(at.saturating_sub(UnixTime::now().as_secs())))
    }
}

impl TlsConfigs {
    pub(super) fn from_secrets(secrets: &[ClusterSecret], tls_names: Vec<String>) -> Result<Self, String> {
        let first = secrets.first().ok_or("no secret is configured")?;
        let mut roots = RootCertStore::empty();
        for secret in secrets {
            let authority = ca_certificate(secret).map_err(|error| error.to_string())?;
            roots.add(authority.der().clone()).map_err(|error| error.to_string())?;
        }
        let issuer = CertificateIssuer::new(crypto_provider(), first, tls_names).map_err(|error| error.to_string())?;
        let issuer = Arc::new(issuer);
        let configs =
            Self::new(roots, issuer.clone(), issuer.clone(), NamePolicy::Unchecked, Some(PEER_VERIFICATION_TIME));
        Ok(Self { issuer: Some(issuer), ..configs.map_err(|error| error.to_string())? })
    }

    pub(super) fn from_files(files: &CertificateFiles, content: &files::PemContents) -> Result<Self, String> {
        let (certified, roots) = files.parse(content, &crypto_provider())?;
        let files::PemContents([_, _, authority]) = content;
        let expires_at_secs = chain_expiry(&[certified.cert.clone(), files::parse_certificates(authority)?].concat());
        let single = Arc::new(SingleCertAndKey::from(certified));
        let configs = Self::new(roots, single.clone(), single, NamePolicy::AnyNode, None);
        Ok(Self { expires_at_secs, ..configs.map_err(|error| error.to_string())? })
    }

    fn new(
        roots: RootCertStore,
        server: Arc<dyn ResolvesServerCert>,
        client: Arc<dyn ResolvesClientCert>,
        name_policy: NamePolicy,
        fixed_time: Option<UnixTime>,
    ) -> Result<Self, rustls::Error> {
        let (provider, trusted_description, roots) = (crypto_provider(), describe_roots(&roots), Arc::new(roots));
        let verifier = || CertificateVerifier {
            provider: Arc::clone(&provider),
            roots: Arc::clone(&roots),
            roots_description: trusted_description.clone(),
            name_policy,
            fixed_time,
        };
        let port = |protocols: &[&str], clients: Arc<dyn ClientCertVerifier>, may_resume: bool| {
            PortConfig::new(|provider| {
                let config = ServerConfig::builder_with_provider(provider);
                let config = config.with_safe_default_protocol_versions()?.with_client_cert_verifier(clients.clone());
                let mut config = config.with_cert_resolver(Arc::clone(&server));
                config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
                if !may_resume {
                    config.session_storage = Arc::new(NoServerSessionStorage {});
                    config.send_tls13_tickets = 0;
                }
                Ok(config)
            })
        };
        let node_verifier = Arc::new(PeerVerifier::new(verifier())?);
        // Disable session resumption, which would let a node that is no longer trusted skip verification.
        let peer_server = port(&["h2"], node_verifier.clone(), false)?;
        let peer_client = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let peer_client = peer_client.with_safe_default_protocol_versions()?.dangerous();
        let mut peer_client =
            peer_client.with_custom_certificate_verifier(Arc::new(verifier())).with_client_cert_resolver(client);
        peer_client.alpn_protocols = vec![b"h2".to_vec()];
        peer_client.resumption = Resumption::disabled();
        Ok(Self {
            // Advertise HTTP/2 through ALPN, so that clients that offer both HTTP versions choose it. Some clients
            // reject a server that does not negotiate ALPN.
            grpc: port(&["h2"], Arc::new(OptionalClientVerifier(Arc::clone(&node_verifier))), true)?,
            // No client certificates: a browser would prompt for one, and then also send it on cross-site requests.
            http: port(&["http/1.1"], WebPkiClientVerifier::no_client_auth(), true)?,
            redis: port(&[], WebPkiClientVerifier::no_client_auth(), true)?,
            peer_server,
            peer_client: Arc::new(peer_client),
            node_verifier,
            issuer: None,
            expires_at_secs: None,
        })
    }

    /// Returns the configuration for a connection accepted on the local address `address`.
    pub(crate) fn server_config(&self, protocol: Protocol, address: Option<IpAddr>) -> PortConfig {
        if let (Some(issuer), Some(address)) = (&self.issuer, address) {
            issuer.add_local_address(address);
        }
        PortConfig::clone(match protocol {
            Protocol::Grpc => &self.grpc,
            Protocol::Http => &self.http,
            Protocol::Redis => &self.redis,
            Protocol::Peers => &self.peer_server,
        })
    }
}
