//! Ports that take TLS. The first byte of a connection tells whether it is encrypted, so old and new clients can share
//! a port while a cluster is converted.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BufMut;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::unconstrained;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::tls_dial::ensure_still_trusted;
use crate::tls::{NodeTls, Protocol, VerifiedChain};

/// The first byte of each connection with TLS. No other protocol of a node begins with it.
const TLS_HANDSHAKE_BYTE: u8 = 0x16;
/// How long a handshake may take. Each runs in the task of its connection, so a slow one holds up no other.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a refused client may take to read why.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// What refused clients are told. Errors of clients are recognised by it.
pub(super) const TLS_REQUIRED_MESSAGE: &str = "this port takes only TLS";

/// What a port does with a connection that is not encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Plaintext {
    /// It is served, and counted.
    #[default]
    Taken,
    /// It is told to use TLS.
    Refused,
}

/// How the ports of a node are protected. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct Security {
    /// The certificate, and who is trusted.
    pub tls: NodeTls,
    /// What becomes of other connections.
    pub plaintext: Plaintext,
    /// See [`Self::shut_out_plain_peers`].
    peers_require_tls: Arc<AtomicBool>,
    plaintext_counts: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl PartialEq for Security {
    fn eq(&self, other: &Self) -> bool {
        (&self.tls, self.plaintext) == (&other.tls, other.plaintext)
    }
}

impl Eq for Security {}

impl Security {
    /// Returns the protection of ports with this certificate.
    #[must_use]
    pub fn new(tls: NodeTls, plaintext: Plaintext) -> Self {
        Self { tls, plaintext, peers_require_tls: Arc::default(), plaintext_counts: Arc::default() }
    }

    /// Sets whether other nodes are shut out without TLS, also where `plaintext` is taken. Connections that are open
    /// end with their next message. Returns whether that is a change.
    pub fn shut_out_plain_peers(&self, shut_out: bool) -> bool {
        self.plaintext == Plaintext::Taken && self.peers_require_tls.swap(shut_out, Ordering::Relaxed) != shut_out
    }

    /// Returns whether nodes talk to each other without TLS, where one of them has none.
    pub(super) fn allows_plaintext_peers(&self) -> bool {
        self.plaintext == Plaintext::Taken && !self.peers_require_tls.load(Ordering::Relaxed)
    }

    /// Returns that of one port. `door` is its name in metrics.
    #[must_use]
    pub fn port(&self, protocol: Protocol, api: &'static str) -> SecuredPort {
        self.plaintext_counts.lock().entry(api).or_default();
        SecuredPort { security: self.clone(), protocol, api }
    }

    /// Returns how many connections have come without TLS, by door.
    #[must_use]
    pub fn plaintext_connections(&self) -> Vec<(&'static str, u64)> {
        self.plaintext_counts.lock().iter().map(|(api, count)| (*api, *count)).collect()
    }
}

/// The protection of one port.
#[derive(Debug, Clone)]
pub struct SecuredPort {
    security: Security,
    protocol: Protocol,
    api: &'static str,
}

impl SecuredPort {
    /// Finds out what the client speaks, and does the handshake. The client speaks first in all protocols of a node.
    pub async fn open(self, tcp: TcpStream) -> io::Result<Socket> {
        self.open_as(tcp, |tcp| tcp).await
    }

    /// The same, with a carrier that the caller makes of the connection over TCP.
    pub async fn open_as<S>(self, mut tcp: TcpStream, carrier: impl FnOnce(TcpStream) -> S) -> io::Result<Socket<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut first = [0];
        let is_eof = tcp.peek(&mut first).await? == 0;
        if !is_eof && first == [TLS_HANDSHAKE_BYTE] {
            let address = tcp.local_addr().ok().map(|address| address.ip());
            let config = self.security.tls.configs().server_config(self.protocol, address);
            let stream = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(carrier(tcp))).await??;
            return Ok(Socket::Encrypted(Box::new(stream)));
        }
        if !is_eof {
            *self.security.plaintext_counts.lock().entry(self.api).or_default() += 1;
        }
        // Probes and scrapers have no certificates, so the HTTP port decides by what is asked.
        if is_eof || self.allows_plaintext() {
            return Ok(Socket::Plain(carrier(tcp)));
        }
        let rejection = tls_required_response(self.protocol);
        let send_rejection = async {
            tcp.write_all(&rejection).await?;
            tcp.shutdown().await?;
            // What the client has sent is read, or it would see a reset in place of the refusal.
            tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await
        };
        let _sent = timeout(REJECTION_TIMEOUT, send_rejection).await;
        Err(io::Error::new(io::ErrorKind::PermissionDenied, TLS_REQUIRED_MESSAGE))
    }

    fn allows_plaintext(&self) -> bool {
        match self.protocol {
            Protocol::Http => true,
            Protocol::Peers => self.security.allows_plaintext_peers(),
            Protocol::Grpc | Protocol::Redis => self.security.plaintext == Plaintext::Taken,
        }
    }

    /// Returns whether the client has proved that it could be a node of the cluster: it has the secret, or a
    /// certificate of the own authority that names a node. Only the port for gRPC asks for that.
    pub fn proves_secret<S>(&self, socket: &Socket<S>) -> bool {
        self.verified_chain(socket).is_some()
    }

    fn verified_chain<S>(&self, socket: &Socket<S>) -> Option<VerifiedChain> {
        let Socket::Encrypted(stream) = socket else { return None };
        self.security.tls.verify_node_chain(stream.get_ref().1.peer_certificates().unwrap_or_default())
    }
}

