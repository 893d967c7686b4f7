//! A client connection that lets commands check whether the client is still waiting for the reply.
//!
//! A client that gets no reply closes its connection and reacquires its lock through another node. Its earlier unlock
//! or extension may still be pending here, and because it identifies the lock by owner, it would affect the new grant.
//! To prevent this, a command first reads its locks and then checks that the client is still connected. If it is, the
//! grants that the command read cannot be newer ones.
//!
//! A client may also half-close and keep reading, or disconnect without waiting for the reply. Its command must still
//! run. EOF therefore means that the client gave up only if enough time has passed since the command arrived.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_platform::net::{Gate, Peek};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::pause_detector::PauseDetector;
use super::transport::Transport;

/// The shortest timeout that a client is assumed to use. A client that closes its connection sooner after a command has
/// not given up on it.
const CLIENT_TIMEOUT_MIN: Duration = Duration::from_millis(50);
/// Size of the TLS 1.3 `close_notify` record that a client sends before closing. No encrypted command is this short.
const CLOSE_NOTIFY_BYTES: usize = 24;

/// A connection shared between the I/O loop and the commands that check whether the client is still waiting.
#[derive(Clone)]
pub(super) struct ClientStream(Arc<ClientStreamInner>);

struct ClientStreamInner {
    stream: Transport,
    gate: Gate,
    pause_detector: Arc<PauseDetector>,
    /// A lower bound on the arrival time of the most recently read data.
    earliest_arrival: Mutex<Instant>,
    /// Whether the client uses TLS.
    expects_close_notify: AtomicBool,
}

impl ClientStream {
    pub(super) fn new(stream: Transport, gate: Gate, pause_detector: Arc<PauseDetector>) -> Self {
        let earliest_arrival = Mutex::new(deadline_after(Duration::ZERO));
        let expects_close_notify = AtomicBool::new(false);
        Self(Arc::new(ClientStreamInner { stream, gate, pause_detector, earliest_arrival, expects_close_notify }))
    }

    /// Records that the client will send a TLS `close_notify` before it closes the connection.
    pub(super) fn expect_close_notify(&self) {
        self.0.expects_close_notify.store(true, Ordering::Relaxed);
    }

    /// Returns the local address that the client connected to.
    pub(super) fn local_ip(&self) -> Option<IpAddr> {
        self.0.stream.local_ip()
    }

    /// Returns whether the client is still waiting for replies to the requests read so far, as far as this node can
    /// determine.
    pub(super) fn is_client_waiting(&self) -> bool {
        let is_closing = match self.0.stream.peek_len::<{ CLOSE_NOTIFY_BYTES + 1 }>() {
            Ok(0) => true,
            Ok(CLOSE_NOTIFY_BYTES) => self.0.expects_close_notify.load(Ordering::Relaxed),
            // The client has sent more data.
            Ok(_) => false,
            Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
        };
        !is_closing
            || deadline_after(Duration::ZERO).duration_since(*self.0.earliest_arrival.lock()) < CLIENT_TIMEOUT_MIN
    }

    pub(super) async fn wait_for_error(&self) -> io::Error {
        self.0.stream.wait_for_error().await
    }
}

impl Peek for ClientStream {
    fn peek(&self) -> io::Result<usize> {
        self.0.stream.peek_len::<1>()
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.0.gate.poll_open(context));
        let capacity = buffer.remaining();
        ready!(self.0.stream.poll_read(context, buffer))?;
        if buffer.remaining() < capacity {
            *self.0.earliest_arrival.lock() = self.0.pause_detector.earliest_arrival();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.0.gate.poll_open(context));
        self.0.stream.poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.stream.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Returns the server and client ends of a connection on which one command has been received.
    async fn connect_and_send_command() -> (ClientStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut stream = ClientStream::new(
            Transport::Tcp(listener.accept().await.unwrap().0),
            Gate::default(),
            Arc::new(PauseDetector::new()),
        );
        client.write_all(b"command").await.unwrap();
        assert_eq!(stream.read(&mut [0; 16]).await.unwrap(), 7);
        (stream, client)
    }

    async fn wait_until_readable(stream: &ClientStream) {
        let Transport::Tcp(tcp) = &stream.0.stream else { panic!("expected TCP") };
        tcp.readable().await.unwrap();
    }

    #[tokio::test]
    async fn client_closing_right_after_command_counts_as_waiting() {
        let (stream, client) = connect_and_send_command().await;
        assert!(stream.is_client_waiting());
        drop(client);
        wait_until_readable(&stream).await;
        let now = deadline_after(Duration::ZERO);
        *stream.0.earliest_arrival.lock() = now + Duration::from_secs(3_600);
        assert!(stream.is_client_waiting(), "the client left early");
        *stream.0.earliest_arrival.lock() = now - CLIENT_TIMEOUT_MIN;
        assert!(!stream.is_client_waiting(), "the client timed out");
    }

    #[tokio::test]
    async fn client_is_not_waiting_after_connection_reset() {
        let (stream, client) = connect_and_send_command().await;
        client.set_zero_linger().unwrap();
        drop(client);
        wait_until_readable(&stream).await;
        assert!(!stream.is_client_waiting());
    }

    #[tokio::test]
    async fn shutdown_delivers_reply_then_eof() {
        let (mut stream, mut client) = connect_and_send_command().await;
        stream.write_all(b"reply").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut reply = String::new();
        client.read_to_string(&mut reply).await.unwrap();
        assert_eq!(reply, "reply");
    }
}
