//! Collects the evidence that `leader::health` evaluates, and explains stalls that make this node unready.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::status::NodeState;
use super::{Node, RaftInstance};
use crate::leader::assessment::Problem;
use crate::leader::failover::disk::Disk;
use crate::leader::health::{ClusterHealth, DISK_REMEDY, LINK_REMEDY};
use crate::raft::progress::Evidence;
use crate::types::term::Term;
use crate::types::{RaftId, Role};

impl Node {
    /// Records whether this node has no room for more client connections. It is not healthy meanwhile.
    pub fn set_connection_limit_reached(&self, is_reached: bool) {
        self.instance().stalls.is_at_connection_limit.store(is_reached, Ordering::Relaxed);
    }

    /// Switches off this node's own rules for failover, so that a simulation can compare them with plain Raft.
    #[doc(hidden)]
    pub fn use_plain_raft(&self) {
        self.instance().failover.is_plain_raft.store(true, Ordering::Relaxed);
    }

    /// Returns whether this node has stepped down recently (RULES.md, M122), so that a simulation can count such runs.
    #[doc(hidden)]
    #[must_use]
    pub fn is_backing_off(&self) -> bool {
        self.instance().stalls.progress().is_backing_off
    }

    /// Returns whether this node's own leader lease has expired, if it is the leader, so that a simulation can detect
    /// which elections Raft itself has caused.
    #[doc(hidden)]
    #[must_use]
    pub fn has_own_lease_expired(&self) -> Option<bool> {
        self.instance().leadership.has_own_lease_expired()
    }

    /// Returns whether this node has applied an entry of the current term, so that a simulation can tell when an
    /// election is over.
    #[doc(hidden)]
    #[must_use]
    pub fn has_applied_current_term(&self) -> bool {
        let term = self.instance().leadership.term();
        self.state().last_applied().is_some_and(|entry| Term(entry.leader.term).election_count() == term)
    }
}

impl RaftInstance {
    /// Queries all members and evaluates their health.
    pub(super) async fn query_health(&self) -> (Vec<NodeState>, ClusterHealth) {
        // Read these before the query: members need not have applied entries that are committed while it runs.
        let known_leader = *self.leadership.known_leader().borrow();
        let mut catch_up_index = known_leader.and(self.leadership.catch_up_index());
        let mut members = self.query_members().await;
        let other_leader = find_other_leader(&members, known_leader);
        if let Some(leader) = other_leader {
            catch_up_index = leader.progress.as_ref().map(|report| report.catch_up_index).filter(|index| *index > 0);
        }
        // This node may have learned of that leader during the query.
        let is_detached = other_leader.is_some_and(|it| Some(it.raft_id) != *self.leadership.known_leader().borrow());
        let evidence = members.iter().filter(|member| member.is_up).map(|member| {
            let is_detached = is_detached && member.raft_id == *self.raft.node_id();
            (
                member.raft_id,
                Evidence { report: member.progress.clone().unwrap_or_default(), is_detached, is_approved: false },
            )
        });
        let health = self.stalls.health(evidence.collect(), catch_up_index);
        for member in &mut members {
            member.problem = if member.is_up && !member.is_voter {
                Some(format!("node {} is joining", member.id))
            } else {
                health.problem(member.raft_id)
            };
            member.failures_tolerated_after_stop = health.failures_tolerated_after_stop(member.raft_id);
        }
        (members, health)
    }

    /// Evaluates the recent reports. Returns the number of failures that the cluster tolerates if this node is the
    /// leader, and which problems this node has, by their metric label.
    pub(super) fn health_metrics(&self) -> (Option<u32>, BTreeMap<&'static str, bool>) {
        let (own, peers) =
            (*self.raft.node_id(), self.leadership.recent_evidence(self.leadership.limits().echo_report_age()));
        let evidence = peers.into_iter().chain([(own, self.stalls.progress().into())]);
        let health = self.stalls.health(evidence.collect(), self.leadership.catch_up_index());
        let has = |problem| health.voters.assessed.get(&own).is_some_and(|own| own.problems.contains(&problem));
        let problems = [
            ("hung_disk", has(Problem::HungDisk)),
            ("slow_disk", has(Problem::SlowDisk)),
            ("full_disk", has(Problem::FullDisk)),
            ("unwritable_disk", has(Problem::UnwritableDisk)),
            ("no_descriptors", has(Problem::NoDescriptors)),
            ("connection_limit", has(Problem::RejectsClients)),
            ("pausing", has(Problem::Starved)),
            ("lagging", has(Problem::Lagging) || has(Problem::SlowApply)),
            ("stalled", has(Problem::Stalled)),
            ("memory_limit", self.network.memory_status.is_full()),
        ];
        let is_leader = self.leadership.role() == Role::Leader;
        (is_leader.then(|| health.failures_tolerated().unwrap_or(0)), problems.into())
    }

    /// Describes a lasting stall of this node or of its leader.
    pub(super) fn stall_reason(&self) -> Option<String> {
        let (own, limits) = (self.stalls.progress(), self.leadership.limits());
        if Disk::of(&own, limits).has_lasting_stall() {
            Some(format!("this node's disk does not complete writes: {DISK_REMEDY}"))
        } else if own.leader_stall >= limits.link_failure() {
            Some(format!("the leader's heartbeats arrive, but it does not respond to this node: {LINK_REMEDY}"))
        } else {
            self.commit_stall_reason()
        }
    }

    /// Describes a lasting stall of the leader's log.
    pub(super) fn commit_stall_reason(&self) -> Option<String> {
        let (leader, limits) = ((*self.leadership.known_leader().borrow())?, self.leadership.limits());
        let report = if leader == *self.raft.node_id() {
            self.stalls.progress()
        } else {
            self.network.peer_stats.for_peer(leader).recent_evidence(limits.echo_report_age())?.report
        };
        (report.log_stall >= limits.reported_stall()).then(|| {
            format!("the leader, node {}, commits no entries: check the nodes' disks and links", leader.number())
        })
    }
}

/// Returns the cluster's leader, unless it is the known one. A node with a slow disk needs seconds to store a new vote.
/// Meanwhile, the node reports the previous leader, and a commit index that would hide its own lag.
fn find_other_leader(members: &[NodeState], known_leader: Option<RaftId>) -> Option<&NodeState> {
    let mut leaders = members.iter().filter(|member| member.role == Role::Leader);
    let is_confirmed = leaders.clone().any(|leader| Some(leader.raft_id) == known_leader);
    leaders.next().filter(|_| !is_confirmed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::status::test_node;

    /// Found by simulation seed 874.
    #[test]
    fn other_leader_is_found_unless_the_known_one_still_leads() {
        for (leaders, known, expected) in [
            (&[2][..], Some(2), None),
            (&[2], None, Some(2)),
            (&[2], Some(3), Some(2)),
            (&[2, 3], Some(3), None),
            (&[], Some(3), None),
        ] {
            let role = |id| if leaders.contains(&id) { Role::Leader } else { Role::Follower };
            let members = [1, 2, 3].map(|id| NodeState { role: role(id), ..test_node(id, true) });
            let found = find_other_leader(&members, known.map(RaftId)).map(|leader| leader.id);
            assert_eq!(found, expected, "leaders {leaders:?}, known {known:?}");
        }
    }
}
