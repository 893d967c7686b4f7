//! The faults of the links between nodes.
//!
//! A node passes each connection that it opens to a peer through a proxy in its own process. Every connection between
//! two nodes was opened by one of them, so a fault that both know cannot be bypassed, whether a node has its peer's
//! address from its settings, from the membership or from a message.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use leasehold_platform::net::{ByteStream, Dial, Dialer};
use tokio::io::{duplex, split};
use tokio::time::sleep;

use super::follower::{FaultFollower, READ_INTERVAL};
use super::node_faults::{LinkFaults, port_of};
use super::relay::{CHUNK_BYTES, Chunk, relay};

/// The share of its transmissions that a flaky link loses.
const LOSS_RATE: f64 = 0.1;
/// TCP sends a lost packet again after this time, and doubles it after each further loss.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
/// After this many losses in a row, the connection is reset. TCP tries for longer, but a test needs to see resets.
const LOSSES_MAX: u32 = 3;

pub(super) fn with_faults(dialer: Dialer, faults: FaultFollower) -> Dialer {
    let hosts = dialer.hosts().clone();
    Dialer::new(Arc::new(FaultyDial { inner: dialer, faults })).with_hosts(hosts)
}

struct FaultyDial {
    inner: Dialer,
    faults: FaultFollower,
}

impl Dial for FaultyDial {
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        PeerLink { faults: self.faults.clone(), port: port_of(&address) }.connect(self.inner.clone(), address).boxed()
    }

    fn reach(&self, address: String) -> BoxFuture<'static, io::Result<()>> {
        let (link, inner) = (PeerLink { faults: self.faults.clone(), port: port_of(&address) }, self.inner.clone());
        async move {
            link.wait_while_cut().await;
            inner.reach(&address).await
        }
        .boxed()
    }

    fn look_up(&self, address: String) -> BoxFuture<'static, io::Result<()>> {
        let inner = self.inner.clone();
        async move { inner.look_up(&address).await }.boxed()
    }

    fn encryption(&self) -> &'static str {
        self.inner.encryption()
    }

    fn secrets(&self) -> &[String] {
        self.inner.secrets()
    }

    fn present_secrets(&self) -> Vec<String> {
        self.inner.present_secrets()
    }

    fn certificate_expires_in(&self) -> Option<Duration> {
        self.inner.certificate_expires_in()
    }
}

/// The link to the peer that listens on `port`.
struct PeerLink {
    faults: FaultFollower,
    port: Option<u16>,
}

impl PeerLink {
    /// Across a cut, a connection is neither accepted nor refused, so a partition does not look like an exit.
    async fn wait_while_cut(&self) {
        while self.faults().is_cut {
            sleep(READ_INTERVAL).await;
        }
    }

    async fn connect(self, dialer: Dialer, address: String) -> io::Result<Box<dyn ByteStream>> {
        self.wait_while_cut().await;
        let (from_peer, to_peer) = split(dialer.dial(&address).await?);
        let (node_end, proxy_end) = duplex(CHUNK_BYTES);
        tokio::spawn(async move {
            let (from_node, to_node) = split(proxy_end);
            let hold = |chunk| self.hold(chunk);
            // An error closes both sides.
            tokio::try_join!(relay(from_node, to_peer, hold), relay(from_peer, to_node, hold))
        });
        Ok(Box::new(node_end))
    }

    /// A cut link delays its traffic until the cut ends, as TCP does by retransmitting.
    async fn hold(&self, chunk: Chunk) -> io::Result<Chunk> {
        let is_lost = || self.faults().is_flaky && rand::random_bool(LOSS_RATE);
        let losses = (1..=LOSSES_MAX).take_while(|_| is_lost()).last().unwrap_or(0);
        loop {
            let link = self.faults();
            let stall = if link.is_flaky { RETRANSMISSION_TIMEOUT * ((1 << losses) - 1) } else { Duration::ZERO };
            match chunk.remaining(if link.is_cut { Duration::MAX } else { link.delay.saturating_add(stall) }) {
                Duration::ZERO if link.is_flaky && losses == LOSSES_MAX => {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
                Duration::ZERO => return Ok(chunk),
                remaining => sleep(remaining.min(READ_INTERVAL)).await,
            }
        }
    }

    fn faults(&self) -> LinkFaults {
        self.faults.read(|faults| faults.links.get(&self.port?).copied()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use leasehold_platform::net::is_connection_refused;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::faults::node_faults::{path, publish};
    use crate::{Fault, Faults, NodeAddresses};

    /// Gives this fault to a cluster whose node 2 is at `address`.
    fn set_fault(dir: &Path, address: &str, fault: Fault) {
        let nodes = [NodeAddresses::default(), NodeAddresses { peer: address.to_owned(), ..Default::default() }];
        publish(dir, &nodes, &Faults::from_iter([fault])).unwrap();
    }

    fn dialer_of_first_node(dir: &Path) -> Dialer {
        FaultFollower::start(&path(dir, 1)).unwrap().peer_dialer(Dialer::tcp())
    }

    #[tokio::test]
    async fn exited_peer_refuses_connections_unless_its_link_is_cut() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (address, dir) = (closed.local_addr().unwrap().to_string(), tempfile::tempdir().unwrap());
        set_fault(dir.path(), &address, Fault::Cut { from: 1, to: 2, is_one_way: true });
        let dialer = dialer_of_first_node(dir.path());
        let mut dialing = Box::pin(dialer.dial(&address));
        assert!(timeout(5 * READ_INTERVAL, &mut dialing).await.is_err(), "a cut link must not respond");
        set_fault(dir.path(), &address, Fault::Cut { from: 2, to: 1, is_one_way: true });
        assert!(is_connection_refused(&dialing.await.err().unwrap()));
    }

    #[tokio::test(start_paused = true)]
    #[expect(clippy::disallowed_methods, reason = "the clock is virtual")]
    async fn flaky_link_stalls_and_resets_but_never_drops_bytes() {
        let (listener, dir) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::tempdir().unwrap());
        let address = listener.local_addr().unwrap().to_string();
        set_fault(dir.path(), &address, Fault::Flaky(2));
        let (dialer, mut stalls) = (dialer_of_first_node(dir.path()), 0);
        for _ in 0..5 {
            let mut sender = dialer.dial(&address).await.unwrap();
            let (mut receiver, _) = listener.accept().await.unwrap();
            let mut is_reset = false;
            for byte in (0..=u8::MAX).cycle().take(100_000) {
                let sent_at = Instant::now();
                sender.write_u8(byte).await.unwrap();
                let Ok(received) = receiver.read_u8().await else {
                    is_reset = true;
                    break;
                };
                assert_eq!(received, byte);
                stalls += u32::from(sent_at.elapsed() >= RETRANSMISSION_TIMEOUT);
            }
            assert!(is_reset);
        }
        assert!(stalls > 0);
    }
}
