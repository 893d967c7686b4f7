//! Adds this node's own measurements to the reports of the voters.

use super::ClusterHealth;
use crate::leader::assessment::Voters;
use crate::leader::failover::monitor::StallMonitor;
use crate::raft::membership;
use crate::raft::progress::Evidence;
use crate::types::RaftId;

impl StallMonitor {
    /// Assesses the voters. `catch_up_index` must have been read before the evidence was collected. Without it, only
    /// the longest log counts as current.
    pub(crate) fn health(&self, evidence: Vec<(RaftId, Evidence)>, catch_up_index: Option<u64>) -> ClusterHealth {
        let (raft, limits) = (&self.leadership.raft, self.leadership.limits());
        let index =
            catch_up_index.or_else(|| evidence.iter().map(|(_, known)| known.report.applied_index).max()).unwrap_or(0);
        let sets = membership::voter_sets(raft);
        let observer = *raft.node_id();
        let voters = Voters::assess(sets, evidence, index, limits);
        // Each voter reports its own memory, because the observer may not follow the leader, for example if its disk
        // hangs.
        let without_memory = voters.assessed.iter().filter(|(_, voter)| voter.report.lacks_memory);
        let out_of_memory = without_memory.map(|(id, _)| id.number()).collect();
        let usage = self.leadership.published.state.read().cluster_usage();
        let mut reached = usage.iter().filter(|usage| usage.used >= usage.max).map(|usage| usage.limit);
        ClusterHealth {
            observer,
            voters,
            lost_peers: self.lost_peers(),
            reached_limit: reached.find(|limit| ["instances_max", "requests_max"].contains(limit)),
            out_of_memory,
        }
    }
}
