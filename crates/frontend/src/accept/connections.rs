//! Accepts connections of clients within a bound, and closes those from which nothing comes for too long.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected as ConnectInfo;
use axum::serve::IncomingStream;
use futures_util::stream::{Stream, unfold};
use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::runtime;
use leasehold_platform::descriptors::few_are_left;
use leasehold_platform::net::{self, Encrypted, Listener, Security};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use super::call_limits::ConnectionInfo;
use super::endless::EndlessAnswer;
use super::rejections::{FEW_DESCRIPTORS, Rejections};
use crate::metrics::{Door, OpenConnection, OpenConnections};

/// Pause after a failed accept, for example for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Rejected connections that are shut down in good order at the same time. Further ones break.
const CLOSING_MAX: usize = 64;
/// How long such a shutdown may take.
const CLOSING_TIME: Duration = Duration::from_secs(1);

/// Accepts the connections of one port.
pub(crate) struct Connections {
    listener: Listener,
    permits: Arc<Semaphore>,
    max: usize,
    idle_max: Duration,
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
}

impl ConnectInfo<IncomingStream<'_, Connections>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Connections>) -> Self {
        let (address, connection) = (*stream.remote_addr(), stream.io());
        Self { address, encrypted: connection.stream.encrypted(), endless: connection.endless.clone() }
    }
}

/// One accepted connection. It breaks with `cut`, and when nothing was read for `idle_max` to twice `idle_max`, unless
/// it carries an answer without an end.
pub(crate) struct Connection {
    stream: net::Connection,
    idle_max: Duration,
    idle: Option<Pin<Box<Sleep>>>,
    read_since: bool,
    /// The client has said something.
    has_read: bool,
    endless: EndlessAnswer,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    _permit: OwnedSemaphorePermit,
    _open: OpenConnection,
}

impl Connections {
    /// Accepts at most `max` at the same time. `cut` breaks them all.
    pub(crate) fn new(
        door: Door,
        listener: Listener,
        security: Option<&Security>,
        (max, idle_max): (usize, Duration),
        cut: CancellationToken,
    ) -> Self {
        let listener = match security {
            Some(security) => listener.secured(security.port(door.protocol(), door.name())),
            None => listener,
        };
        Self {
            listener,
            permits: Arc::new(Semaphore::new(max)),
            max,
            idle_max,
            cut,
            rejections: Rejections::default(),
            closing: Arc::new(Semaphore::new(CLOSING_MAX)),
            open: OpenConnections::of(door),
        }
    }

    async fn next(&mut self) -> (Connection, SocketAddr) {
        loop {
            match self.listener.accept().await {
                Ok((stream, address)) => {
                    if few_are_left() {
                        self.rejections.add(&FEW_DESCRIPTORS);
                        continue;
                    }
                    let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
                        self.rejections.add(&format_args!("{} are open, the maximum for this port", self.max));
                        runtime::spawn(close(stream, Arc::clone(&self.closing)));
                        continue;
                    };
                    let connection = Connection {
                        stream,
                        idle_max: self.idle_max,
                        idle: None,
                        read_since: false,
                        has_read: false,
                        endless: EndlessAnswer::default(),
                        cut: Box::pin(self.cut.clone().cancelled_owned()),
                        _permit: permit,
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

impl axum::serve::Listener for Connections {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        self.next().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl Connection {
    /// Looks after a write that waits. Before the client has said something, a port with TLS cannot write, and a server
    /// that writes first does not read meanwhile.
    fn after_write(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if written.is_pending() && !self.has_read { self.poll_idle(cx).map_ok(|()| 0) } else { written }
    }

    /// Breaks the connection if it is time for that. Called when there is nothing to read.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.cut.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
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
        match Pin::new(&mut self.stream).poll_read(cx, buf) {
            Poll::Ready(result) => {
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

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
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
        ConnectionInfo::new(self.stream.connect_info().remote_addr(), self.stream.encrypted())
    }
}
