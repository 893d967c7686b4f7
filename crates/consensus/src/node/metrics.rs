//! What the metrics tell of a node. All of it is looked up when somebody asks. That takes the same time for any number
//! of locks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_state_machine::{ApplyStats, TableSizes};
use openraft::async_runtime::WatchReceiver as _;

pub use super::disk::DiskUsage;
use super::{Node, RaftInstance};
use crate::integrity::divergence::DivergenceStats;
use crate::raft::membership;
use crate::transport::links::Measurements;
use crate::types::histogram::HistogramSnapshot;
use crate::types::{RaftId, Role, node_number};

/// One look at a node.
#[derive(Debug, Clone)]
pub struct NodeMetrics {
    /// Whether the node is in contact with a leader, or is the leader itself.
    pub has_leader: bool,
    /// Whether it is that leader.
    pub is_leader: bool,
    /// Its Raft term.
    pub term: u64,
    /// Nodes that vote.
    pub voters: usize,
    /// How many more voters may fail before nothing is committed any more. Only a leader knows it.
    pub failures_tolerated: Option<usize>,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Entries that are known to be committed and not applied here.
    pub apply_lag: u64,
    /// The format level in force.
    pub level: u32,
    /// The highest format level that this node supports.
    pub level_max: u32,
    /// What is in the tables.
    pub sizes: TableSizes,
    /// What the entries did that this node has committed as the leader.
    pub stats: ApplyStats,
    /// Time that this node, as the leader, left out of log time.
    pub log_time_dropped: Duration,
    /// How its tables compare with those of others.
    pub divergence_stats: DivergenceStats,
    /// Writes of the log.
    pub log_sync_latency: HistogramSnapshot,
    /// From the proposal of an entry until this node, as the leader, has applied it.
    pub commit_latency: HistogramSnapshot,
    /// Heartbeats that this node, as the leader, has sent, until their answers. By the number of the peer.
    pub heartbeat_latency: BTreeMap<u64, HistogramSnapshot>,
    /// Round trips and clock skew.
    pub measurements: Measurements,
    /// None until the disk has answered once.
    pub disk: Option<DiskUsage>,
}

impl Node {
    /// Looks at everything that the metrics tell. Waits for the disk, but only briefly.
    pub async fn metrics(&self) -> NodeMetrics {
        let instance = self.instance();
        let disk = instance.disk_usage().await;
        let leader = *instance.leadership.known_leader().borrow();
        let (sizes, stats, level) = {
            let state = instance.published.state.read();
            (state.sizes(), state.stats().clone(), state.level())
        };
        NodeMetrics {
            has_leader: leader.is_some(),
            is_leader: leader == Some(*instance.raft.node_id()),
            term: instance.leadership.term(),
            voters: instance.voter_sets().iter().flatten().map(|id| node_number(*id)).collect::<BTreeSet<_>>().len(),
            failures_tolerated: instance.failures_tolerated(),
            applied: *instance.published.applied.borrow(),
            apply_lag: instance.leadership.apply_lag(),
            level,
            level_max: instance.options.level_max,
            sizes,
            stats,
            log_time_dropped: self.log_time_dropped(),
            divergence_stats: self.divergence_stats(),
            log_sync_latency: instance.log.sync_durations(),
            commit_latency: instance.leadership.commit_latency.snapshot(),
            heartbeat_latency: instance.network.peer_stats.latency_by_node(),
            measurements: instance.transport.links.measurements(),
            disk,
        }
    }
}

impl RaftInstance {
    /// The Raft ids of the voters. While the membership changes there are two sets, and each entry needs a majority of
    /// both.
    pub(super) fn voter_sets(&self) -> Vec<BTreeSet<RaftId>> {
        membership::latest(&self.raft).get_joint_config().clone()
    }

    /// None if this node does not lead.
    fn failures_tolerated(&self) -> Option<usize> {
        if self.leadership.role() != Role::Leader {
            return None;
        }
        let matching = self.raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
        let peers = self.network.peer_stats.peers();
        let contact_timeout = self.transport.timing.scaled(self.options.tuning.election_max * 2);
        let required_index = self.leadership.required_index();
        let is_healthy = |id: &RaftId| {
            let is_caught_up = || matching.get(id).copied().flatten().map(|last| last.index) >= required_index;
            *id == *self.raft.node_id()
                || peers.get(id).is_some_and(|peer| peer.has_responded_within(contact_timeout)) && is_caught_up()
        };
        let tolerated =
            |voters: &BTreeSet<RaftId>| spare_voters(voters.len(), voters.iter().filter(|id| is_healthy(id)).count());
        self.voter_sets().iter().map(tolerated).min()
    }
}

/// How many of the voters that serve are more than a majority needs.
fn spare_voters(voters: usize, healthy: usize) -> usize {
    healthy.saturating_sub(voters / 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_beyond_quorum_count_as_spare() {
        for (voters, healthy, tolerated) in
            [(1, 1, 0), (3, 3, 1), (3, 2, 0), (3, 1, 0), (4, 4, 1), (5, 5, 2), (5, 4, 1)]
        {
            assert_eq!(spare_voters(voters, healthy), tolerated, "{healthy} of {voters}");
        }
    }
}
