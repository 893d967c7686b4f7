//! What the metrics tell of a node. All of it is looked up when somebody asks. That takes the same time for any number
//! of locks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_state_machine::{Sizes, Tally};
use openraft::async_runtime::WatchReceiver as _;

pub use super::disk::DiskUse;
use super::{Node, Parts};
use crate::integrity::divergence::Comparisons;
use crate::raft::membership;
use crate::transport::links::Measurements;
use crate::types::histogram::Distribution;
use crate::types::{NodeId, Role, slot_of};

/// One look at a node.
#[derive(Debug, Clone)]
pub struct Readings {
    /// Whether the node is in contact with a leader, or is the leader itself.
    pub has_leader: bool,
    /// Whether it is that leader.
    pub leads: bool,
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
    pub sizes: Sizes,
    /// What the entries did that this node has committed as the leader.
    pub tally: Tally,
    /// Time that this node, as the leader, left out of log time.
    pub log_time_dropped: Duration,
    /// How its tables compare with those of others.
    pub comparisons: Comparisons,
    /// Writes of the log.
    pub log_syncs: Distribution,
    /// From the proposal of an entry until this node, as the leader, has applied it.
    pub commits: Distribution,
    /// Heartbeats that this node, as the leader, has sent, until their answers. By the number of the peer.
    pub peers: BTreeMap<u64, Distribution>,
    /// Round trips and clock skew.
    pub measurements: Measurements,
    /// None until the disk has answered once.
    pub disk: Option<DiskUse>,
}

impl Node {
    /// Looks at everything that the metrics tell. Waits for the disk, but only briefly.
    pub async fn readings(&self) -> Readings {
        let parts = self.parts();
        let disk = parts.disk_use().await;
        let leader = *parts.leadership.known().borrow();
        let (sizes, tally, level) = {
            let state = parts.published.state.read();
            (state.sizes(), state.tally().clone(), state.level())
        };
        Readings {
            has_leader: leader.is_some(),
            leads: leader == Some(*parts.raft.node_id()),
            term: parts.leadership.term(),
            voters: parts.voters().iter().flatten().map(|id| slot_of(*id)).collect::<BTreeSet<_>>().len(),
            failures_tolerated: parts.failures_tolerated(),
            applied: *parts.published.applied.borrow(),
            apply_lag: parts.leadership.apply_lag(),
            level,
            level_max: parts.options.level_max,
            sizes,
            tally,
            log_time_dropped: self.log_time_dropped(),
            comparisons: self.comparisons(),
            log_syncs: parts.log.sync_times(),
            commits: parts.leadership.commit_times.read(),
            peers: parts.network.times.by_node(),
            measurements: parts.transport.links.measurements(),
            disk,
        }
    }
}

impl Parts {
    /// The Raft ids of the voters. While the membership changes there are two sets, and each entry needs a majority of
    /// both.
    pub(super) fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        membership::latest(&self.raft).get_joint_config().clone()
    }

    /// None if this node does not lead.
    fn failures_tolerated(&self) -> Option<usize> {
        if self.leadership.role() != Role::Leader {
            return None;
        }
        let matching = self.raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
        let answers = self.network.times.peers();
        let silence_max = self.transport.timing.scaled(self.options.tuning.election_max * 2);
        let needed = self.leadership.needed();
        let serves = |id: &NodeId| {
            let keeps_up = || matching.get(id).copied().flatten().map(|last| last.index) >= needed;
            *id == *self.raft.node_id()
                || answers.get(id).is_some_and(|peer| peer.has_answered_within(silence_max)) && keeps_up()
        };
        let tolerated = |voters: &BTreeSet<NodeId>| spare(voters.len(), voters.iter().filter(|id| serves(id)).count());
        self.voters().iter().map(tolerated).min()
    }
}

/// How many of the voters that serve are more than a majority needs.
fn spare(voters: usize, serving: usize) -> usize {
    serving.saturating_sub(voters / 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_more_than_a_majority_may_fail() {
        for (voters, serving, tolerated) in
            [(1, 1, 0), (3, 3, 1), (3, 2, 0), (3, 1, 0), (4, 4, 1), (5, 5, 2), (5, 4, 1)]
        {
            assert_eq!(spare(voters, serving), tolerated, "{serving} of {voters}");
        }
    }
}
