//! Outgoing connections.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tower_service::Service;

use super::{ByteStream, IoPoll};
use crate::names::{AddressCache, Resolve};
use crate::token::TokenSource;

/// A transport for outgoing connections.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `HOST:PORT`.
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>>;

    /// Like [`Self::dial`], but TLS does not ask for HTTP/2, which only the gRPC port accepts.
    fn dial_any_protocol(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        self.dial(address)
    }
    /// Connects to `HOST:PORT`, and closes the connection. A transport with a handshake must omit it here.
    fn reach(&self, address: String) -> BoxFuture<'static, io::Result<()>> {
        self.dial(address).map(|dialed| dialed.map(drop)).boxed()
    }
    /// Resolves the host of `address` and waits for the result.
    fn look_up(&self, _address: String) -> BoxFuture<'static, io::Result<()>> {
        async { Ok(()) }.boxed()
    }
    /// Returns a copy that gets its IP addresses from `hosts`, or `None` if that is not supported.
    fn with_address_cache(&self, _hosts: AddressCache) -> Option<Arc<dyn Dial>> {
        None
    }
    /// Returns the TLS mode on the ports of the node that uses this dialer: `none`, `optional` or `required`.
    fn encryption(&self) -> &'static str {
        "none"
    }
    /// Returns the names (public identifiers) of the cluster secrets that the node trusted when the dialer was created.
    /// See [`crate::tls::NodeTls::secret_names`].
    fn secrets(&self) -> &[String] {
        &[]
    }
    /// Like `secrets`, but reflects any reloads of the secret file.
    fn present_secrets(&self) -> Vec<String> {
        self.secrets().to_vec()
    }
    /// Returns the remaining validity of a node's own certificate chain.
    fn certificate_expires_in(&self) -> Option<Duration> {
        None
    }
    /// Returns why every connection would fail, if that is known in advance.
    fn unusable_reason(&self) -> Option<&str> {
        None
    }
    /// Returns whether a client's traffic is protected from eavesdropping.
    fn is_encrypted(&self) -> bool {
        false
    }
}

/// Dials plaintext TCP.
struct TcpDial(AddressCache);

impl Dial for TcpDial {
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let hosts = self.0.clone();
        async move { Ok(Box::new(connect_tcp(&hosts, &address).await?) as Box<dyn ByteStream>) }.boxed()
    }

    fn look_up(&self, address: String) -> BoxFuture<'static, io::Result<()>> {
        lookup_future(&self.0, address)
    }

    fn with_address_cache(&self, hosts: AddressCache) -> Option<Arc<dyn Dial>> {
        Some(Arc::new(Self(hosts)))
    }
}

pub(super) fn lookup_future(hosts: &AddressCache, address: String) -> BoxFuture<'static, io::Result<()>> {
    let hosts = hosts.clone();
    async move { hosts.look_up(&address).await }.boxed()
}

pub(super) fn reach_future(hosts: &AddressCache, address: String) -> BoxFuture<'static, io::Result<()>> {
    let hosts = hosts.clone();
    async move { hosts.connect(&address, TcpStream::connect).await.map(drop) }.boxed()
}

pub(super) async fn connect_tcp(hosts: &AddressCache, address: &str) -> io::Result<TcpStream> {
    let stream = hosts.connect(address, TcpStream::connect).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Opens outgoing connections. Cheap to clone.
#[derive(Clone)]
pub struct Dialer {
    pub(super) transport: Arc<dyn Dial>,
    /// The addresses of the hosts dialed over TCP.
    pub(super) hosts: AddressCache,
    pub(super) is_discovery_disabled: bool,
    pub(super) prefers_leader: bool,
    /// The client's access token, if any.
    pub(super) token: Option<TokenSource>,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Dialer").field(&self.hosts).finish()
    }
}

impl Default for Dialer {
    fn default() -> Self {
        let hosts = AddressCache::default();
        let transport = Arc::new(TcpDial(hosts.clone()));
        Self { transport, hosts, is_discovery_disabled: false, prefers_leader: true, token: None }
    }
}

impl Dialer {
    /// Creates a dialer for plaintext TCP.
    #[must_use]
    pub fn tcp() -> Self {
        Self::default()
    }

