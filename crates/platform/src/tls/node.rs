//! What a node proves itself with on its ports, and to its peers.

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
use super::expiry::parse_not_after;
use super::files::{self, CertificateFiles};
use super::secret::{ClusterSecret, read_secrets};
use super::source::{CertificateSource, KeyMaterial};
use super::verify::{CertificateVerifier, NamePolicy, OptionalClientVerifier, PeerVerifier, describe_roots};

/// What is spoken on a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC, for clients.
    Grpc,
    /// HTTP/1.1.
    Http,
    /// The Redis protocol.
    Redis,
    /// gRPC between nodes. Both sides prove who they are.
    Peers,
}

/// The certificate of a node, and whom the node trusts. It is cheap to clone.
#[derive(Clone)]
pub struct NodeTls(Arc<NodeTlsInner>);

struct NodeTlsInner {
    source: CertificateSource,
    /// Those of balancers.
    extra_names: Vec<String>,
    loaded: Mutex<LoadedConfig>,
    /// Rises each time that the certificate, or whom the node trusts, has changed.
    generation: AtomicU64,
}

struct LoadedConfig {
    configs: Arc<TlsConfigs>,
    material: KeyMaterial,
    /// The second in which the source was last read, and what was wrong with it.
    last_read_secs: u64,
    last_error: Option<String>,
}

/// Certificates that the other side of a connection has shown, and the round in which they were last checked.
#[derive(Debug)]
pub(crate) struct VerifiedChain {
    certificates: Vec<CertificateDer<'static>>,
    generation: u64,
}

/// The settings of each port, and of connections to peers.
pub(crate) struct TlsConfigs {
    grpc: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
    redis: Arc<ServerConfig>,
    peer_server: Arc<ServerConfig>,
    pub(crate) peer_client: Arc<ClientConfig>,
    /// Whose certificates are those of nodes.
    node_verifier: Arc<PeerVerifier>,
    /// None: the certificate comes from a file.
    issuer: Option<Arc<CertificateIssuer>>,
    /// When that certificate runs out, in seconds since 1970.
    expires_at_secs: Option<u64>,
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("secrets", &self.secrets()).finish_non_exhaustive()
    }
}

impl PartialEq for NodeTls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for NodeTls {}

impl NodeTls {
    /// Makes certificates from the first secret, and trusts all of them. `names` are those that clients dial beside the
    /// ones that they ask for: names and addresses of balancers.
    pub fn of_secrets(secrets: &[ClusterSecret], names: Vec<String>) -> Result<Self, String> {
        Self::new(CertificateSource::Static, KeyMaterial::Secrets(secrets.to_vec()), names)
    }

    /// The same with the secrets in a file, which is read again when it changes.
    pub fn of_secret_file(path: &Path, names: Vec<String>) -> Result<Self, String> {
        let secrets = read_secrets(path)?;
        Self::new(CertificateSource::SecretFile(path.to_owned()), KeyMaterial::Secrets(secrets), names)
    }

    /// Uses the certificate in these files, which are read again when they change.
    pub fn of_files(files: CertificateFiles) -> Result<Self, String> {
        let content = KeyMaterial::Files(files.read()?);
        Self::new(CertificateSource::Files(files), content, Vec::new())
    }

    fn new(source: CertificateSource, material: KeyMaterial, extra_names: Vec<String>) -> Result<Self, String> {
        let configs = Arc::new(source.build_configs(&material, &extra_names)?);
        let loaded = Mutex::new(LoadedConfig { configs, material, last_read_secs: 0, last_error: None });
        Ok(Self(Arc::new(NodeTlsInner { source, extra_names, loaded, generation: AtomicU64::new(0) })))
    }

    /// Returns the public names of the secrets that are trusted. The first is the one in use. With a certificate of an
    /// own authority it is `own` alone.
    #[must_use]
    pub fn secrets(&self) -> Vec<String> {
        self.reload_if_due().material.secret_names()
    }

    /// The present settings.
    pub(crate) fn configs(&self) -> Arc<TlsConfigs> {
        Arc::clone(&self.reload_if_due().configs)
    }

