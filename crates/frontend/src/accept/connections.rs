//! Accepts connections of clients within a bound, and closes those from which nothing comes for too long.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::stream::{Stream, unfold};
use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::runtime;
use leasehold_platform::descriptors::few_are_left;
use leasehold_platform::net::{self, Encrypted, Listener};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::sync::Semaphore;
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use super::call_limits::ConnectionInfo;
use super::endless::EndlessAnswer;
use super::gate::OpenCalls;
use super::header_deadline::{HEADERS_MAX, HeaderDeadline, Requests};
use super::meter::Meter;
use super::rejections::{FEW_DESCRIPTORS, Rejections};
use super::slots::{Slot, Slots};
use crate::calls::Calls;
use crate::metrics::{Door, OpenConnection, OpenConnections};

/// Pause after a failed accept, for example for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Rejected connections that are shut down in good order at the same time. Further ones break.
const CLOSING_MAX: usize = 64;
/// How long such a shutdown may take.
const CLOSING_TIME: Duration = Duration::from_secs(1);
/// The rest of a rejected request is discarded in pieces of this size.
const DISCARD_BYTES: usize = 8 * 1024;

/// Accepts the connections of one port.
pub(crate) struct Connections {
    listener: Listener,
    slots: Arc<Slots>,
    calls: Arc<Calls>,
    cut: CancellationToken,
    rejections: Rejections,
    closing: Arc<Semaphore>,
    open: OpenConnections,
}

/// Closes a rejected connection. What its client has sent is read first, so that the client sees an end and no reset.
async fn close(mut stream: net::Connection, closing: Arc<Semaphore>) {
    let Ok(_permit) = closing.try_acquire() else { return };
    let ending = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    // The connection is closed, whether this worked or not.
    let _ended = tokio::time::timeout(CLOSING_TIME, ending).await;
}

/// The client at the other end of a connection, for the handlers of HTTP.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// Whether the connection is encrypted.
    pub(crate) encrypted: Encrypted,
    pub(crate) endless: EndlessAnswer,
    pub(super) slot: Arc<Slot>,
    pub(super) open: OpenCalls,
}

/// One accepted connection. It breaks with `cut`, when it is evicted, when headers take too long, and when nothing was
/// read for `idle_max` to twice `idle_max`, unless it carries an answer without an end.
pub(crate) struct Connection {
    stream: net::Connection,
    idle_max: Duration,
    idle: Option<Pin<Box<Sleep>>>,
    read_since: bool,
    /// The client has said something.
    has_read: bool,
    endless: EndlessAnswer,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    slot: Arc<Slot>,
    meter: Meter,
    headers: HeaderDeadline,
    is_shut_down: bool,
    _open: OpenConnection,
}

impl Connections {
    /// Accepts at most `connections_max` at the same time. `cut` breaks them all.
    pub(crate) fn new(door: Door, listener: Listener, calls: Arc<Calls>, cut: CancellationToken) -> Self {
        let listener = match &calls.options().security {
            Some(security) => listener.secured(security.port(door.protocol(), door.name())),
            None => listener,
        };
        Self {
            listener,
            slots: Slots::new(calls.options().connections_max),
            calls,
            cut,
            rejections: Rejections::default(),
            closing: Arc::new(Semaphore::new(CLOSING_MAX)),
            open: OpenConnections::of(door),
        }
    }

    pub(crate) async fn next(&mut self) -> (Connection, SocketAddr) {
        loop {
            // A burst of connections must not hold up other tasks, and an evicted one should close before the next.
            tokio::task::yield_now().await;
            match self.listener.accept().await {
                Ok((stream, address)) => {
                    let (max, idle_max) = (self.calls.options().connections_max, self.calls.options().idle_max);
                    let is_short = few_are_left();
                    let Some(slot) = self.slots.open(is_short, &self.cut) else {
                        if is_short {
                            self.rejections.add(&FEW_DESCRIPTORS);
                            continue;
                        }
                        self.rejections.add(&format_args!("this port has reached its limit of {max} connections"));
                        runtime::spawn(close(stream, Arc::clone(&self.closing)));
                        continue;
                    };
                    let connection = Connection {
                        stream,
                        idle_max,
                        idle: None,
                        read_since: false,
                        has_read: false,
                        endless: EndlessAnswer::default(),
                        cut: Box::pin(slot.close.clone().cancelled_owned()),
                        slot,
                        meter: Meter::new(Arc::clone(&self.calls)),
                        headers: HeaderDeadline::new(HEADERS_MAX.min(idle_max)),
                        is_shut_down: false,
                        _open: self.open.add(),
                    };
                    return (connection, address);
                }
                Err(error) => {
                    self.rejections.add(&error);
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// The connections as tonic takes them.
    pub(crate) fn into_stream(self) -> impl Stream<Item = io::Result<Connection>> {
        unfold(self, |mut connections| async move {
            let (connection, _) = connections.next().await;
            Some((Ok(connection), connections))
        })
    }
}

impl Connection {
    /// The client, for the handlers of HTTP.
    pub(crate) fn peer(&self, address: SocketAddr) -> Peer {
        let (encrypted, endless, slot) = (self.stream.encrypted(), self.endless.clone(), Arc::clone(&self.slot));
        Peer { address, encrypted, endless, slot, open: OpenCalls::default() }
    }

    /// Where the HTTP server reports the requests of this connection.
    pub(crate) fn requests(&self) -> Arc<Requests> {
        self.headers.requests()
    }

    /// Reads as much as the meter allows.
    fn poll_metered(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Some(credit) = ready!(self.meter.poll_credit(cx, &self.slot))? else {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        };
        let mut part = ReadBuf::new(buf.initialize_unfilled_to(credit.min(buf.remaining())));
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
        let bytes = part.filled().len();
        buf.advance(bytes);
        self.meter.spend(bytes);
        Poll::Ready(Ok(()))
    }

    /// Looks after a write that waits. Before the client has said something, a port with TLS cannot write, and a server
    /// that writes first does not read meanwhile.
    fn after_write(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match written {
            Poll::Pending if !self.has_read => self.poll_idle(cx).map_ok(|()| 0),
            Poll::Pending => self.cut.as_mut().poll(cx).map(|()| Err(io::ErrorKind::ConnectionAborted.into())),
            written => written,
        }
    }

    /// Breaks the connection if it is time for that. Called when there is nothing to read.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.cut.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if self.headers.has_passed(cx) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let idle_max = self.idle_max;
        loop {
            let idle = self.idle.get_or_insert_with(|| Box::pin(tokio::time::sleep(idle_max)));
            if idle.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if !std::mem::take(&mut self.read_since) && !self.endless.is_under_way() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            idle.as_mut().reset(deadline_after(idle_max));
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        match self.poll_metered(cx, buf) {
            Poll::Ready(result) => {
                self.headers.note_read(&buf.filled()[before..]);
                (self.read_since, self.has_read) = (true, true);
                Poll::Ready(result)
            }
            Poll::Pending => self.poll_idle(cx),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.after_write(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Closing a socket with unread bytes resets it, and the client would lose the response. So the rest of a rejected
    /// request is read first.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_shut_down {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            self.is_shut_down = true;
        }
        while self.headers.awaits_rest() {
            let mut bytes = [0; DISCARD_BYTES];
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
        self.after_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

impl Connected for Connection {
    type ConnectInfo = ConnectionInfo;

    /// tonic calls this once for each connection, and gives a copy to each request.
    fn connect_info(&self) -> ConnectionInfo {
        ConnectionInfo::new(self.stream.connect_info().remote_addr(), self.stream.encrypted(), Arc::clone(&self.slot))
    }
}
