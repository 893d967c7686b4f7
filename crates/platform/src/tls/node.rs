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

use super::certificates::{Certificates, LIFE, PEERS_TIME, authority};
use super::expiry::expires;
use super::files::{self, CertificateFiles};
use super::provider;
use super::secret::{ClusterSecret, read_secrets};
use super::source::{Content, Source};
use super::verify::{AnyClient, Check, Named, PeerCheck, names};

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
pub struct NodeTls(Arc<Inner>);

struct Inner {
    source: Source,
    /// Those of balancers.
    names: Vec<String>,
    present: Mutex<Present>,
    /// Rises each time that the certificate, or whom the node trusts, has changed.
    round: AtomicU64,
}

struct Present {
    configs: Arc<Configs>,
    content: Content,
    /// The second in which the source was last read, and what was wrong with it.
    read_at: u64,
    flaw: Option<String>,
}

/// Certificates that the other side of a connection has shown, and the round in which they were last checked.
#[derive(Debug)]
pub(crate) struct Proof {
    certificates: Vec<CertificateDer<'static>>,
    round: u64,
}

/// The settings of each port, and of connections to peers.
pub(crate) struct Configs {
    grpc: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
    redis: Arc<ServerConfig>,
    peers: Arc<ServerConfig>,
    pub(crate) to_peers: Arc<ClientConfig>,
    /// Whose certificates are those of nodes.
    nodes: Arc<PeerCheck>,
    /// None: the certificate comes from a file.
    made: Option<Arc<Certificates>>,
    /// When that certificate runs out, in seconds since 1970.
    expires: Option<u64>,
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
        Self::new(Source::Given, Content::Secrets(secrets.to_vec()), names)
    }

    /// The same with the secrets in a file, which is read again when it changes.
    pub fn of_secret_file(path: &Path, names: Vec<String>) -> Result<Self, String> {
        let secrets = read_secrets(path)?;
        Self::new(Source::Secrets(path.to_owned()), Content::Secrets(secrets), names)
    }

    /// Uses the certificate in these files, which are read again when they change.
    pub fn of_files(files: CertificateFiles) -> Result<Self, String> {
        let content = Content::Files(files.read()?);
        Self::new(Source::Files(files), content, Vec::new())
    }

    fn new(source: Source, content: Content, names: Vec<String>) -> Result<Self, String> {
        let configs = Arc::new(source.configs(&content, &names)?);
        let present = Mutex::new(Present { configs, content, read_at: 0, flaw: None });
        Ok(Self(Arc::new(Inner { source, names, present, round: AtomicU64::new(0) })))
    }

    /// Returns the public names of the secrets that are trusted. The first is the one in use. With a certificate of an
    /// own authority it is `own` alone.
    #[must_use]
    pub fn secrets(&self) -> Vec<String> {
        self.renew().content.names()
    }

    /// The present settings.
    pub(crate) fn configs(&self) -> Arc<Configs> {
        Arc::clone(&self.renew().configs)
    }

    /// Reads the files again, at most once a second.
    fn renew(&self) -> MutexGuard<'_, Present> {
        let mut present = self.0.present.lock();
        let now = UnixTime::now().as_secs();
        if present.read_at == now {
            return present;
        }
        present.read_at = now;
        let found = self.0.source.read().and_then(|content| {
            let changed = content.filter(|content| *content != present.content);
            changed.map(|content| Ok((self.0.source.configs(&content, &self.0.names)?, content))).transpose()
        });
        // While somebody replaces them, the files may not belong together. Then the old ones go on to count.
        let flaw = match found {
            Ok(None) => None,
            Ok(Some((configs, content))) => {
                tracing::info!(trusted = content.names().join(" "), "reloaded this node's certificate");
                if let Err(why) = self.check() {
                    tracing::warn!(why, "other nodes and clients will reject the reloaded certificate");
                }
                (present.configs, present.content) = (Arc::new(configs), content);
                self.0.round.fetch_add(1, Ordering::Release);
                None
            }
            Err(why) => Some(why),
        };
        if let Some(why) = flaw.as_ref().filter(|why| present.flaw.as_ref() == Some(why)) {
            // Not the first time, so nobody is in the middle of replacing them.
            tracing::debug!(why, "cannot reload this node's certificate");
        } else if let Some(why) = &flaw {
            tracing::warn!(why, "cannot reload this node's certificate: keeping the current one");
        }
        present.flaw = flaw;
        present
    }

    /// What the other side of a connection has proved with these certificates. None: it need not be a node.
    pub(crate) fn prove(&self, certificates: &[CertificateDer<'_>]) -> Option<Proof> {
        let round = self.0.round.load(Ordering::Acquire);
        let is_node = !certificates.is_empty() && self.configs().is_of_node(certificates);
        let certificates = certificates.iter().map(|certificate| certificate.clone().into_owned());
        is_node.then(|| Proof { certificates: certificates.collect(), round })
    }

    /// Whether that still counts. To ask is cheap as long as nothing has changed.
    pub(crate) fn accepts(&self, proof: &mut Proof) -> bool {
        let round = self.0.round.load(Ordering::Acquire);
        if proof.round != round {
            proof.round = round;
            return self.0.present.lock().configs.is_of_node(&proof.certificates);
        }
        true
    }

    /// Checks whether the other nodes and clients will accept the certificate in the files. The error says what to
    /// change. One made from a secret is always right.
    pub fn check(&self) -> Result<(), String> {
        match &self.0.source {
            Source::Files(files) => files.check(UnixTime::now()),
            Source::Given | Source::Secrets(_) => Ok(()),
        }
    }

    /// Returns how long the certificate is valid from now on. None: its file does not tell.
    #[must_use]
    pub fn expires_in(&self) -> Option<Duration> {
        let configs = self.configs();
        if configs.made.is_some() {
            return Some(LIFE);
        }
        configs.expires.map(|at| Duration::from_secs(at.saturating_sub(UnixTime::now().as_secs())))
    }
}

