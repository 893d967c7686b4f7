//! `serve --test-links FILE`: the network faults of `deploy/local/cluster.sh`.
//!
//! The node passes each connection that it opens to a peer through a proxy in its own process. Every connection between
//! two nodes was opened by one of them, so a fault that is in both files cannot be bypassed, whether a node has its
//! peer's address from its settings, from the membership or from a message. Nothing stands in front of the peer port,
//! so a killed node refuses connections as it does in production.
//!
//! The file has a line for each faulty link: the peer's port, and then `cut` or a delay in milliseconds, which applies
//! in each direction.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use leasehold_platform::net::{ByteStream, Dial, Dialer};
use tokio::io::{duplex, split};
use tokio::time::sleep;

use super::relay::{CHUNK_BYTES, Chunk, relay};

/// How often traffic that is held back checks whether its fault has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A cut link delays its traffic until the cut ends, as TCP does by retransmitting.
const CUT: Duration = Duration::MAX;

/// Returns a dialer whose connections suffer the faults in `file`. Fails if the file cannot be read or is malformed.
pub fn with_test_links(dialer: Dialer, file: &Path) -> io::Result<Dialer> {
    read_delays(file)?;
    let hosts = dialer.hosts().clone();
    Ok(Dialer::new(Arc::new(FaultyDial { inner: dialer, file: file.to_owned() })).with_hosts(hosts))
}

/// Returns the port and the delay of each faulty link.
fn read_delays(file: &Path) -> io::Result<Vec<(u16, Duration)>> {
    let parse = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [port, "cut"] => Some((port.parse().ok()?, CUT)),
        [port, delay_ms] => Some((port.parse().ok()?, Duration::from_millis(delay_ms.parse().ok()?))),
        _ => None,
    };
    let malformed = |line| io::Error::other(format!("{line:?} is neither \"PORT cut\" nor \"PORT MILLISECONDS\""));
    fs::read_to_string(file)?.lines().map(|line| parse(line).ok_or_else(|| malformed(line))).collect()
}

struct FaultyDial {
    inner: Dialer,
    file: PathBuf,
}

impl Dial for FaultyDial {
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        PeerLink { file: self.file.clone(), port }.connect(self.inner.clone(), address).boxed()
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
}

/// The link to the peer that listens on `port`.
struct PeerLink {
    file: PathBuf,
    port: Option<u16>,
}

impl PeerLink {
    async fn connect(self, dialer: Dialer, address: String) -> io::Result<Box<dyn ByteStream>> {
        // Across a cut, a connection is neither accepted nor refused, so a partition does not look like an exit.
        while self.delay() == CUT {
            sleep(POLL_INTERVAL).await;
        }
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

    async fn hold(&self, chunk: Chunk) -> Chunk {
        loop {
            match chunk.remaining(self.delay()) {
                Duration::ZERO => return chunk,
                remaining => sleep(remaining.min(POLL_INTERVAL)).await,
            }
        }
    }

    /// Reads the file each time, so that a fault is in effect as soon as the script has written it. The script replaces
    /// the file atomically. If it has been deleted, there are no faults.
    fn delay(&self) -> Duration {
        let delays = read_delays(&self.file).unwrap_or_default().into_iter();
        delays.filter(|(port, _)| Some(*port) == self.port).map(|(_, delay)| delay).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_platform::net::is_connection_refused;
    use tokio::net::TcpSocket;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn exited_peer_refuses_connections_unless_its_link_is_cut() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (address, file) = (closed.local_addr().unwrap(), tempfile::NamedTempFile::new().unwrap());
        fs::write(&file, format!("1 200\n{} cut\n", address.port())).unwrap();
        let (dialer, address) = (with_test_links(Dialer::tcp(), file.path()).unwrap(), address.to_string());
        let mut dialing = Box::pin(dialer.dial(&address));
        assert!(timeout(5 * POLL_INTERVAL, &mut dialing).await.is_err(), "a cut link must not respond");
        fs::write(&file, "1 200\n").unwrap();
        assert!(is_connection_refused(&dialing.await.err().unwrap()));
    }

    #[test]
    fn malformed_line_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "7411 slow\n").unwrap();
        let error = with_test_links(Dialer::tcp(), file.path()).unwrap_err().to_string();
        assert!(error.starts_with("\"7411 slow\" is neither"), "{error}");
    }
}
