//! The socket of a Redis connection: TCP, or a stream of the simulation.
//!
//! Unlike the other APIs, Redis needs more than a byte stream, because commands check whether their client has
//! disconnected.

use std::future::pending;
use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, Shutdown};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use leasehold_platform::net::Connection;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::unconstrained;

pub(super) enum Transport {
    Tcp(TcpStream),
    /// The buffer keeps input that was only peeked.
    Simulated(Box<Mutex<BufReader<Connection>>>),
}

impl Transport {
    pub(super) fn simulated(connection: Connection) -> Self {
        Self::Simulated(Box::new(Mutex::new(BufReader::new(connection))))
    }

    pub(super) fn local_ip(&self) -> Option<IpAddr> {
        let Self::Tcp(tcp) = self else { return None };
        tcp.local_addr().ok().map(|address| address.ip())
    }

    /// Returns the number of unread bytes up to `MAX`, 0 at EOF, or `WouldBlock`.
    pub(super) fn peek_len<const MAX: usize>(&self) -> io::Result<usize> {
        match self {
            Self::Tcp(tcp) => SockRef::from(tcp).peek(&mut [MaybeUninit::uninit(); MAX]),
            Self::Simulated(stream) => without_waiting(stream.lock().fill_buf()).map(|bytes| bytes.len().min(MAX)),
        }
    }

    pub(super) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(tcp) => tcp.try_write(bytes),
            Self::Simulated(stream) => without_waiting(stream.lock().write(bytes)),
        }
    }

    /// Waits until the connection fails. A simulated stream reports a reset only on its next write.
    pub(super) async fn wait_for_error(&self) -> io::Error {
        let Self::Tcp(tcp) = self else { return pending().await };
        match tcp.ready(Interest::ERROR).await.and_then(|_| tcp.take_error()) {
            Ok(Some(error)) | Err(error) => error,
            Ok(None) => io::ErrorKind::ConnectionReset.into(),
        }
    }

    pub(super) fn poll_read(&self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let tcp = match self {
            Self::Tcp(tcp) => tcp,
            Self::Simulated(stream) => return Pin::new(&mut *stream.lock()).poll_read(context, buffer),
        };
        loop {
            ready!(tcp.poll_read_ready(context))?;
            let (capacity, mut has_read) = (buffer.remaining(), false);
            let read = tcp.try_io(Interest::READABLE, || {
                let bytes = tcp.try_read_buf(buffer)?;
                has_read = true;
                // A short read means that the socket is drained. Clearing the readiness now saves a read that would
                // block.
                if (1..capacity).contains(&bytes) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            match read {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Poll::Ready(Err(error)),
                _ if has_read => return Poll::Ready(Ok(())),
                _ => {}
            }
        }
    }

    pub(super) fn poll_write(&self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self {
            Self::Tcp(tcp) => loop {
                ready!(tcp.poll_write_ready(context))?;
                match tcp.try_write(bytes) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    written => return Poll::Ready(written),
                }
            },
            Self::Simulated(stream) => Pin::new(&mut *stream.lock()).poll_write(context, bytes),
        }
    }

    pub(super) fn poll_shutdown(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(tcp) => Poll::Ready(match SockRef::from(tcp).shutdown(Shutdown::Write) {
                Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(()),
                ended => ended,
            }),
            Self::Simulated(stream) => Pin::new(&mut *stream.lock()).poll_shutdown(context),
        }
    }
}

fn without_waiting<T>(operation: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    unconstrained(operation).now_or_never().unwrap_or_else(|| Err(io::ErrorKind::WouldBlock.into()))
}
