//! TLS for listening ports. The first byte of a connection shows whether it is encrypted, so plaintext and TLS clients
//! can share a port while a cluster migrates to TLS.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BufMut;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::unconstrained;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

use super::IoPoll;
use super::tls_dial::ensure_still_trusted;
use crate::tls::{NodeTls, Protocol, VerifiedChain};

/// The first byte of every TLS connection. No other protocol that a node serves starts with it.
const TLS_HANDSHAKE_BYTE: u8 = 0x16;
/// The maximum duration of a TLS handshake. Each handshake runs in its connection's task, so a slow one does not block
/// the others.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a rejected client has to read the rejection.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The message sent to rejected plaintext clients. Clients match on this text to recognize the error.
pub(super) const TLS_REQUIRED_MESSAGE: &str = "this port takes only TLS";

/// The policy for unencrypted connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PlaintextMode {
    /// Serve them, and count them in a metric.
    #[default]
    Allowed,
    /// Reject them with a message that TLS is required.
    Rejected,
}

/// The TLS settings of a node's ports. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TlsPolicy {
    /// The node's certificate and trust roots.
    pub tls: NodeTls,
    pub plaintext: PlaintextMode,
    /// See [`Self::set_peers_require_tls`].
    peers_require_tls: Arc<AtomicBool>,
    plaintext_counts: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl PartialEq for TlsPolicy {
    fn eq(&self, other: &Self) -> bool {
        (&self.tls, self.plaintext) == (&other.tls, other.plaintext)
    }
}

impl Eq for TlsPolicy {}

impl TlsPolicy {
    #[must_use]
    pub fn new(tls: NodeTls, plaintext: PlaintextMode) -> Self {
        Self { tls, plaintext, peers_require_tls: Arc::default(), plaintext_counts: Arc::default() }
    }

    /// Sets whether peers must use TLS even if `plaintext` allows unencrypted connections. Open plaintext connections
    /// from peers fail on their next read or write. Returns whether the setting changed.
    pub fn set_peers_require_tls(&self, is_required: bool) -> bool {
        self.plaintext == PlaintextMode::Allowed
            && self.peers_require_tls.swap(is_required, Ordering::Relaxed) != is_required
    }

    /// Returns whether peer connections may fall back to plaintext when one side has no TLS.
    pub(super) fn allows_plaintext_peers(&self) -> bool {
        self.plaintext == PlaintextMode::Allowed && !self.peers_require_tls.load(Ordering::Relaxed)
    }

    /// Returns the settings for one port. `api` is its label in metrics.
    #[must_use]
    pub fn port(&self, protocol: Protocol, api: &'static str) -> TlsPort {
        self.plaintext_counts.lock().entry(api).or_default();
        TlsPort { policy: self.clone(), protocol, api }
    }

    /// Returns the number of plaintext connections received, per API.
    #[must_use]
    pub fn plaintext_connection_counts(&self) -> Vec<(&'static str, u64)> {
        self.plaintext_counts.lock().iter().map(|(api, count)| (*api, *count)).collect()
    }
}

/// The TLS settings of one port.
#[derive(Debug, Clone)]
pub struct TlsPort {
    policy: TlsPolicy,
    protocol: Protocol,
    api: &'static str,
}

impl TlsPort {
    /// Detects whether the client uses TLS and, if so, performs the handshake. This relies on the client sending first,
    /// which it does in every protocol that a node serves.
    pub async fn handshake(self, tcp: TcpStream) -> io::Result<Socket> {
        self.handshake_with(tcp, |tcp| tcp).await
    }

