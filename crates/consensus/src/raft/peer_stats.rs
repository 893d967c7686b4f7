//! Per-peer statistics from the responses to heartbeats and echoes: latency, memory status and progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use leasehold_proto::peer as pb;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::progress::{Evidence, Progress};
use crate::types::histogram::{Histogram, HistogramSnapshot, now};
use crate::types::{NodeNumber, RaftId};

#[derive(Debug)]
pub(crate) struct PeerStats {
    latency: Histogram,
    created_at: Instant,
    /// The time of the last heartbeat response, in microseconds since `created_at`, or 0 if there has been none.
    last_response_micros: AtomicU64,
    /// Whether the peer's last response reported that it has no memory for more locks.
    out_of_memory: AtomicBool,
    /// Whether its last response reported that no client subscribes to its events.
    without_subscribers: watch::Sender<bool>,
    /// The peer's last report, and when it arrived.
    progress: Mutex<Option<(Instant, Progress)>>,
}

impl Default for PeerStats {
    fn default() -> Self {
        let (latency, last_response_micros, out_of_memory, without_subscribers, progress) = Default::default();
        Self { latency, created_at: now(), last_response_micros, out_of_memory, without_subscribers, progress }
    }
}

impl PeerStats {
    /// Records the response to a heartbeat that was sent at `sent_at`.
    pub(crate) fn record_response(&self, sent_at: Instant) {
        self.latency.record_since(sent_at);
        self.last_response_micros.store(self.elapsed_micros().max(1), Ordering::Relaxed);
    }

    pub(crate) fn has_responded_within(&self, age_max: Duration) -> bool {
        let last = self.last_response_micros.load(Ordering::Relaxed);
        last > 0 && Duration::from_micros(self.elapsed_micros().saturating_sub(last)) <= age_max
    }

    pub(crate) fn set_out_of_memory(&self, out_of_memory: bool) {
        self.out_of_memory.store(out_of_memory, Ordering::Relaxed);
    }

    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.out_of_memory.load(Ordering::Relaxed)
    }

    pub(crate) fn set_without_subscribers(&self, without_subscribers: bool) {
        self.without_subscribers.send_if_modified(|old| std::mem::replace(old, without_subscribers) != *old);
    }

    pub(crate) fn watch_without_subscribers(&self) -> watch::Receiver<bool> {
        self.without_subscribers.subscribe()
    }

    pub(crate) fn record_report(&self, report: pb::Progress) {
        *self.progress.lock() = Some((now(), report.into()));
    }

    /// Returns `None` if nothing recent is known about the peer.
    pub(crate) fn recent_evidence(&self, age_max: Duration) -> Option<Evidence> {
        let progress = self.progress.lock();
        let (_, report) = progress.as_ref().filter(|(at, _)| at.elapsed() <= age_max)?;
        Some(report.clone().into())
    }

    fn elapsed_micros(&self) -> u64 {
        u64::try_from(now().saturating_duration_since(self.created_at).as_micros()).unwrap_or(u64::MAX)
    }
}

/// The statistics of all peers, by Raft id.
#[derive(Debug, Default)]
pub(crate) struct PeerStatsMap {
    peers: Mutex<BTreeMap<RaftId, Arc<PeerStats>>>,
}

impl PeerStatsMap {
    /// Returns the statistics of one peer. Callers should cache the result, because the lookup takes a lock.
    pub(crate) fn for_peer(&self, id: RaftId) -> Arc<PeerStats> {
        Arc::clone(self.peers.lock().entry(id).or_default())
    }

    /// Returns the statistics of every peer that this node has ever had a link to.
    pub(crate) fn peers(&self) -> BTreeMap<RaftId, Arc<PeerStats>> {
        self.peers.lock().clone()
    }

    /// Returns the latency distributions by node number. Samples from a node's earlier Raft ids are included, so that
    /// the counters never decrease.
    pub(crate) fn latency_by_node(&self) -> BTreeMap<NodeNumber, HistogramSnapshot> {
        let mut nodes: BTreeMap<NodeNumber, HistogramSnapshot> = BTreeMap::new();
        for (id, peer) in self.peers() {
            nodes.entry(id.number()).or_default().merge(&peer.latency.snapshot());
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_merged_across_raft_ids_of_same_node() {
        let stats = PeerStatsMap::default();
        for id in [RaftId(3), RaftId::for_joining_node(3, 1 << 40), RaftId(2)] {
            stats.for_peer(id).latency.record(Duration::from_millis(1));
        }
        let summary: Vec<_> =
            stats.latency_by_node().iter().map(|(node, stats)| (*node, stats.counts[1], stats.sum_seconds)).collect();
        assert_eq!(summary, [(2, 1, 0.001), (3, 2, 0.002)]);
    }
}
