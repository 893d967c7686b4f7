//! A node's metrics. All values are collected on demand, in time that is independent of the number of locks.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_state_machine::{ApplyStats, TableSizes};

use super::Node;
pub use super::disk::DiskUsage;
use crate::apply::deferral::DeferralStats;
use crate::integrity::divergence::DivergenceStats;
use crate::raft::membership;
use crate::transport::links::LinkStats;
use crate::transport::peer_clocks;
use crate::types::NodeNumber;
use crate::types::histogram::HistogramSnapshot;

/// A point-in-time sample of a node's metrics.
#[derive(Debug, Clone)]
pub struct NodeMetrics {
    /// Whether the node is in contact with a leader, or is the leader itself.
    pub has_leader: bool,
    pub is_leader: bool,
    /// The current Raft term.
    pub term: u64,
    /// The number of voting nodes.
    pub voter_count: usize,
    /// How many more voters can fail without losing quorum. `None` unless this node is the leader.
    pub failures_tolerated: Option<u32>,
    /// Whether this node has each of the problems that `cluster health` reports.
    pub problems: BTreeMap<&'static str, bool>,
    /// How long the current sync of the log has been running.
    pub disk_stall: Duration,
    /// Whether the link to each other voter works.
    pub peer_links: BTreeMap<NodeNumber, bool>,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// The number of entries that are known to be committed but not yet applied on this node.
    pub apply_lag: u64,
    /// The current format level.
    pub level: u32,
    /// The highest format level that this node supports.
    pub level_max: u32,
    /// The sizes of the state's collections.
    pub table_sizes: TableSizes,
    /// Statistics on the entries that this node has committed as the leader.
    pub apply_stats: ApplyStats,
    /// The total real time that this node, as the leader, did not count as log time because entries were stalled.
    pub log_time_dropped: Duration,
    /// The results of comparing state hashes with the other members.
    pub divergence_stats: DivergenceStats,
    pub deferral_stats: DeferralStats,
    pub log_sync_latency: HistogramSnapshot,
    /// The time from proposing an entry until this node, as the leader, has applied it.
    pub commit_latency: HistogramSnapshot,
    /// The round-trip time of the heartbeats that this node has sent as the leader, by the peer's node number.
    pub heartbeat_latency: BTreeMap<NodeNumber, HistogramSnapshot>,
    /// Round trips and clock skew.
    pub link_stats: LinkStats,
    /// `None` until the first disk sample has completed.
    pub disk: Option<DiskUsage>,
}

/// The part of [`NodeMetrics`] that explains the latency of writes.
#[derive(Debug, Clone)]
pub struct WriteTimings {
    pub log_sync: HistogramSnapshot,
    pub disk_stall: Duration,
    pub commit: HistogramSnapshot,
    pub heartbeats: BTreeMap<NodeNumber, HistogramSnapshot>,
    pub round_trips: BTreeMap<NodeNumber, Duration>,
}

impl Node {
    /// Unlike [`Node::metrics`], this does not wait for the disk.
    #[must_use]
    pub fn write_timings(&self) -> WriteTimings {
        let instance = self.instance();
        WriteTimings {
            log_sync: instance.log.sync_durations(),
            disk_stall: instance.stalls.progress().disk_stall,
            commit: instance.leadership.commit_latency.snapshot(),
            heartbeats: instance.network.peer_stats.latency_by_node(),
            round_trips: instance.transport.links.stats().round_trips,
        }
    }

    /// Returns this node's wall-clock time.
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        peer_clocks::unix_ms(&self.instance().options.clock)
    }

    /// Returns this node's Unix time and, if it has been measured, its skew from the other nodes in ms.
    #[must_use]
    pub fn wall_clock(&self) -> (Duration, Option<i64>) {
        let instance = self.instance();
        (instance.options.clock.unix_time(), instance.transport.links.stats().clock_skew_ms)
    }

    /// Returns whether and how often this node defers checkpoints.
    #[must_use]
    pub fn deferral_stats(&self) -> DeferralStats {
        self.instance().checkpointer.deferral_stats()
    }

    /// Collects all metrics. Waits only briefly for the disk sample.
    pub async fn metrics(&self) -> NodeMetrics {
        let instance = self.instance();
        let disk = instance.disk_usage().await;
        let leader = *instance.leadership.known_leader().borrow();
        let (table_sizes, apply_stats, level) = {
            let state = instance.published.state.read();
            (state.table_sizes(), state.stats().clone(), state.level())
        };
        let progress = instance.stalls.progress();
        let peers = membership::voter_node_numbers(&instance.raft).into_iter().filter(|node| *node != self.id());
        let is_reachable = |node| progress.reachable_peers.iter().any(|id| id.number() == node);
        let (failures_tolerated, problems) = instance.health_metrics();
        NodeMetrics {
            disk_stall: progress.disk_stall,
            peer_links: peers.map(|node| (node, is_reachable(node))).collect(),
            has_leader: leader.is_some(),
            is_leader: leader == Some(*instance.raft.node_id()),
            term: instance.leadership.term(),
            voter_count: membership::voter_node_numbers(&instance.raft).len(),
            failures_tolerated,
            problems,
            applied_index: instance.published.applied_index(),
            apply_lag: instance.leadership.apply_lag(),
            level,
            level_max: instance.options.level_max,
            table_sizes,
            apply_stats,
            log_time_dropped: self.log_time_dropped(),
            divergence_stats: self.divergence_stats(),
            deferral_stats: self.deferral_stats(),
            log_sync_latency: instance.log.sync_durations(),
            commit_latency: instance.leadership.commit_latency.snapshot(),
            heartbeat_latency: instance.network.peer_stats.latency_by_node(),
            link_stats: instance.transport.links.stats(),
            disk,
        }
    }
}
