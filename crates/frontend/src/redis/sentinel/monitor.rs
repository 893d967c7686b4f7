//! Tracks which nodes accept Redis clients. The other nodes are polled only on demand or while there are subscribers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::clock::{deadline_after, time_until};
use leasehold_consensus::{RedisAddresses, RedisNodeState};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::assignment::{NodeAddresses, SentinelClient, Topology};
use super::assignment_table::{AssignmentTable, Assignments};
use crate::calls::context::CallContext;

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
/// How long the other nodes may still name a node as master after it has withdrawn.
pub(in crate::redis) const PROPAGATION_DELAY: Duration = FRESH_POLL_AGE_MAX.saturating_add(POLL_TIMEOUT);
/// A poll result older than this is used only if a new poll times out.
const USABLE_POLL_AGE_MAX: Duration = Duration::from_secs(2);
/// A node is considered unavailable once it has failed all polls for this long. A busy node may fail one, which should
/// not move its clients.
const FAILING_DURATION_MAX: Duration = Duration::from_millis(400);

/// This node's view of which nodes accept Redis clients.
pub(in crate::redis) struct SentinelMonitor {
    call_context: Arc<CallContext>,
    assignments: Arc<Assignments>,
    own_addresses: RedisAddresses,
    has_withdrawn: Mutex<bool>,
    /// The completion time of the last poll.
    last_poll_at: watch::Sender<Option<Instant>>,
    topology: watch::Sender<Topology>,
    poll_requested: Notify,
}

#[derive(Debug)]
struct TrackedNode {
    addresses: RedisAddresses,
    /// Since when the node has been unresponsive, or without the leader that other nodes have.
    failing_since: Option<Instant>,
    is_available: bool,
}

impl SentinelMonitor {
    pub(in crate::redis) fn new(
        call_context: Arc<CallContext>,
        assignments: Arc<Assignments>,
        own_addresses: RedisAddresses,
    ) -> Arc<Self> {
        let (has_withdrawn, last_poll_at, topology, poll_requested) = Default::default();
        Arc::new(Self {
            call_context,
            assignments,
            own_addresses,
            has_withdrawn,
            last_poll_at,
            topology,
            poll_requested,
        })
    }

    /// Advertises this node to Redis clients and polls the other nodes on demand. Runs until the future is dropped.
    pub(in crate::redis) async fn run(&self) {
        tokio::join!(self.advertise_unless_lagging(), self.poll_nodes());
    }

    /// Permanently stops advertising this node.
    pub(in crate::redis) fn withdraw(&self) {
        *self.has_withdrawn.lock() = true;
        self.advertise(false);
    }

    fn advertise(&self, can_serve: bool) {
        let has_withdrawn = self.has_withdrawn.lock();
        self.call_context
            .node()
            .set_redis_addresses((can_serve && !*has_withdrawn).then(|| self.own_addresses.clone()));
    }

    async fn advertise_unless_lagging(&self) {
        let mut health = self.call_context.health().clone();
        self.advertise(true);
        while health.changed().await {
            self.advertise(!health.is_lagging());
        }
    }

    async fn poll_nodes(&self) {
        let node = self.call_context.node();
        let mut tracked = BTreeMap::<u64, TrackedNode>::new();
        let mut published = AssignmentTable::default();
        loop {
            if self.topology.receiver_count() == 0 {
                self.poll_requested.notified().await;
            } else {
                // Poll on request or when the interval elapses.
                let _elapsed = timeout(POLL_INTERVAL, self.poll_requested.notified()).await;
            }
            let (nodes, ()) = tokio::join!(node.redis_nodes(), self.assignments.exchange(&self.call_context));
            let (quorum, has_leader) = (nodes.len() / 2 + 1, node.watch_leader().borrow().is_some());
            if !self.has_polled_within(USABLE_POLL_AGE_MAX) {
                // The waiting client cannot afford a second poll, so the first timeout counts.
                let since = *self.last_poll_at.borrow();
                for (number, tracked) in &mut tracked {
                    tracked.failing_since = since.filter(|_| nodes.get(number) == Some(&RedisNodeState::Unresponsive));
                }
            }
            record_poll(&mut tracked, nodes, deadline_after(Duration::ZERO));
            let available_nodes = available_addresses(&tracked);
            if available_nodes != self.topology.borrow().available_nodes {
                tracing::info!(nodes = ?available_nodes.keys(), "the nodes that Sentinel offers have changed");
            }
            let topology = Topology { available_nodes, has_leader, quorum };
            let assignments = self.assignments.table().clone();
            self.topology.send_if_modified(|before| {
                let is_new = *before != topology || published != assignments;
                (*before, published) = (topology, assignments);
                is_new
            });
            self.last_poll_at.send_replace(Some(deadline_after(Duration::ZERO)));
        }
    }

    fn has_polled_within(&self, max_age: Duration) -> bool {
        self.last_poll_at.borrow().is_some_and(|at| !time_until(at + max_age).is_zero())
    }

    /// Returns the result of the last poll, after a short wait for a new one.
    async fn current_topology(&self) -> Topology {
        if !self.has_polled_within(FRESH_POLL_AGE_MAX) {
            let mut last_poll_at = self.last_poll_at.subscribe();
            self.poll_requested.notify_one();
            // An unresponsive node slows down the poll. On timeout, use the previous result.
            let max = if self.has_polled_within(USABLE_POLL_AGE_MAX) { POLL_TIMEOUT } else { FULL_POLL_TIMEOUT };
            let _elapsed = timeout(max, last_poll_at.changed()).await;
        }
        self.topology.borrow().clone()
    }

