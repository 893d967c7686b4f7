//! Faults that stall some TCP connections of a node while others on the same link keep working.
//!
//! A stall is applied where the data is read. The sender's writes succeed, as they do with a real socket buffer, and
//! the data arrives when the fault ends, as after a retransmission.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use leasehold_platform::net::ByteStream;
use rand::RngExt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::TcpStream;

use super::bandwidth::WritePacer;
use super::faults::SimFault;
use super::{access, hold_client, operator};
use crate::random::SeededRng;

/// Range of the largest write that passes an MTU black hole.
const MTU_BYTES: Range<usize> = 600..1_400;
/// Like link faults, stalls skip these hosts, whose checks assume that an abandoned request does not arrive much later.
const EXEMPT_HOSTS: [&str; 3] = [access::HOST_NAME, operator::HOST_NAME, hold_client::HOST_NAME];

thread_local! {
    /// The active faults and their nodes. Thread-local because all hosts of a simulation run on one thread.
    static FAULTS: RefCell<Vec<(IpAddr, StreamFault)>> = const { RefCell::new(Vec::new()) };
    /// The readers of stalled streams, by local and peer address.
    static STALLED_READERS: RefCell<BTreeMap<(SocketAddr, SocketAddr), Waker>> =
        const { RefCell::new(BTreeMap::new()) };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamFault {
    ClosedPorts,
    /// The directions are those of the data, whichever host opened the connection.
    MtuBlackHole {
        bytes_max: usize,
        inbound: bool,
        outbound: bool,
    },
}

impl StreamFault {
    /// Draws the parameters of `fault`. Returns `None` if it is another kind of fault.
    pub(super) fn draw(fault: SimFault, random: &mut SeededRng) -> Option<Self> {
        match fault {
            SimFault::ClosedPorts => Some(Self::ClosedPorts),
            SimFault::MtuBlackHole => {
                let (inbound, outbound) = [(true, true), (true, false), (false, true)][random.random_range(0..3)];
                Some(Self::MtuBlackHole { bytes_max: random.random_range(MTU_BYTES), inbound, outbound })
            }
            _ => None,
        }
    }
}

/// Replaces the active faults.
pub(super) fn set_faults(faults: Vec<(IpAddr, StreamFault)>) {
    FAULTS.set(faults);
    STALLED_READERS.take().into_values().for_each(Waker::wake);
}

pub(super) fn has_closed_ports(node: IpAddr) -> bool {
    FAULTS.with_borrow(|faults| faults.contains(&(node, StreamFault::ClosedPorts)))
}

/// One end of a connection that is subject to [`StreamFault`]s.
pub(super) struct SimStream {
    inner: TcpStream,
    local: SocketAddr,
    peer: SocketAddr,
    /// The host that accepted the connection.
    server: IpAddr,
    pacer: WritePacer,
}

impl SimStream {
    pub(super) fn wrap(inner: TcpStream, server: IpAddr) -> io::Result<Box<dyn ByteStream>> {
        let (local, peer) = (inner.local_addr()?, inner.peer_addr()?);
        let mut hosts = [local.ip(), peer.ip()].into_iter().filter_map(turmoil::reverse_lookup);
        if hosts.any(|host| EXEMPT_HOSTS.contains(&&*host)) {
            return Ok(Box::new(inner));
        }
        Ok(Box::new(Self { inner, local, peer, server, pacer: WritePacer::default() }))
    }

    /// Returns the size of the largest write that reaches this end, if there is a limit.
    fn received_bytes_max(&self) -> Option<usize> {
        let limit = |&(node, fault): &(IpAddr, StreamFault)| match fault {
            StreamFault::MtuBlackHole { bytes_max, inbound, outbound } => {
                ((inbound && node == self.local.ip()) || (outbound && node == self.peer.ip())).then_some(bytes_max)
            }
            StreamFault::ClosedPorts => None,
        };
        FAULTS.with_borrow(|faults| faults.iter().filter_map(limit).min())
    }

    fn poll_is_stalled(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if has_closed_ports(self.server) {
            return Poll::Ready(Ok(true));
        }
        let Some(bytes_max) = self.received_bytes_max() else { return Poll::Ready(Ok(false)) };
        // turmoil sends each write as one segment, and peeks at one segment only.
        self.inner.poll_peek(cx, &mut ReadBuf::new(&mut [0; MTU_BYTES.end])).map_ok(|bytes| bytes > bytes_max)
    }
}

impl AsyncRead for SimStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if ready!(self.poll_is_stalled(cx))? {
            STALLED_READERS.with_borrow_mut(|readers| readers.insert((self.local, self.peer), cx.waker().clone()));
            return Poll::Pending;
        }
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let to = self.peer.ip();
        let buf = &buf[..ready!(self.pacer.poll_reserve(cx, to, buf.len()))];
        match Pin::new(&mut self.inner).poll_write(cx, buf) {
            // A reset does not pass a closed port either.
            Poll::Ready(Err(_)) if has_closed_ports(self.server) => Poll::Ready(Ok(buf.len())),
            written => written,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