impl Configs {
    pub(super) fn of_secrets(secrets: &[ClusterSecret], tls_names: Vec<String>) -> Result<Self, String> {
        let first = secrets.first().ok_or("no secret is configured")?;
        let mut roots = RootCertStore::empty();
        for secret in secrets {
            let authority = authority(secret).map_err(|error| error.to_string())?;
            roots.add(authority.der().clone()).map_err(|error| error.to_string())?;
        }
        let made = Certificates::new(provider(), first, tls_names).map_err(|error| error.to_string())?;
        let made = Arc::new(made);
        let configs = Self::new(roots, made.clone(), made.clone(), Named::Anyhow, Some(PEERS_TIME));
        Ok(Self { made: Some(made), ..configs.map_err(|error| error.to_string())? })
    }

    pub(super) fn of_files(files: &CertificateFiles, content: &files::Content) -> Result<Self, String> {
        let (certified, roots) = files.parse(content, &provider())?;
        let expires = certified.cert.first().and_then(|certificate| expires(certificate));
        let single = Arc::new(SingleCertAndKey::from(certified));
        let configs = Self::new(roots, single.clone(), single, Named::AsNode, None);
        Ok(Self { expires, ..configs.map_err(|error| error.to_string())? })
    }

    fn new(
        roots: RootCertStore,
        server: Arc<dyn ResolvesServerCert>,
        client: Arc<dyn ResolvesClientCert>,
        named: Named,
        at: Option<UnixTime>,
    ) -> Result<Self, rustls::Error> {
        let (provider, trusts, roots) = (provider(), names(&roots), Arc::new(roots));
        let check =
            || Check { provider: Arc::clone(&provider), roots: Arc::clone(&roots), trusts: trusts.clone(), named, at };
        let port = |protocols: &[&str], clients: Arc<dyn ClientCertVerifier>| {
            let config = ServerConfig::builder_with_provider(Arc::clone(&provider));
            let config = config.with_safe_default_protocol_versions()?.with_client_cert_verifier(clients);
            let mut config = config.with_cert_resolver(Arc::clone(&server));
            config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
            Ok::<_, rustls::Error>(Arc::new(config))
        };
        let nodes = Arc::new(PeerCheck::new(check())?);
        let peers = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions()?;
        let peers = peers.with_client_cert_verifier(nodes.clone());
        let mut peers = peers.with_cert_resolver(Arc::clone(&server));
        peers.alpn_protocols = vec![b"h2".to_vec()];
        // A node that is no longer trusted must not go on with what it has proved before.
        peers.session_storage = Arc::new(NoServerSessionStorage {});
        peers.send_tls13_tickets = 0;
        let to_peers = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let to_peers = to_peers.with_safe_default_protocol_versions()?.dangerous();
        let mut to_peers =
            to_peers.with_custom_certificate_verifier(Arc::new(check())).with_client_cert_resolver(client);
        to_peers.alpn_protocols = vec![b"h2".to_vec()];
        to_peers.resumption = Resumption::disabled();
        Ok(Self {
            // Clients that offer both choose HTTP/2, and some refuse a port that names no protocol.
            grpc: port(&["h2"], Arc::new(AnyClient(Arc::clone(&nodes))))?,
            // A browser would ask its user for a certificate, and then send it for the pages of other sites, too.
            http: port(&["http/1.1"], WebPkiClientVerifier::no_client_auth())?,
            redis: port(&[], WebPkiClientVerifier::no_client_auth())?,
            peers: Arc::new(peers),
            to_peers: Arc::new(to_peers),
            nodes,
            made: None,
            expires: None,
        })
    }

    /// Whether these certificates, of which the other side has the key, are those of a node.
    pub(crate) fn is_of_node(&self, certificates: &[CertificateDer<'_>]) -> bool {
        self.nodes.accepts(certificates)
    }

    /// The settings for a connection that has come to `address` of this machine.
    pub(crate) fn port(&self, protocol: Protocol, address: Option<IpAddr>) -> Arc<ServerConfig> {
        if let (Some(made), Some(address)) = (&self.made, address) {
            made.reached_at(address);
        }
        Arc::clone(match protocol {
            Protocol::Grpc => &self.grpc,
            Protocol::Http => &self.http,
            Protocol::Redis => &self.redis,
            Protocol::Peers => &self.peers,
        })
    }
}
