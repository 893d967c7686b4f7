//! Byte streams between hosts, over TCP or a simulated network, with optional TLS.

mod bearer;
mod diagnosis;
mod gate;
mod port;
#[cfg(test)]
mod tests;
mod tls_dial;

use std::fmt;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, stream};
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Sleep;
use tonic::transport::server::{Connected, TcpConnectInfo};
use tonic::transport::{Channel, Endpoint};
use tower_service::Service;

pub use self::bearer::{AuthChannel, Bearer};
pub use self::diagnosis::{Diagnosis, EarlyFailure};
pub use self::gate::Gate;
use self::port::{LazySocket, TLS_REQUIRED_MESSAGE};
pub use self::port::{Peek, PlaintextMode, Socket, TlsPolicy, TlsPort, TlsStatus};
use crate::names::{AddressCache, Resolve, is_localhost};
use crate::token::TokenSource;

/// The delay after a failed accept. If the process is out of file descriptors, an immediate retry would fail too.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long sent data may remain unacknowledged. By default, a write to a dead machine takes about 15 minutes to fail.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the reason that a node gives to a client for which it has no room. Commands recognize the error by this text.
pub const NO_MORE_CONNECTIONS_MESSAGE: &str = "it accepts no more connections";

type IoPoll<T> = Poll<io::Result<T>>;

fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(stream).set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
    Ok(())
}

/// A bidirectional async byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

/// A source of incoming connections.
pub trait Accept: Send + 'static {
    /// Returns the next connection and its remote address.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>>;
    /// Returns the bound address.
    fn local_addr(&self) -> io::Result<SocketAddr>;
    /// Returns whether the client at this address has the cluster secret. Over TCP, this is determined by the client's
    /// certificate, never by its address.
    fn has_cluster_secret(&self, _client: SocketAddr) -> bool {
        false
    }
}

impl Accept for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        async {
            let (stream, address) = TcpListener::accept(self).await?;
            set_socket_options(&stream)?;
            Ok((Box::new(stream) as Box<dyn ByteStream>, address))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        TcpListener::local_addr(self)
    }
}

/// A listener for TCP, TLS or simulated connections.
pub struct Listener(ListenerKind);

enum ListenerKind {
    Custom(Box<dyn Accept>),
    Tcp(TcpListener),
    Tls(TcpListener, TlsPort),
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Listener").field(&self.local_addr().ok()).finish()
    }
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self(ListenerKind::Tcp(listener))
    }
}

impl Listener {
    /// Creates a listener for a transport other than TCP.
    #[must_use]
    pub fn new(accept: Box<dyn Accept>) -> Self {
        Self(ListenerKind::Custom(accept))
    }

    /// Enables TLS on this listener. Has no effect on simulated listeners.
    #[must_use]
    pub fn with_tls(self, port: TlsPort) -> Self {
        match self.0 {
            ListenerKind::Tcp(listener) | ListenerKind::Tls(listener, _) => Self(ListenerKind::Tls(listener, port)),
            any @ ListenerKind::Custom(_) => Self(any),
        }
    }

    /// Returns the next connection and its remote address.
    pub async fn accept(&mut self) -> io::Result<(Connection, SocketAddr)> {
        let tls_status = TlsStatus::default();
        let (stream, remote) = match &mut self.0 {
            ListenerKind::Custom(accept) => {
                let (stream, remote) = accept.accept().await?;
                tls_status.set_has_cluster_secret(accept.has_cluster_secret(remote));
                (stream, remote)
            }
            ListenerKind::Tcp(listener) => Accept::accept(listener).await?,
            ListenerKind::Tls(listener, port) => {
                let (stream, remote) = TcpListener::accept(listener).await?;
                set_socket_options(&stream)?;
                let stream = LazySocket::new(port.clone(), stream, tls_status.clone());
                (Box::new(stream) as Box<dyn ByteStream>, remote)
            }
        };
        let remote = crate::names::canonical_address(remote);
        let addresses = TcpConnectInfo { local_addr: self.local_addr().ok(), remote_addr: Some(remote) };
        Ok((Connection { stream, addresses, first_byte_timer: None, tls_status, gate: Gate::default() }, remote))
    }

