//! Accepts client connections up to a limit, and closes idle ones.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_platform::descriptors::Supply;
use leasehold_platform::net::{self, Listener, TlsStatus};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::call_limits::ConnectionInfo;
use super::header_deadline::{HEADER_TIMEOUT, HeaderDeadline, RequestTracker};
use super::pool::ConnectionPool;
use super::read_end::DelayedReadEnd;
use super::read_throttle::ReadThrottle;
use super::rejections::Shortage;
use super::request_throttle::OpenCallCounter;
use super::silence::{CALL_SILENCE_MAX, SilenceTimer};
use super::slots::{ConnectionSlot, ConnectionSlots};
use super::streaming::StreamingFlag;
use super::write_errors::WriteErrorGrace;
use crate::calls::context::CallContext;
use crate::metrics::{Api, ConnectionGauge, ConnectionGaugeGuard};

/// Delay after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Size of the buffer used to drain the rest of a rejected request.
const DISCARD_BUFFER_BYTES: usize = 8 * 1024;

/// Accepts connections on one listener.
pub(crate) struct Acceptor {
    listener: Listener,
    slots: Arc<ConnectionSlots>,
    started_at: Instant,
    call_context: Arc<CallContext>,
    abort: CancellationToken,
    gauge: ConnectionGauge,
}

/// The remote end of a connection, as passed to HTTP handlers.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    pub(crate) tls_status: TlsStatus,
    pub(crate) streaming: StreamingFlag,
    pub(super) slot: Arc<ConnectionSlot>,
    pub(super) open_calls: OpenCallCounter,
}

impl Peer {
    /// Returns why this is an overflow connection, or `None` if it was admitted.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        self.slot.shortage
    }
}

/// An accepted connection. Its I/O fails when it is aborted or evicted, when the header deadline expires, or when it has
/// been silent for too long.
pub(crate) struct Connection {
    stream: net::Connection,
    idle_max: Duration,
    silence: SilenceTimer,
    /// Set only on a gRPC port.
    grpc: Option<ConnectionInfo>,
    /// Whether any read from the client has completed.
    has_received_data: bool,
    streaming: StreamingFlag,
    abort: Pin<Box<WaitForCancellationFutureOwned>>,
    slot: Arc<ConnectionSlot>,
    read_throttle: ReadThrottle,
    header_deadline: HeaderDeadline,
    /// Set once the input has ended.
    read_end: Option<DelayedReadEnd>,
    write_grace: WriteErrorGrace,
    is_shut_down: bool,
    _gauge_guard: ConnectionGaugeGuard,
}

impl Acceptor {
    /// Creates an acceptor whose connections need room in `pool`. Canceling `abort` closes all of them.
    pub(crate) fn new(
        api: Api,
        listener: Listener,
        pool: Arc<ConnectionPool>,
        call_context: Arc<CallContext>,
        abort: CancellationToken,
    ) -> Self {
        let listener = match &call_context.options().security {
            Some(security) => listener.with_tls(security.port(api.protocol(), api.name())),
            None => listener,
        };
        Self {
            listener,
            slots: ConnectionSlots::new(vec![pool]),
            started_at: deadline_after(Duration::ZERO),
            call_context,
            abort,
            gauge: ConnectionGauge::for_api(api),
        }
    }