    /// Like `handshake`, but wraps the TCP stream with `transport`.
    pub async fn handshake_with<S>(
        self,
        mut tcp: TcpStream,
        transport: impl FnOnce(TcpStream) -> S,
    ) -> io::Result<Socket<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut first = [0];
        let is_eof = tcp.peek(&mut first).await? == 0;
        if !is_eof && first == [TLS_HANDSHAKE_BYTE] {
            let address = tcp.local_addr().ok().map(|address| address.ip());
            let config = self.policy.tls.configs().server_config(self.protocol, address);
            let stream = timeout(HANDSHAKE_TIMEOUT, Box::pin(config.accept(transport(tcp)))).await??;
            return Ok(Socket::Encrypted(Box::new(stream)));
        }
        if !is_eof {
            *self.policy.plaintext_counts.lock().entry(self.api).or_default() += 1;
        }
        // Probes and metrics scrapers have no certificates, so the HTTP port always accepts plaintext connections.
        // Whether plaintext is allowed is then decided per request.
        if is_eof || self.allows_plaintext() {
            return Ok(Socket::Plain(transport(tcp)));
        }
        let rejection = tls_required_response(self.protocol);
        let send_rejection = async {
            tcp.write_all(&rejection).await?;
            tcp.shutdown().await?;
            // Drain the client's input. Otherwise it would get a TCP reset instead of the rejection.
            tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await
        };
        let _sent = timeout(REJECTION_TIMEOUT, send_rejection).await;
        Err(io::Error::new(io::ErrorKind::PermissionDenied, TLS_REQUIRED_MESSAGE))
    }

    fn allows_plaintext(&self) -> bool {
        match self.protocol {
            Protocol::Http => true,
            Protocol::Peers => self.policy.allows_plaintext_peers(),
            Protocol::Grpc | Protocol::Redis => self.policy.plaintext == PlaintextMode::Allowed,
        }
    }

    /// Returns whether the client presented node credentials: a certificate issued from the cluster secret, or one from
    /// the custom CA that names a node. Of the client ports, only gRPC requests a certificate.
    pub fn has_cluster_secret<S>(&self, socket: &Socket<S>) -> bool {
        self.verified_chain(socket).is_some()
    }

    fn verified_chain<S>(&self, socket: &Socket<S>) -> Option<VerifiedChain> {
        let Socket::Encrypted(stream) = socket else { return None };
        self.policy.tls.verify_node_chain(stream.get_ref().1.peer_certificates().unwrap_or_default())
    }
}

/// Returns a rejection in a form that the protocol's client libraries show to their users.
fn tls_required_response(protocol: Protocol) -> Vec<u8> {
    if protocol == Protocol::Redis {
        return format!(
            "-LEASEHOLD {TLS_REQUIRED_MESSAGE}: connect with rediss:// and the cluster's CA certificate\r\n"
        )
        .into_bytes();
    }
    let text = format!("{TLS_REQUIRED_MESSAGE}: configure the client with the cluster secret or CA certificate");
    // An empty SETTINGS frame, then GOAWAY with the code INADEQUATE_SECURITY (RFC 9113, sections 6.5 and 6.8).
    let length = u8::try_from(8 + text.len()).unwrap_or(u8::MAX);
    let frames = [0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, length, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xc];
    [&frames[..], text.as_bytes()].concat()
}

/// A transport that can check for input without consuming it.
pub trait Peek {
    /// Returns a positive count if there is input, 0 at EOF, and otherwise `WouldBlock`.
    fn peek(&self) -> io::Result<usize>;
}

/// A TCP connection, with or without TLS.
#[derive(Debug)]
pub enum Socket<S = TcpStream> {
    Plain(S),
    Encrypted(Box<TlsStream<S>>),
}

