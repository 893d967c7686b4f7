//! Byte streams between hosts, over TCP or a simulated network, with optional TLS.

mod bearer;
mod diagnosis;
mod dial;
mod gate;
mod port;
#[cfg(test)]
mod tests;
mod tls_dial;

use std::fmt;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, stream};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Sleep;
use tonic::transport::server::{Connected, TcpConnectInfo};

pub use self::bearer::{AuthChannel, Bearer};
pub use self::diagnosis::{Diagnosis, EarlyFailure};
pub use self::dial::{Dial, Dialer};
pub use self::gate::Gate;
use self::port::LazySocket;
pub use self::port::{Peek, PlaintextMode, Socket, TlsPolicy, TlsPort, TlsStatus};
pub use self::tls_dial::is_certificate_rejected;
use crate::names::is_localhost;

/// The delay after a failed accept. If the process is out of file descriptors, an immediate retry would fail too.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long the host at the other end of an accepted connection may acknowledge nothing. By default, a write to a dead
/// host takes about 15 minutes to fail, and a read never does.
const HOST_SILENCE_MAX: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_COUNT: u32 = 4;

type IoPoll<T> = Poll<io::Result<T>>;

/// Makes an idle connection fail once its host has been dead for 30 s. The host's kernel responds to the probes, so a
/// process that is only busy or frozen keeps its connection.
pub fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(HOST_SILENCE_MAX - PROBE_INTERVAL * PROBE_COUNT);
    SockRef::from(stream).set_tcp_keepalive(&keepalive.with_interval(PROBE_INTERVAL).with_retries(PROBE_COUNT))
}

fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // No probes are sent while data is unacknowledged.
    #[cfg(target_os = "linux")]
    SockRef::from(stream).set_tcp_user_timeout(Some(HOST_SILENCE_MAX))?;
    enable_keepalive(stream)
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

/// Returns whether a node rejected an HTTP/2 connection because it requires TLS. The node then closes the connection with
/// the code `INADEQUATE_SECURITY`, before it has read a request.
#[must_use]
pub fn is_tls_required(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .filter_map(|error| error.downcast_ref::<h2::Error>())
        .any(|error| error.reason() == Some(h2::Reason::INADEQUATE_SECURITY) && !error.is_reset())
}