    pub(crate) async fn accept(&mut self) -> (Connection, SocketAddr) {
        loop {
            // Yield so that a burst of connections does not starve other tasks, and an evicted connection can close
            // before the next one is accepted.
            tokio::task::yield_now().await;
            match self.listener.accept().await {
                Ok((stream, address)) => {
                    let stream = stream.behind(self.call_context.options().client_gate.clone());
                    let Some(slot) = self.slots.allocate(Supply::now(), &self.abort) else { continue };
                    let idle_max = self.call_context.options().idle_timeout;
                    let connection = Connection {
                        stream,
                        idle_max,
                        silence: SilenceTimer::new(idle_max, self.started_at),
                        grpc: None,
                        has_received_data: false,
                        streaming: StreamingFlag::default(),
                        abort: Box::pin(slot.close_token.clone().cancelled_owned()),
                        slot,
                        read_throttle: ReadThrottle::new(Arc::clone(&self.call_context)),
                        header_deadline: HeaderDeadline::new(HEADER_TIMEOUT.min(idle_max)),
                        read_end: None,
                        write_grace: WriteErrorGrace::default(),
                        is_shut_down: false,
                        _gauge_guard: self.gauge.track(),
                    };
                    return (connection, address);
                }
                Err(error) => {
                    self.slots.rejection_log.record(&error);
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }
}

impl Connection {
    pub(crate) fn peer(&self, address: SocketAddr) -> Peer {
        let (tls_status, streaming, slot) = (self.stream.tls_status(), self.streaming.clone(), Arc::clone(&self.slot));
        Peer { address, tls_status, streaming, slot, open_calls: OpenCallCounter::default() }
    }

    /// Marks this as a gRPC connection. Each of its requests must get a clone of the result.
    pub(crate) fn start_grpc(&mut self, address: SocketAddr) -> ConnectionInfo {
        self.grpc.insert(ConnectionInfo::new(address, self.stream.tls_status(), Arc::clone(&self.slot))).clone()
    }

    /// Returns the tracker in which the HTTP server records this connection's requests.
    pub(crate) fn request_tracker(&self) -> Arc<RequestTracker> {
        self.header_deadline.tracker()
    }

    pub(crate) fn idle_timeout(&self) -> Duration {
        self.idle_max
    }

    /// Reads as many bytes as the read throttle allows.
    fn poll_read_throttled(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Some(credit) = ready!(self.read_throttle.poll_credit(cx, &self.slot))? else {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        };
        let mut limited = ReadBuf::new(buf.initialize_unfilled_to(credit.min(buf.remaining())));
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut limited))?;
        let bytes = limited.filled().len();
        buf.advance(bytes);
        self.read_throttle.spend(bytes);
        Poll::Ready(Ok(()))
    }

    /// Checks whether a blocked write should fail. A TLS connection cannot write until the client has sent something. A
    /// server that writes first does not read while it is blocked, so the idle check must also run here.
    fn poll_after_write(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match written {
            Poll::Pending if !self.has_received_data => self.poll_idle(cx).map_ok(|()| 0),
            Poll::Pending if self.abort.as_mut().poll(cx).is_ready() => {
                Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()))
            }
            Poll::Pending => self.poll_silence(cx).map(Err),
            written => written,
        }
    }

    /// Returns an error if the connection was aborted or has timed out. Called when there is nothing to read.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.abort.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if self.header_deadline.is_expired(cx) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        self.poll_silence(cx).map(Err)
    }

    fn poll_silence(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let limit = || {
            if self.streaming.is_active() || self.grpc.as_ref().is_some_and(ConnectionInfo::has_long_lived_calls) {
                self.header_deadline.is_http2().then_some(CALL_SILENCE_MAX)
            } else {
                Some(self.idle_max)
            }
        };
        self.silence.poll_expired(cx, self.header_deadline.is_http1(), limit).map(|()| io::ErrorKind::TimedOut.into())
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(read_end) = &mut self.read_end {
            return read_end.poll_read(cx);
        }
        let before = buf.filled().len();
        match self.poll_read_throttled(cx, buf) {
            Poll::Ready(result) => {
                self.header_deadline.record_read(&buf.filled()[before..]);
                self.silence.record_read();
                self.has_received_data = true;
                if result.is_ok() && (buf.filled().len() > before || buf.remaining() == 0) {
                    return Poll::Ready(result);
                }
                self.slot.has_ended.store(true, Ordering::Relaxed);
                self.read_end.insert(DelayedReadEnd::new(result)).poll_read(cx)
            }
            Poll::Pending => self.poll_idle(cx),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        let written = written.map(|result| self.write_grace.apply(result, || buf.len()));
        self.poll_after_write(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx).map(|result| self.write_grace.apply(result, || ()))
    }

    /// Drains the rest of a rejected request. Closing a socket with unread data resets it, and the client would lose
    /// the response.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_shut_down {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            self.is_shut_down = true;
        }
        while self.header_deadline.should_drain_request() {
            let mut bytes = [0; DISCARD_BUFFER_BYTES];
            let mut discarded = ReadBuf::new(&mut bytes);
            ready!(self.as_mut().poll_read(cx, &mut discarded))?;
            if discarded.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        let written = written.map(|result| self.write_grace.apply(result, || bufs.iter().map(|it| it.len()).sum()));
        self.poll_after_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