/// A refusal that the libraries of a protocol show to their users.
fn tls_required_response(protocol: Protocol) -> Vec<u8> {
    if protocol == Protocol::Redis {
        return format!("-ERR {TLS_REQUIRED_MESSAGE}: connect with rediss:// and the cluster's CA certificate\r\n")
            .into_bytes();
    }
    let text = format!("{TLS_REQUIRED_MESSAGE}: configure the client with the cluster secret or CA certificate");
    // Empty settings, then GOAWAY with the reason INADEQUATE_SECURITY (RFC 9113, sections 6.5 and 6.8).
    let length = u8::try_from(8 + text.len()).unwrap_or(u8::MAX);
    let frames = [0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, length, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xc];
    [&frames[..], text.as_bytes()].concat()
}

/// A connection over TCP, encrypted or not.
#[derive(Debug)]
pub enum Socket<S = TcpStream> {
    /// Without TLS.
    Plain(S),
    /// With TLS.
    Encrypted(Box<TlsStream<S>>),
}

impl<S: Borrow<TcpStream> + AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Returns what carries the bytes.
    #[must_use]
    pub fn carrier(&self) -> &S {
        match self {
            Self::Plain(carrier) => carrier,
            Self::Encrypted(stream) => stream.get_ref().0,
        }
    }

    /// Returns the socket of TCP.
    #[must_use]
    pub fn tcp(&self) -> &TcpStream {
        self.carrier().borrow()
    }

    /// Asks the kernel how many bytes have come that were not read; with TLS, these may be none of the client's own.
    /// `Some(0)`: the client has ended its sending side. `None`: nothing has come.
    pub fn unread(&mut self) -> io::Result<Option<usize>> {
        if let Self::Encrypted(stream) = self {
            let state = stream.get_mut().1.process_new_packets().map_err(io::Error::other)?;
            match state.plaintext_bytes_to_read() {
                0 if state.peer_has_closed() => return Ok(Some(0)),
                0 => {}
                bytes => return Ok(Some(bytes)),
            }
        }
        match SockRef::from(self.tcp()).peek(&mut [MaybeUninit::uninit()]) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads what has come, without waiting. `None`: nothing has.
    pub fn try_read(&mut self, buf: &mut impl BufMut) -> io::Result<Option<usize>> {
        // Otherwise a task that has done much would be told that nothing has come.
        unconstrained(self.read_buf(buf)).now_or_never().transpose()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Socket<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_read(cx, buf),
            Self::Encrypted(stream) => match ready!(Pin::new(stream).poll_read(cx, buf)) {
                // Many clients end TCP without a word of TLS before. All protocols here know by themselves what is
                // whole.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
                read => Poll::Ready(read),
            },
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_write(cx, buf),
            Self::Encrypted(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_flush(cx),
            Self::Encrypted(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_shutdown(cx),
            Self::Encrypted(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            Self::Plain(tcp) => Pin::new(tcp).poll_write_vectored(cx, bufs),
            Self::Encrypted(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

/// Whether a connection is encrypted, and what its client has proved. The first request on the connection comes after
/// that is known.
#[derive(Debug, Clone, Default)]
pub struct TlsStatus(Arc<HandshakeOutcome>);

/// What came out of a handshake.
#[derive(Debug, Default)]
struct HandshakeOutcome {
    is_encrypted: AtomicBool,
    has_cluster_secret: AtomicBool,
}

impl TlsStatus {
    /// Returns whether it is encrypted.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.0.is_encrypted.load(Ordering::Relaxed)
    }

    /// Returns whether the client has proved that it has the secret: see [`SecuredPort::proves_secret`].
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

/// An accepted connection that opens itself when it is first used, in the task that serves it.
pub(super) struct LazySocket {
    port: SecuredPort,
    state: HandshakeState,
}

enum HandshakeState {
    Opening(BoxFuture<'static, io::Result<(Socket, Option<VerifiedChain>)>>),
    /// With what the client has proved.
    Open(Socket, Option<VerifiedChain>),
}

impl LazySocket {
    pub(super) fn new(port: SecuredPort, tcp: TcpStream, tls_status: TlsStatus) -> Self {
        let opened = port.clone();
        let opening = async move {
            let socket = opened.clone().open(tcp).await?;
            let verified_chain = opened.verified_chain(&socket);
            tls_status.record_handshake(&socket, verified_chain.is_some());
            Ok((socket, verified_chain))
        };
        Self { port, state: HandshakeState::Opening(opening.boxed()) }
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Socket>>> {
        if let HandshakeState::Opening(opening) = &mut self.state {
            let (stream, verified_chain) = match ready!(opening.as_mut().poll(cx)) {
                Ok(opened) => opened,
                Err(error) => {
                    // A server may go on with the other direction, and gets the same answer there.
                    let kind = error.kind();
                    *opening = async move { Err(kind.into()) }.boxed();
                    return Poll::Ready(Err(error));
                }
            };
            self.state = HandshakeState::Open(stream, verified_chain);
        }
        match &mut self.state {
            HandshakeState::Open(Socket::Plain(_), _) if !self.port.allows_plaintext() => {
                Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, TLS_REQUIRED_MESSAGE)))
            }
            HandshakeState::Open(stream, verified_chain) => {
                ensure_still_trusted(&self.port.security.tls, verified_chain.as_mut())?;
                Poll::Ready(Ok(Pin::new(stream)))
            }
            HandshakeState::Opening(_) => Poll::Pending,
        }
    }
}

impl AsyncRead for LazySocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_read(cx, buf)
    }
}

impl AsyncWrite for LazySocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            HandshakeState::Open(stream, _) => Pin::new(stream).poll_flush(cx),
            // Nothing was written yet.
            HandshakeState::Opening(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            HandshakeState::Open(stream, _) => Pin::new(stream).poll_shutdown(cx),
            // The client has said nothing, so there is nothing to end in order.
            HandshakeState::Opening(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}
