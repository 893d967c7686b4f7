//! Adds this node's own measurements to the reports of the voters.

use super::ClusterHealth;
use crate::leader::assessment::{Assessment, Voters};
use crate::leader::failover::monitor::StallMonitor;
use crate::raft::membership;
use crate::raft::progress::Evidence;
use crate::types::RaftId;

impl StallMonitor {
    /// Assesses the voters. `catch_up_index` must have been read before the evidence was collected. Without it, only
    /// the longest log counts as current.
    pub(crate) fn health(&self, evidence: Vec<(RaftId, Evidence)>, catch_up_index: Option<u64>) -> ClusterHealth {
        let (raft, limits) = (&self.leadership.raft, self.leadership.limits());
        let index = |known: &Evidence| known.report.as_ref().map_or(known.index, |report| report.applied_index);
        let index = catch_up_index.or_else(|| evidence.iter().map(|(_, known)| index(known)).max()).unwrap_or(0);
        let sets = membership::voter_sets(raft);
        let (observer, memory) = (*raft.node_id(), &self.leadership.network.memory_status);
        let voters = Voters::assess(sets, evidence, index, limits);
        // Each voter reports its own memory, because the observer may not follow the leader, for example if its disk
        // hangs. For builds before 0.6.0, only the leader's appends name one. Without a leader, that may be stale.
        let lacks_memory = |voter: &Assessment| voter.report.as_ref().is_some_and(|report| report.lacks_memory);
        let reported = voters.assessed.iter().filter(|(_, voter)| lacks_memory(voter)).map(|(id, _)| id.number());
        let relayed = self.leadership.known_leader().borrow().map(|_| memory.out_of_memory_voter());
        let out_of_memory = reported.chain(relayed).collect();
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
