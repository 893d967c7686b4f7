//! Tracks which nodes accept Redis clients. The other nodes are polled only on demand or while there are subscribers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_consensus::clock::{deadline_after, time_until};
use leasehold_consensus::{Node, RedisAddresses, RedisNodeState};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::assignment::{NodeAddresses, SentinelClient};

/// The interval between polls while there are subscribers.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a request waits for a new poll. Some clients time out after 100 ms.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
/// Delay before a node replies that it is itself the master, so that other nodes queried concurrently reply first.
/// go-redis keeps using the first Sentinel that replies. If that Sentinel were also the master and froze, the client
/// would miss the failover.
const SELF_AS_MASTER_DELAY: Duration = Duration::from_millis(30);
/// How long a request waits if there is no usable poll result. It covers a whole poll, so that all nodes return the
/// same master.
const FULL_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// A poll result up to this age is reused, because clients that lose their node all query at the same time.
const FRESH_POLL_AGE_MAX: Duration = Duration::from_millis(100);
/// A poll result older than this is discarded.
const USABLE_POLL_AGE_MAX: Duration = Duration::from_secs(2);
/// A node is considered unavailable after this many consecutive failed polls. A busy node may fail one, which should
/// not move its clients.
const FAILED_POLLS_MAX: u32 = 2;

/// This node's view of which nodes accept Redis clients.
pub(in crate::redis) struct SentinelMonitor {
    node: Node,
    own_addresses: RedisAddresses,
    tracked_nodes: Mutex<BTreeMap<u64, TrackedNode>>,
    node_count: AtomicUsize,
    /// The completion time of the last poll.
    last_poll_at: watch::Sender<Option<Instant>>,
    topology: watch::Sender<Topology>,
    poll_requested: Notify,
}

#[derive(Debug)]
struct TrackedNode {
    addresses: RedisAddresses,
    /// Number of consecutive polls in which the node was unresponsive or leaderless.
    failed_polls: u32,
}

/// The cluster state that is published to subscribers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Topology {
    pub(super) available_nodes: NodeAddresses,
    /// Whether this node has a leader. If not, it may be the one that is partitioned.
    pub(super) has_leader: bool,
    pub(super) quorum: usize,
}

impl SentinelMonitor {
    pub(in crate::redis) fn new(node: Node, own_addresses: RedisAddresses) -> Self {
        let (last_poll_at, topology) = (watch::Sender::new(None), watch::Sender::default());
        let (tracked_nodes, node_count, poll_requested) = Default::default();
        Self { node, own_addresses, tracked_nodes, node_count, last_poll_at, topology, poll_requested }
    }

    /// Advertises this node to Redis clients and polls the other nodes on demand. Runs until the future is dropped.
    pub(in crate::redis) async fn run(&self) {
        self.node.set_redis_addresses(Some(self.own_addresses.clone()));
        loop {
            if self.topology.receiver_count() == 0 {
                self.poll_requested.notified().await;
            } else {
                // Poll on request or when the interval elapses.
                let _elapsed = timeout(POLL_INTERVAL, self.poll_requested.notified()).await;
            }
            let nodes = self.node.redis_nodes().await;
            self.node_count.store(nodes.len(), Ordering::Relaxed);
            let has_leader = self.node.watch_leader().borrow().is_some();
            let available_nodes = {
                let mut tracked = self.tracked_nodes.lock();
                if !self.has_polled_within(USABLE_POLL_AGE_MAX) {
                    tracked.clear();
                }
                record_poll(&mut tracked, nodes);
                available_addresses(&tracked)
            };
            let topology = Topology { available_nodes, has_leader, quorum: self.quorum() };
            self.topology.send_if_modified(|before| {
                let is_new = *before != topology;
                *before = topology;
                is_new
            });
            self.last_poll_at.send_replace(Some(deadline_after(Duration::ZERO)));
        }
    }

    fn has_polled_within(&self, max_age: Duration) -> bool {
        self.last_poll_at.borrow().is_some_and(|at| !time_until(at + max_age).is_zero())
    }