    /// Reads the files again, at most once a second.
    fn reload_if_due(&self) -> MutexGuard<'_, LoadedConfig> {
        let mut loaded = self.0.loaded.lock();
        let now = UnixTime::now().as_secs();
        if loaded.last_read_secs == now {
            return loaded;
        }
        loaded.last_read_secs = now;
        let found = self.0.source.read().and_then(|content| {
            let changed = content.filter(|content| *content != loaded.material);
            changed
                .map(|content| Ok((self.0.source.build_configs(&content, &self.0.extra_names)?, content)))
                .transpose()
        });
        // While somebody replaces them, the files may not belong together. Then the old ones go on to count.
        let last_error = match found {
            Ok(None) => None,
            Ok(Some((configs, content))) => {
                tracing::info!(trusted = content.secret_names().join(" "), "reloaded this node's certificate");
                if let Err(why) = self.check() {
                    tracing::warn!(why, "other nodes and clients will reject the reloaded certificate");
                }
                (loaded.configs, loaded.material) = (Arc::new(configs), content);
                self.0.generation.fetch_add(1, Ordering::Release);
                None
            }
            Err(why) => Some(why),
        };
        if let Some(why) = last_error.as_ref().filter(|why| loaded.last_error.as_ref() == Some(why)) {
            // Not the first time, so nobody is in the middle of replacing them.
            tracing::debug!(why, "cannot reload this node's certificate");
        } else if let Some(why) = &last_error {
            tracing::warn!(why, "cannot reload this node's certificate: keeping the current one");
        }
        loaded.last_error = last_error;
        loaded
    }

    /// What the other side of a connection has proved with these certificates. None: it need not be a node.
    pub(crate) fn verify_node_chain(&self, certificates: &[CertificateDer<'_>]) -> Option<VerifiedChain> {
        let generation = self.0.generation.load(Ordering::Acquire);
        let is_node = !certificates.is_empty() && self.configs().is_node_chain(certificates);
        let certificates = certificates.iter().map(|certificate| certificate.clone().into_owned());
        is_node.then(|| VerifiedChain { certificates: certificates.collect(), generation })
    }

    /// Whether that still counts. To ask is cheap as long as nothing has changed.
    pub(crate) fn is_still_trusted(&self, chain: &mut VerifiedChain) -> bool {
        let generation = self.0.generation.load(Ordering::Acquire);
        if chain.generation != generation {
            chain.generation = generation;
            return self.0.loaded.lock().configs.is_node_chain(&chain.certificates);
        }
        true
    }

    /// Checks whether the other nodes and clients will accept the certificate in the files. The error says what to
    /// change. One made from a secret is always right.
    pub fn check(&self) -> Result<(), String> {
        match &self.0.source {
            CertificateSource::Files(files) => files.check(UnixTime::now()),
            CertificateSource::Static | CertificateSource::SecretFile(_) => Ok(()),
        }
    }

    /// Returns how long the certificate is valid from now on. None: its file does not tell.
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
        let expires_at_secs = certified.cert.first().and_then(|certificate| parse_not_after(certificate));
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
        let (provider, trusts, roots) = (crypto_provider(), describe_roots(&roots), Arc::new(roots));
        let verifier = || CertificateVerifier {
            provider: Arc::clone(&provider),
            roots: Arc::clone(&roots),
            trusted_description: trusts.clone(),
            name_policy,
            fixed_time,
        };
        let port = |protocols: &[&str], clients: Arc<dyn ClientCertVerifier>| {
            let config = ServerConfig::builder_with_provider(Arc::clone(&provider));
            let config = config.with_safe_default_protocol_versions()?.with_client_cert_verifier(clients);
            let mut config = config.with_cert_resolver(Arc::clone(&server));
            config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
            Ok::<_, rustls::Error>(Arc::new(config))
        };
        let node_verifier = Arc::new(PeerVerifier::new(verifier())?);
        let peers = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions()?;
        let peers = peers.with_client_cert_verifier(node_verifier.clone());
        let mut peers = peers.with_cert_resolver(Arc::clone(&server));
        peers.alpn_protocols = vec![b"h2".to_vec()];
        // A node that is no longer trusted must not go on with what it has proved before.
        peers.session_storage = Arc::new(NoServerSessionStorage {});
        peers.send_tls13_tickets = 0;
        let to_peers = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let to_peers = to_peers.with_safe_default_protocol_versions()?.dangerous();
        let mut to_peers =
            to_peers.with_custom_certificate_verifier(Arc::new(verifier())).with_client_cert_resolver(client);
        to_peers.alpn_protocols = vec![b"h2".to_vec()];
        to_peers.resumption = Resumption::disabled();
        Ok(Self {
            // Clients that offer both choose HTTP/2, and some refuse a port that names no protocol.
            grpc: port(&["h2"], Arc::new(OptionalClientVerifier(Arc::clone(&node_verifier))))?,
            // A browser would ask its user for a certificate, and then send it for the pages of other sites, too.
            http: port(&["http/1.1"], WebPkiClientVerifier::no_client_auth())?,
            redis: port(&[], WebPkiClientVerifier::no_client_auth())?,
            peer_server: Arc::new(peers),
            peer_client: Arc::new(to_peers),
            node_verifier,
            issuer: None,
            expires_at_secs: None,
        })
    }

    /// Whether these certificates, of which the other side has the key, are those of a node.
    pub(crate) fn is_node_chain(&self, certificates: &[CertificateDer<'_>]) -> bool {
        self.node_verifier.is_node_chain(certificates)
    }

    /// The settings for a connection that has come to `address` of this machine.
    pub(crate) fn server_config(&self, protocol: Protocol, address: Option<IpAddr>) -> Arc<ServerConfig> {
        if let (Some(issuer), Some(address)) = (&self.issuer, address) {
            issuer.add_local_address(address);
        }
        Arc::clone(match protocol {
            Protocol::Grpc => &self.grpc,
            Protocol::Http => &self.http,
            Protocol::Redis => &self.redis,
            Protocol::Peers => &self.peer_server,
        })
    }
}
