//! A three-node cluster with a proxy in front of each peer port.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_consensus::Tuning;
use leasehold_frontend::FrontendOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::server::{Server, ServerConfig, eventually, wait_until_ready};

/// The fault that a proxy injects into inbound peer connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkState {
    Healthy,
    /// Requests are delayed, so a follower applies its forwarded commands only after it has received their outcomes.
    Slow,
    /// Forwarded commands are delivered, but their outcomes are dropped. Their connection closes when the link becomes
    /// healthy again.
    DropsOutcomes,
    /// Requests are held back until the state changes, so a follower lags, but can still forward commands.
    Stalled,
}

const SLOW_LINK_DELAY: Duration = Duration::from_millis(20);

pub(crate) struct Member {
    pub(crate) server: Server,
    pub(crate) link: watch::Sender<LinkState>,
}

pub(crate) struct ThreeNodeCluster {
    pub(crate) leader: Member,
    pub(crate) follower: Member,
    #[allow(dead_code, reason = "used by the Redis suite")]
    pub(crate) second_follower: Member,
}

impl ThreeNodeCluster {
    pub(crate) async fn start(options: FrontendOptions) -> Self {
        let (mut peers, mut ports) = (BTreeMap::new(), Vec::new());
        for id in 1..=3 {
            let bind = || TcpListener::bind("127.0.0.1:0");
            let (front, back) = (bind().await.unwrap(), bind().await.unwrap());
            let link = watch::Sender::new(LinkState::Healthy);
            peers.insert(id, front.local_addr().unwrap().to_string());
            tokio::spawn(run_proxy(front, back.local_addr().unwrap(), link.subscribe()));
            ports.push((id, back, link));
        }
        let mut members = Vec::new();
        for (id, listener, link) in ports {
            // Use long timeouts, so that a busy machine does not trigger an election.
            let (election_min, election_max) = (Duration::from_secs(1), Duration::from_secs(2));
            let tuning = Tuning { election_min, election_max, ..Tuning::default() };
            let setup = ServerConfig { options: options.clone(), tuning, ..ServerConfig::default() };
            members.push(Member { server: setup.launch_member(id, listener, peers.clone()).await, link });
        }
        for Member { server, .. } in &members {
            wait_until_ready(server).await;
            // Every frontend performs one read barrier at startup, which must not be attributed to a test's calls.
            eventually("the startup read barrier", || server.node.read_index_count() > 0).await;
        }
        members.sort_by_key(|member| *member.server.node.watch_leader().borrow() != Some(member.server.node.id()));
        let Ok([leader, follower, other]) = <[Member; 3]>::try_from(members) else { unreachable!() };
        Self { leader, follower, second_follower: other }
    }

    /// Asserts that `calls` need no read barrier on the follower. Its link is slowed down, so that it acknowledges each
    /// write to the client before it applies the write.
    pub(crate) async fn assert_no_read_barriers(&self, what: &str, calls: impl Future<Output = ()>) {
        self.follower.link.send_replace(LinkState::Slow);
        let before = self.follower.server.node.read_index_count();
        calls.await;
        assert_eq!(self.follower.server.node.read_index_count() - before, 0, "read barriers for {what}");
    }
}

async fn run_proxy(listener: TcpListener, target: SocketAddr, mut link: watch::Receiver<LinkState>) {
    while let Ok((from, _)) = listener.accept().await {
        link.mark_unchanged();
        // The node may have stopped. A panic would block the thread of the other nodes while it prints its backtrace.
        let Ok(to) = TcpStream::connect(target).await else { continue };
        tokio::spawn(relay(from, to, link.clone()));
    }
}

async fn relay(mut from: TcpStream, mut to: TcpStream, mut link: watch::Receiver<LinkState>) -> std::io::Result<()> {
    from.set_nodelay(true).and(to.set_nodelay(true))?;
    let (mut request, mut response) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    // Forwarded commands use their own connection. Recognize it by the namespace `default`, which appears in an
    // acquire.
    let mut is_forwarding_connection = false;
    loop {
        tokio::select! {
            read = from.read(&mut request), if *link.borrow() != LinkState::Stalled => {
                let bytes @ [_, ..] = &request[..read?] else { return Ok(()) };
                is_forwarding_connection |= bytes.windows(7).any(|word| word == b"default");
                if *link.borrow() == LinkState::Slow {
                    tokio::time::sleep(SLOW_LINK_DELAY).await;
                }
                to.write_all(bytes).await?;
            }
            read = to.read(&mut response), if !(is_forwarding_connection && *link.borrow() == LinkState::DropsOutcomes) => {
                let bytes @ [_, ..] = &response[..read?] else { return Ok(()) };
                from.write_all(bytes).await?;
            }
            Ok(()) = link.changed() => {
                if is_forwarding_connection && *link.borrow() == LinkState::Healthy {
                    return Ok(());
                }
            }
        }
    }
}