    /// Returns the nodes that currently accept clients. The result is never empty.
    pub(super) async fn available_nodes(&self) -> NodeAddresses {
        if !self.has_polled_within(FRESH_POLL_AGE_MAX) {
            let mut last_poll_at = self.last_poll_at.subscribe();
            self.poll_requested.notify_one();
            // An unresponsive node slows down the poll. On timeout, use the previous result.
            let max = if self.has_polled_within(USABLE_POLL_AGE_MAX) { POLL_TIMEOUT } else { FULL_POLL_TIMEOUT };
            let _elapsed = timeout(max, last_poll_at.changed()).await;
        }
        let tracked = if self.has_polled_within(USABLE_POLL_AGE_MAX) {
            available_addresses(&self.tracked_nodes.lock())
        } else {
            NodeAddresses::new()
        };
        // Fall back to this node, which is evidently running.
        if tracked.is_empty() { BTreeMap::from([(self.node.id(), self.own_addresses.clone())]) } else { tracked }
    }

    /// Returns the address of the node assigned to this client.
    pub(super) async fn master_for(&self, client: &SentinelClient) -> String {
        let available = self.available_nodes().await;
        let own_address = client.reachable_address(&self.own_addresses.data);
        let master = client.choose_master(&available).unwrap_or_else(|| own_address.clone());
        if available.len() > 1 && master == own_address {
            tokio::time::sleep(SELF_AS_MASTER_DELAY).await;
        }
        master
    }

    pub(super) fn node_id(&self) -> u64 {
        self.node.id()
    }

    pub(super) fn quorum(&self) -> usize {
        self.node_count.load(Ordering::Relaxed) / 2 + 1
    }

    /// Subscribes to topology changes and triggers a poll.
    pub(super) fn subscribe(&self) -> watch::Receiver<Topology> {
        let topology = self.topology.subscribe();
        self.poll_requested.notify_one();
        topology
    }
}

fn record_poll(tracked: &mut BTreeMap<u64, TrackedNode>, nodes: BTreeMap<u64, RedisNodeState>) {
    tracked.retain(|node, _| nodes.contains_key(node));
    for (node, state) in nodes {
        match state {
            RedisNodeState::NotListening => {
                tracked.remove(&node);
            }
            RedisNodeState::Unresponsive => {
                if let Some(tracked) = tracked.get_mut(&node) {
                    tracked.failed_polls += 1;
                }
            }
            RedisNodeState::Leaderless(addresses) => {
                let failed_polls = tracked.get(&node).map_or(0, |tracked| tracked.failed_polls) + 1;
                tracked.insert(node, TrackedNode { addresses, failed_polls });
            }
            RedisNodeState::Listening(addresses) => {
                tracked.insert(node, TrackedNode { addresses, failed_polls: 0 });
            }
        }
    }
}

fn available_addresses(tracked: &BTreeMap<u64, TrackedNode>) -> NodeAddresses {
    let available = tracked.iter().filter(|(_, tracked)| tracked.failed_polls < FAILED_POLLS_MAX);
    available.map(|(node, tracked)| (*node, tracked.addresses.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::super::assignment::tests::test_addresses;
    use super::*;

    #[test]
    fn closed_node_is_dropped_immediately_and_unresponsive_after_two_polls() {
        let mut tracked = BTreeMap::new();
        let serving = |node: u64| RedisNodeState::Listening(test_addresses(node));
        let leaderless = |node: u64| RedisNodeState::Leaderless(test_addresses(node));
        let mut poll = |states: [RedisNodeState; 3]| {
            record_poll(&mut tracked, (1..).zip(states).collect());
            available_addresses(&tracked).into_keys().collect::<Vec<u64>>()
        };
        assert_eq!(
            poll([serving(1), RedisNodeState::Unresponsive, RedisNodeState::NotListening]),
            [1],
            "node 2's state is unknown"
        );
        assert_eq!(poll([serving(1), serving(2), serving(3)]), [1, 2, 3]);
        assert_eq!(poll([serving(1), RedisNodeState::Unresponsive, RedisNodeState::NotListening]), [1, 2]);
        assert_eq!(poll([serving(1), RedisNodeState::Unresponsive, RedisNodeState::NotListening]), [1]);
        assert_eq!(poll([leaderless(1), leaderless(2), RedisNodeState::NotListening]), [1], "during an election");
        assert_eq!(poll([serving(1), serving(2), RedisNodeState::NotListening]), [1, 2]);
    }
}