    /// Creates a dialer for a custom transport.
    #[must_use]
    pub fn new(transport: Arc<dyn Dial>) -> Self {
        Self { transport, ..Self::default() }
    }

    /// Returns the dialer's address cache.
    #[must_use]
    pub fn hosts(&self) -> &AddressCache {
        &self.hosts
    }

    /// Sets the address cache, which should be the one that the underlying `Dial` uses.
    #[must_use]
    pub fn with_hosts(self, hosts: AddressCache) -> Self {
        Self { hosts, ..self }
    }

    /// Returns a copy that resolves host names with `resolver`. TLS still verifies the host name. Returns `None` if the
    /// [`Dial`] does not support this.
    #[must_use]
    pub fn with_resolver(&self, resolver: Arc<dyn Resolve>) -> Option<Self> {
        let hosts = AddressCache::new(resolver);
        Some(Self { transport: self.transport.with_address_cache(hosts.clone())?, hosts, ..self.clone() })
    }

    /// Keeps the client on its current node even if another node is the leader.
    #[must_use]
    pub fn without_leader_preference(self) -> Self {
        Self { prefers_leader: false, ..self }
    }

    /// Returns whether the client should switch to the leader.
    #[must_use]
    pub fn prefers_leader(&self) -> bool {
        self.prefers_leader
    }

    /// Restricts the client to its configured endpoints, excluding addresses discovered from the cluster.
    #[must_use]
    pub fn to_given_addresses(self) -> Self {
        Self { is_discovery_disabled: true, ..self }
    }

    /// Returns whether the client may connect to addresses discovered from the cluster.
    #[must_use]
    pub fn takes_learnt_addresses(&self) -> bool {
        !self.is_discovery_disabled
    }

    /// Returns the TLS mode on the ports of the node that uses this dialer: `none`, `optional` or `required`.
    #[must_use]
    pub fn encryption(&self) -> &'static str {
        self.transport.encryption()
    }

    /// Returns the names (public identifiers) of the cluster secrets that the node trusted when the dialer was created.
    /// See [`crate::tls::NodeTls::secret_names`].
    #[must_use]
    pub fn secrets(&self) -> &[String] {
        self.transport.secrets()
    }

    /// Like `secrets`, but reflects any reloads of the secret file.
    #[must_use]
    pub fn present_secrets(&self) -> Vec<String> {
        self.transport.present_secrets()
    }

    /// Returns the remaining validity of a node's own certificate chain, or `None` if this is not a node with TLS.
    #[must_use]
    pub fn certificate_expires_in(&self) -> Option<Duration> {
        self.transport.certificate_expires_in()
    }

    /// Resolves the host of `address` and waits for the result. Without this call, connections may use cached addresses
    /// that now belong to another host.
    pub async fn look_up(&self, address: &str) -> io::Result<()> {
        self.transport.look_up(address.to_owned()).await
    }

    /// Connects to `HOST:PORT`, for a protocol other than gRPC.
    pub async fn dial(&self, address: &str) -> io::Result<Box<dyn ByteStream>> {
        self.transport.dial_any_protocol(address.to_owned()).await
    }

    /// Succeeds if anything accepts a connection to `HOST:PORT`, even if TLS would then fail or get no response.
    pub async fn reach(&self, address: &str) -> io::Result<()> {
        self.transport.reach(address.to_owned()).await
    }

    /// Returns a channel that connects on first use and reconnects after a failure.
    #[must_use]
    pub fn connect_lazy(&self, endpoint: &Endpoint) -> Channel {
        endpoint.connect_with_connector_lazy(Connector(Arc::clone(&self.transport)))
    }

    /// Connects to `endpoint` and returns the channel.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
        endpoint.connect_with_connector(Connector(Arc::clone(&self.transport))).await
    }
}

/// Adapts a [`Dial`] to hyper's connector interface.
#[derive(Clone)]
pub(super) struct Connector(pub(super) Arc<dyn Dial>);

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn ByteStream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> IoPoll<()> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        self.0.dial(address).map(|stream| stream.map(TokioIo::new)).boxed()
    }
}
