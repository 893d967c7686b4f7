//! Collects the evidence that `leader::health` evaluates, and explains stalls that make this node unready.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::status::NodeState;
use super::{Node, RaftInstance};
use crate::leader::assessment::Problem;
use crate::leader::health::{ClusterHealth, DISK_REMEDY, LINK_REMEDY};
use crate::raft::progress::Evidence;
use crate::types::Role;
use crate::types::term::Term;

impl Node {
    /// Keeps this node from stepping down as the leader, so that a simulation can compare those rules with plain Raft.
    #[doc(hidden)]
    pub fn disable_step_downs(&self) {
        self.instance().failover.are_step_downs_disabled.store(true, Ordering::Relaxed);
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
        let has_leader = self.leadership.known_leader().borrow().is_some();
        let mut catch_up_index = self.leadership.catch_up_index().filter(|_| has_leader);
        let mut members = self.query_members().await;
        let other_leader = members.iter().find(|member| !has_leader && member.role == Role::Leader);
        if let Some(leader) = other_leader {
            let index = leader.progress.as_ref().map_or(leader.applied, |report| report.catch_up_index);
            catch_up_index = Some(index).filter(|index| *index > 0);
        }
        let evidence = members.iter().filter(|member| member.is_up).map(|member| {
            let is_detached = other_leader.is_some() && member.raft_id == *self.raft.node_id();
            (
                member.raft_id,
                Evidence { index: member.applied, report: member.progress.clone(), is_detached, is_approved: false },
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
            (*self.raft.node_id(), self.leadership.recent_evidence(self.leadership.stall_limits().failed));
        let evidence = peers.into_iter().chain([(own, self.stalls.progress().into())]);
        let health = self.stalls.health(evidence.collect(), self.leadership.catch_up_index());
        let has = |problem| health.voters.assessed.get(&own).is_some_and(|own| own.problems.contains(&problem));
        let problems = [
            ("hung_disk", has(Problem::HungDisk)),
            ("slow_disk", has(Problem::SlowDisk)),
            ("full_disk", has(Problem::FullDisk)),
            ("no_descriptors", has(Problem::NoDescriptors)),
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
        let (own, limits) = (self.stalls.progress(), self.leadership.stall_limits());
        if own.disk_stall >= limits.sustained {
            Some(format!("this node's disk does not complete writes: {DISK_REMEDY}"))
        } else if own.leader_stall >= limits.failed {
            Some(format!("the leader's heartbeats arrive, but it does not respond to this node: {LINK_REMEDY}"))
        } else {
            self.commit_stall_reason()
        }
    }

    /// Describes a lasting stall of the leader's log.
    pub(super) fn commit_stall_reason(&self) -> Option<String> {
        let (leader, limits) = ((*self.leadership.known_leader().borrow())?, self.leadership.stall_limits());
        let report = if leader == *self.raft.node_id() {
            self.stalls.progress()
        } else {
            self.network.peer_stats.for_peer(leader).recent_evidence(limits.failed)?.report?
        };
        (report.log_stall >= limits.sustained).then(|| {
            format!("the leader, node {}, commits no entries: check the nodes' disks and links", leader.number())
        })
    }
}
