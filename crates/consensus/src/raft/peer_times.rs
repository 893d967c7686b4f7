//! How quickly each peer responds to this leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::histogram::{Distribution, Times, now};
use crate::types::{NodeId, slot_of};

/// How a peer answers this node.
#[derive(Debug)]
pub(crate) struct PeerTimes {
    times: Times,
    since: Instant,
    /// When the last answer came, in microseconds after `since`. 0: none came.
    last_micros: AtomicU64,
    /// By its last answer, it has no memory for more locks.
    without_memory: AtomicBool,
}

impl Default for PeerTimes {
    fn default() -> Self {
        let (times, last_micros, without_memory) = Default::default();
        Self { times, since: now(), last_micros, without_memory }
    }
}

impl PeerTimes {
    /// Notes the answer to a heartbeat that was sent at `began`.
    pub(crate) fn note_answer(&self, began: Instant) {
        self.times.note(began);
        self.last_micros.store(self.age_micros().max(1), Ordering::Relaxed);
    }

    /// Whether the last answer is no older than this.
    pub(crate) fn has_answered_within(&self, age_max: Duration) -> bool {
        let last = self.last_micros.load(Ordering::Relaxed);
        last > 0 && Duration::from_micros(self.age_micros().saturating_sub(last)) <= age_max
    }

    /// Notes what an answer told of the memory of the peer.
    pub(crate) fn note_memory(&self, without: bool) {
        self.without_memory.store(without, Ordering::Relaxed);
    }

    /// Whether it has no memory for more locks.
    pub(crate) fn is_without_memory(&self) -> bool {
        self.without_memory.load(Ordering::Relaxed)
    }

    fn age_micros(&self) -> u64 {
        u64::try_from(now().saturating_duration_since(self.since).as_micros()).unwrap_or(u64::MAX)
    }

    pub(crate) fn read(&self) -> Distribution {
        self.times.read()
    }
}

/// The response times of all peers.
#[derive(Debug, Default)]
pub(crate) struct LeaderTimes {
    peers: Mutex<BTreeMap<NodeId, Arc<PeerTimes>>>,
}

impl LeaderTimes {
    /// Those of one peer. Keep this: the look-up takes a lock.
    pub(crate) fn of_peer(&self, id: NodeId) -> Arc<PeerTimes> {
        Arc::clone(self.peers.lock().entry(id).or_default())
    }

    /// Those of all peers that this node has ever had a link to.
    pub(crate) fn peers(&self) -> BTreeMap<NodeId, Arc<PeerTimes>> {
        self.peers.lock().clone()
    }

    /// The same by the number of the node. The times of its earlier data folders count, too: counters must not go back.
    pub(crate) fn by_node(&self) -> BTreeMap<u64, Distribution> {
        let mut nodes: BTreeMap<u64, Distribution> = BTreeMap::new();
        for (id, peer) in self.peers() {
            nodes.entry(slot_of(id)).or_default().add(&peer.read());
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::joined_id;

    #[test]
    fn a_node_keeps_its_times_when_it_joins_with_another_data_folder() {
        let times = LeaderTimes::default();
        for id in [3, joined_id(3, 1 << 40), 2] {
            times.of_peer(id).times.add(Duration::from_millis(1));
        }
        let told: Vec<_> =
            times.by_node().iter().map(|(node, times)| (*node, times.counts[1], times.seconds)).collect();
        assert_eq!(told, [(2, 1, 0.001), (3, 2, 0.002)]);
    }
}
