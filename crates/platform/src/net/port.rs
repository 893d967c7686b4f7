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

use super::secured::check;
use crate::tls::{NodeTls, Proof, Protocol};

/// The first byte of each connection with TLS. No other protocol of a node begins with it.
const HANDSHAKE: u8 = 0x16;
/// How long a handshake may take. Each runs in the task of its connection, so a slow one holds up no other.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long a refused client may take to read why.
const REFUSAL_MAX: Duration = Duration::from_secs(1);

/// What refused clients are told. Errors of clients are recognised by it.
pub(super) const ONLY_TLS: &str = "this port takes only TLS";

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
    only_tls_for_peers: Arc<AtomicBool>,
    taken: Arc<Mutex<BTreeMap<&'static str, u64>>>,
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
        Self { tls, plaintext, only_tls_for_peers: Arc::default(), taken: Arc::default() }
    }

    /// Sets whether other nodes are shut out without TLS, also where `plaintext` is taken. Connections that are open
    /// end with their next message. Returns whether that is a change.
    pub fn shut_out_plain_peers(&self, shut_out: bool) -> bool {
        self.plaintext == Plaintext::Taken && self.only_tls_for_peers.swap(shut_out, Ordering::Relaxed) != shut_out
    }

    /// Returns whether nodes talk to each other without TLS, where one of them has none.
    pub(super) fn takes_plain_peers(&self) -> bool {
        self.plaintext == Plaintext::Taken && !self.only_tls_for_peers.load(Ordering::Relaxed)
    }

    /// Returns that of one port. `door` is its name in metrics.
    #[must_use]
    pub fn port(&self, protocol: Protocol, door: &'static str) -> SecuredPort {
        self.taken.lock().entry(door).or_default();
        SecuredPort { security: self.clone(), protocol, door }
    }

    /// Returns how many connections have come without TLS, by door.
    #[must_use]
    pub fn plaintext_connections(&self) -> Vec<(&'static str, u64)> {
        self.taken.lock().iter().map(|(door, count)| (*door, *count)).collect()
    }
}

/// The protection of one port.
#[derive(Debug, Clone)]
pub struct SecuredPort {
    security: Security,
    protocol: Protocol,
    door: &'static str,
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
        let is_silent = tcp.peek(&mut first).await? == 0;
        if !is_silent && first == [HANDSHAKE] {
            let address = tcp.local_addr().ok().map(|address| address.ip());
            let config = self.security.tls.configs().port(self.protocol, address);
            let stream = timeout(HANDSHAKE_MAX, TlsAcceptor::from(config).accept(carrier(tcp))).await??;
            return Ok(Socket::Encrypted(Box::new(stream)));
        }
        if !is_silent {
            *self.security.taken.lock().entry(self.door).or_default() += 1;
        }
        // Probes and scrapers have no certificates, so the HTTP port decides by what is asked.
        if is_silent || self.takes_plaintext() {
            return Ok(Socket::Plain(carrier(tcp)));
        }
        let refusal = refusal(self.protocol);
        let telling = async {
            tcp.write_all(&refusal).await?;
            tcp.shutdown().await?;
            // What the client has sent is read, or it would see a reset in place of the refusal.
            tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await
        };
        let _told = timeout(REFUSAL_MAX, telling).await;
        Err(io::Error::new(io::ErrorKind::PermissionDenied, ONLY_TLS))
    }

    fn takes_plaintext(&self) -> bool {
        match self.protocol {
            Protocol::Http => true,
            Protocol::Peers => self.security.takes_plain_peers(),
            Protocol::Grpc | Protocol::Redis => self.security.plaintext == Plaintext::Taken,
        }
    }

    /// Returns whether the client has proved that it could be a node of the cluster: it has the secret, or a
    /// certificate of the own authority that names a node. Only the port for gRPC asks for that.
    pub fn proves_secret<S>(&self, socket: &Socket<S>) -> bool {
        self.proof(socket).is_some()
    }

    fn proof<S>(&self, socket: &Socket<S>) -> Option<Proof> {
        let Socket::Encrypted(stream) = socket else { return None };
        self.security.tls.prove(stream.get_ref().1.peer_certificates().unwrap_or_default())
    }
}

/// A refusal that the libraries of a protocol show to their users.
fn refusal(protocol: Protocol) -> Vec<u8> {
    if protocol == Protocol::Redis {
        return format!("-ERR {ONLY_TLS}: connect with rediss:// and the cluster's CA certificate\r\n").into_bytes();
    }
    let text = format!("{ONLY_TLS}: configure the client with the cluster secret or CA certificate");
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
pub struct Encrypted(Arc<Shaken>);

/// What came out of a handshake.
#[derive(Debug, Default)]
struct Shaken {
    is_encrypted: AtomicBool,
    proves_secret: AtomicBool,
}

impl Encrypted {
    /// Returns whether it is encrypted.
    #[must_use]
    pub fn get(&self) -> bool {
        self.0.is_encrypted.load(Ordering::Relaxed)
    }

    /// Returns whether the client has proved that it has the secret: see [`SecuredPort::proves_secret`].
    #[must_use]
    pub fn proves_secret(&self) -> bool {
        self.0.proves_secret.load(Ordering::Relaxed)
    }

    pub(super) fn note_secret(&self, is_proved: bool) {
        self.0.proves_secret.store(is_proved, Ordering::Relaxed);
    }

    fn learn(&self, socket: &Socket, proves_secret: bool) {
        self.0.is_encrypted.store(matches!(socket, Socket::Encrypted(_)), Ordering::Relaxed);
        self.note_secret(proves_secret);
    }
}

/// An accepted connection that opens itself when it is first used, in the task that serves it.
pub(super) struct Incoming {
    port: SecuredPort,
    state: State,
}

enum State {
    Opening(BoxFuture<'static, io::Result<(Socket, Option<Proof>)>>),
    /// With what the client has proved.
    Open(Socket, Option<Proof>),
}

impl Incoming {
    pub(super) fn new(port: SecuredPort, tcp: TcpStream, encrypted: Encrypted) -> Self {
        let opened = port.clone();
        let opening = async move {
            let socket = opened.clone().open(tcp).await?;
            let proof = opened.proof(&socket);
            encrypted.learn(&socket, proof.is_some());
            Ok((socket, proof))
        };
        Self { port, state: State::Opening(opening.boxed()) }
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Socket>>> {
        if let State::Opening(opening) = &mut self.state {
            let (stream, proof) = match ready!(opening.as_mut().poll(cx)) {
                Ok(opened) => opened,
                Err(error) => {
                    // A server may go on with the other direction, and gets the same answer there.
                    let kind = error.kind();
                    *opening = async move { Err(kind.into()) }.boxed();
                    return Poll::Ready(Err(error));
                }
            };
            self.state = State::Open(stream, proof);
        }
        match &mut self.state {
            State::Open(Socket::Plain(_), _) if !self.port.takes_plaintext() => {
                Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, ONLY_TLS)))
            }
            State::Open(stream, proof) => {
                check(&self.port.security.tls, proof.as_mut())?;
                Poll::Ready(Ok(Pin::new(stream)))
            }
            State::Opening(_) => Poll::Pending,
        }
    }
}

impl AsyncRead for Incoming {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Incoming {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Open(stream, _) => Pin::new(stream).poll_flush(cx),
            // Nothing was written yet.
            State::Opening(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Open(stream, _) => Pin::new(stream).poll_shutdown(cx),
            // The client has said nothing, so there is nothing to end in order.
            State::Opening(_) => Poll::Ready(Ok(())),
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