impl<S: Peek + AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Returns the underlying transport.
    #[must_use]
    pub fn transport(&self) -> &S {
        match self {
            Self::Plain(transport) => transport,
            Self::Encrypted(stream) => stream.get_ref().0,
        }
    }

    /// Checks for unread input without consuming it. Returns `None` if there is none, `Some(0)` if the client has
    /// closed its sending side, and a positive count otherwise. With TLS, the pending bytes may not be application
    /// data.
    pub fn peek_len(&mut self) -> io::Result<Option<usize>> {
        if let Self::Encrypted(stream) = self {
            let state = stream.get_mut().1.process_new_packets().map_err(io::Error::other)?;
            match state.plaintext_bytes_to_read() {
                0 if state.peer_has_closed() => return Ok(Some(0)),
                0 => {}
                bytes => return Ok(Some(bytes)),
            }
        }
        match self.transport().peek() {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads the available input without waiting. Returns `None` if there is none.
    pub fn try_read(&mut self, buf: &mut impl BufMut) -> io::Result<Option<usize>> {
        // Without `unconstrained`, a task that has used up its Tokio budget would see no input.
        unconstrained(self.read_buf(buf)).now_or_never().transpose()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Socket<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> IoPoll<()> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_read(cx, buf),
            Self::Encrypted(stream) => match ready!(Pin::new(stream).poll_read(cx, buf)) {
                // Many clients close the connection without a TLS `close_notify`. Every protocol here has its own
                // framing, so truncation is detected anyway.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
                read => Poll::Ready(read),
            },
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> IoPoll<usize> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_write(cx, buf),
            Self::Encrypted(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_flush(cx),
            Self::Encrypted(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_shutdown(cx),
            Self::Encrypted(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> IoPoll<usize> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_write_vectored(cx, bufs),
            Self::Encrypted(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

/// Whether a connection is encrypted and whether its client has the cluster secret. Both are set before the first
/// request is read.
#[derive(Debug, Clone, Default)]
pub struct TlsStatus(Arc<HandshakeOutcome>);

#[derive(Debug, Default)]
struct HandshakeOutcome {
    is_encrypted: AtomicBool,
    has_cluster_secret: AtomicBool,
}

impl TlsStatus {
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.0.is_encrypted.load(Ordering::Relaxed)
    }

    /// Returns whether the client proved that it has the cluster secret. See [`TlsPort::has_cluster_secret`].
    #[must_use]
    pub fn has_cluster_secret(&self) -> bool {
        self.0.has_cluster_secret.load(Ordering::Relaxed)
    }

    pub(super) fn set_has_cluster_secret(&self, has_secret: bool) {
        self.0.has_cluster_secret.store(has_secret, Ordering::Relaxed);
    }

    fn record_handshake(&self, socket: &Socket, has_secret: bool) {
        self.0.is_encrypted.store(matches!(socket, Socket::Encrypted(_)), Ordering::Relaxed);
        self.set_has_cluster_secret(has_secret);
    }
}

/// An accepted connection that performs its handshake on first use, in the task that serves it.
pub(super) struct LazySocket {
    port: TlsPort,
    state: HandshakeState,
}

enum HandshakeState {
    InProgress(BoxFuture<'static, io::Result<(Socket, Option<VerifiedChain>)>>),
    /// The socket, and the client's certificate chain if it is that of a node.
    Done(Socket, Option<VerifiedChain>),
}

impl LazySocket {
    pub(super) fn new(port: TlsPort, tcp: TcpStream, tls_status: TlsStatus) -> Self {
        let opened = port.clone();
        let opening = async move {
            let socket = opened.clone().handshake(tcp).await?;
            let verified_chain = opened.verified_chain(&socket);
            tls_status.record_handshake(&socket, verified_chain.is_some());
            Ok((socket, verified_chain))
        };
        Self { port, state: HandshakeState::InProgress(opening.boxed()) }
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> IoPoll<Pin<&mut Socket>> {
        if let HandshakeState::InProgress(opening) = &mut self.state {
            let (stream, verified_chain) = match ready!(opening.as_mut().poll(cx)) {
                Ok(opened) => opened,
                Err(error) => {
                    // The server may still poll the other direction, which must fail with the same error.
                    let kind = error.kind();
                    *opening = async move { Err(kind.into()) }.boxed();
                    return Poll::Ready(Err(error));
                }
            };
            self.state = HandshakeState::Done(stream, verified_chain);
        }
        match &mut self.state {
            HandshakeState::Done(Socket::Plain(_), _) if !self.port.allows_plaintext() => {
                Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, TLS_REQUIRED_MESSAGE)))
            }
            HandshakeState::Done(stream, verified_chain) => {
                ensure_still_trusted(&self.port.policy.tls, verified_chain.as_mut())?;
                Poll::Ready(Ok(Pin::new(stream)))
            }
            HandshakeState::InProgress(_) => Poll::Pending,
        }
    }
}

impl AsyncRead for LazySocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> IoPoll<()> {
        ready!(self.poll_handshake(cx))?.poll_read(cx, buf)
    }
}

impl AsyncWrite for LazySocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> IoPoll<usize> {
        ready!(self.poll_handshake(cx))?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        match &mut self.state {
            HandshakeState::Done(stream, _) => Pin::new(stream).poll_flush(cx),
            // Nothing has been written yet.
            HandshakeState::InProgress(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        match &mut self.state {
            HandshakeState::Done(stream, _) => Pin::new(stream).poll_shutdown(cx),
            // The connection has not been opened yet, so there is nothing to shut down gracefully.
            HandshakeState::InProgress(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> IoPoll<usize> {
        ready!(self.poll_handshake(cx))?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}