    /// Returns the bound address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            ListenerKind::Custom(accept) => accept.local_addr(),
            ListenerKind::Tcp(listener) | ListenerKind::Tls(listener, _) => listener.local_addr(),
        }
    }

    /// Converts the listener into a stream of connections for tonic to serve. A connection that sends nothing within
    /// `first_byte_timeout` is closed, because the client may be gone.
    pub fn incoming(self, first_byte_timeout: Duration) -> impl Stream<Item = io::Result<Connection>> + Send {
        stream::unfold(self, move |mut listener| async move {
            let accepted = listener.accept().await.map(|(connection, _)| {
                let first_byte_timer = Some(Box::pin(tokio::time::sleep(first_byte_timeout)));
                Connection { first_byte_timer, ..connection }
            });
            if accepted.is_err() {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
            Some((accepted, listener))
        })
    }
}

/// An accepted connection.
pub struct Connection {
    stream: Box<dyn ByteStream>,
    addresses: TcpConnectInfo,
    /// The timer that closes a connection that sends nothing. `None` once the first byte has arrived.
    first_byte_timer: Option<Pin<Box<Sleep>>>,
    tls_status: TlsStatus,
    gate: Gate,
}

impl Connection {
    /// Holds back this connection's traffic while `gate` is closed.
    #[must_use]
    pub fn behind(self, gate: Gate) -> Self {
        Self { gate, ..self }
    }

    /// Returns a handle to the connection's TLS status.
    #[must_use]
    pub fn tls_status(&self) -> TlsStatus {
        self.tls_status.clone()
    }

    /// Applies the first-byte timeout to a pending write. A server may write first, but on a TLS port that write blocks
    /// until the client sends something.
    fn check_timeout_if_pending(&mut self, cx: &mut Context<'_>, written: IoPoll<usize>) -> IoPoll<usize> {
        if written.is_pending() { self.poll_first_byte_timeout(cx).map(Err) } else { written }
    }

    /// Yields a timeout error if the first byte has not arrived in time.
    fn poll_first_byte_timeout(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        match &mut self.first_byte_timer {
            Some(timer) => timer.as_mut().poll(cx).map(|()| io::ErrorKind::TimedOut.into()),
            None => Poll::Pending,
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Connection").field(&self.addresses).finish()
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> IoPoll<()> {
        ready!(self.gate.poll_open(cx));
        let read = Pin::new(&mut *self.stream).poll_read(cx, buf);
        if read.is_ready() {
            self.first_byte_timer = None;
        } else if let Poll::Ready(error) = self.poll_first_byte_timeout(cx) {
            return Poll::Ready(Err(error));
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> IoPoll<usize> {
        ready!(self.gate.poll_open(cx));
        let written = Pin::new(&mut *self.stream).poll_write(cx, buf);
        self.check_timeout_if_pending(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        Pin::new(&mut *self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        Pin::new(&mut *self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> IoPoll<usize> {
        ready!(self.gate.poll_open(cx));
        let written = Pin::new(&mut *self.stream).poll_write_vectored(cx, bufs);
        self.check_timeout_if_pending(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

impl Connected for Connection {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.addresses.clone()
    }
}

/// Returns whether the source chain of `error` contains a "connection refused" error.
#[must_use]
pub fn is_connection_refused(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Returns the message of the last error in the source chain.
#[must_use]
pub fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().map(ToString::to_string).unwrap_or_default()
}

/// Returns the host part of `HOST:PORT`, without the brackets of an IPv6 address.
#[must_use]
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Returns whether the host of `HOST:PORT` is `localhost` or a loopback address.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    let host = host_of(address);
    is_localhost(host) || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns whether a node rejected the connection because it requires TLS.
#[must_use]
pub fn is_tls_required(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .any(|error| error.to_string().contains(TLS_REQUIRED_MESSAGE))
}

/// A transport for outgoing connections.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `HOST:PORT`.
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>>;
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

fn lookup_future(hosts: &AddressCache, address: String) -> BoxFuture<'static, io::Result<()>> {
    let hosts = hosts.clone();
    async move { hosts.look_up(&address).await }.boxed()
}

async fn connect_tcp(hosts: &AddressCache, address: &str) -> io::Result<TcpStream> {
    let stream = hosts.connect(address, TcpStream::connect).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Opens outgoing connections. Cheap to clone.
#[derive(Clone)]
pub struct Dialer {
    transport: Arc<dyn Dial>,
    /// The addresses of the hosts dialed over TCP.
    hosts: AddressCache,
    is_discovery_disabled: bool,
    prefers_leader: bool,
    /// The client's access token, if any.
    token: Option<TokenSource>,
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
        self.transport.dial(address.to_owned()).await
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
struct Connector(Arc<dyn Dial>);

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