    /// Returns the nodes that currently accept clients. The result is never empty.
    pub(super) async fn available_nodes(&self) -> NodeAddresses {
        let nodes = self.current_topology().await.available_nodes;
        // Fall back to this node, which is evidently running.
        if nodes.is_empty() { BTreeMap::from([(self.node_id(), self.own_addresses.clone())]) } else { nodes }
    }

    pub(in crate::redis) async fn has_other_node(&self) -> bool {
        self.available_nodes().await.into_keys().any(|node| node != self.node_id())
    }

    /// See [`SentinelClient::assign_master`]. A new assignment is sent to the other nodes immediately.
    pub(super) fn assign_master(&self, client: &SentinelClient, topology: &Topology) -> Option<String> {
        let mut table = self.assignments.table();
        let before = table.groups.get(&client.group()).copied();
        let master = client.assign_master(topology, &mut table);
        if table.groups.get(&client.group()) != before.as_ref() {
            self.poll_requested.notify_one();
        }
        master
    }

    /// Returns the address of the node assigned to this client.
    pub(super) async fn master_for(&self, client: &SentinelClient) -> String {
        let mut topology = self.current_topology().await;
        let assigned = self.assignments.table().groups.get(&client.group()).copied();
        let mut last_poll_at = self.last_poll_at.subscribe();
        if assigned.is_some_and(|assigned| !topology.available_nodes.contains_key(&assigned.node)) {
            // The node may have returned since the last poll, so only a fresh one may move the client.
            if !self.has_polled_within(FRESH_POLL_AGE_MAX) {
                let _elapsed = timeout(FULL_POLL_TIMEOUT, last_poll_at.changed()).await;
            }
            topology.clone_from(&self.topology.borrow());
        }
        let own_address = client.reachable_address(&self.own_addresses.data);
        let master = self.assign_master(client, &topology).unwrap_or_else(|| own_address.clone());
        if topology.available_nodes.len() > 1 && master == own_address {
            tokio::time::sleep(SELF_AS_MASTER_DELAY).await;
        }
        master
    }

    pub(super) fn node_id(&self) -> u64 {
        self.call_context.node().id()
    }

    pub(super) fn quorum(&self) -> usize {
        self.topology.borrow().quorum.max(1)
    }

    /// Subscribes to topology changes and triggers a poll.
    pub(super) fn subscribe(&self) -> watch::Receiver<Topology> {
        let topology = self.topology.subscribe();
        self.poll_requested.notify_one();
        topology
    }
}

fn record_poll(tracked: &mut BTreeMap<u64, TrackedNode>, nodes: BTreeMap<u64, RedisNodeState>, now: Instant) {
    tracked.retain(|node, _| nodes.get(node).is_some_and(|state| *state != RedisNodeState::NotListening));
    // During an election, or if this node is partitioned, no node is known to be a better master.
    let has_serving_node = nodes.values().any(|state| matches!(state, RedisNodeState::Listening(_)));
    // If most nodes time out, this node is probably the slow one.
    let unresponsive_count = nodes.values().filter(|state| **state == RedisNodeState::Unresponsive).count();
    let can_evict = has_serving_node && unresponsive_count <= nodes.len() / 2;
    let available = |addresses| TrackedNode { addresses, failing_since: None, is_available: true };
    for (node, state) in nodes {
        let failing = match state {
            RedisNodeState::Listening(addresses) => {
                tracked.insert(node, available(addresses));
                None
            }
            RedisNodeState::Leaderless(addresses) => {
                let leaderless = tracked.entry(node).or_insert(available(addresses));
                leaderless.failing_since.take_if(|_| !has_serving_node);
                has_serving_node.then_some(leaderless)
            }
            RedisNodeState::Unresponsive | RedisNodeState::NotListening => tracked.get_mut(&node),
        };
        if let Some(failing) = failing {
            let since = *failing.failing_since.get_or_insert(now);
            failing.is_available &= !can_evict || now < since + FAILING_DURATION_MAX;
        }
    }
}

fn available_addresses(tracked: &BTreeMap<u64, TrackedNode>) -> NodeAddresses {
    let available = tracked.iter().filter(|(_, tracked)| tracked.is_available);
    available.map(|(node, tracked)| (*node, tracked.addresses.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::super::assignment::tests::test_addresses;
    use super::*;

    #[test]
    fn closed_node_is_dropped_immediately_and_unresponsive_after_two_polls() {
        let (mut tracked, mut now) = (BTreeMap::new(), deadline_after(Duration::ZERO));
        let serving = |node: u64| RedisNodeState::Listening(test_addresses(node));
        let leaderless = |node: u64| RedisNodeState::Leaderless(test_addresses(node));
        let mut poll = |states: [RedisNodeState; 3]| {
            now += POLL_INTERVAL;
            record_poll(&mut tracked, (1..).zip(states).collect(), now);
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
        for _ in 0..5 {
            assert_eq!(poll([1, 2, 3].map(leaderless)), [1, 2, 3], "a long election moves no client");
        }
        for _ in 0..5 {
            let states = [serving(1), RedisNodeState::Unresponsive, RedisNodeState::Unresponsive];
            assert_eq!(poll(states), [1, 2, 3], "this node is the slow one");
        }
        poll([1, 2, 3].map(serving));
        assert_eq!(poll([serving(1), serving(2), leaderless(3)]), [1, 2, 3]);
        assert_eq!(poll([serving(1), serving(2), leaderless(3)]), [1, 2], "node 3 cannot reach the leader");
    }
}
