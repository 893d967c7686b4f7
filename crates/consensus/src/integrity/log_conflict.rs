//! Detects a leader whose log conflicts with entries that this node has applied (RULES.md, M103).
//!
//! This cannot happen as long as nodes keep the entries that they acknowledged. After a data directory is rolled back,
//! however, a majority may continue without the latest entries while a node that was offline still has them. openraft
//! would truncate that node's log without reverting its state.
//!
//! The majority's log wins: this node abandons its data if a majority of the voters, not counting this node, follows
//! the leader. Until then it rejects that leader, so that neither of two conflicting nodes can lead the other.
//!
//! A conflict applies to one leader in one term, because a leader's log only grows. The same node may be repaired and
//! legitimately lead a later term, so each term is checked separately.

use std::collections::BTreeSet;

use super::{Action, Query};
use crate::storage::stop_marker::StopMarker;
use crate::types::{LeaderId, RaftId};

#[derive(Debug, Default)]
pub(super) struct LogConflictCheck {
    /// The last leader whose log conflicted with this node's. Cleared once that leader's log has changed (see
    /// `recheck`).
    conflicting_leader: Option<LeaderId>,
}

/// An entry from a leader that cannot be in the same log as the entries that this node has applied.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConflictingEntry {
    pub(super) index: u64,
    /// This node's vote, read after the conflict was found. A leader with a lower id is stale.
    pub(super) own_vote: Option<LeaderId>,
}

#[derive(Debug)]
pub(super) struct LeaderReport {
    pub(super) leader: RaftId,
    /// The term and node that wrote the last entry in `leader`'s log.
    pub(super) last_writer: LeaderId,
    /// The members that have replicated `leader`'s log.
    pub(super) followers: BTreeSet<RaftId>,
    /// The voters in this node's membership.
    pub(super) voters: BTreeSet<RaftId>,
}

impl LogConflictCheck {
    pub(super) fn on_stream_opened(&self, leader: RaftId) -> Vec<Action> {
        Vec::from_iter(self.conflicts_with(leader).then_some(Action::Query(Query::Leader)))
    }

    /// After one conflict, rejects the leader for the rest of its term. That includes heartbeats, which contain no
    /// entries: acknowledging them would let it keep its leadership.
    pub(super) fn on_entries(&mut self, leader: LeaderId, conflict: Option<ConflictingEntry>) -> Vec<Action> {
        if !self.recheck(leader.node_id, Some(leader)) {
            // Ignore a leader that is older than this node's vote. Its conflicting entries were never committed.
            let Some(conflict) = conflict.filter(|conflict| conflict.own_vote <= Some(leader)) else {
                return Vec::new();
            };
            tracing::warn!(
                leader = leader.node_id.number(),
                log_index = conflict.index,
                "another node's Raft log conflicts with entries this node has already applied: was a data directory \
                 reverted to an old copy?"
            );
            self.conflicting_leader = Some(leader);
        }
        vec![Action::Reject(rejection_message(leader.node_id))]
    }

    /// Rejects a leader that still has the conflicting log. Also stops this node if a majority of the voters, not
    /// counting this node, follows that leader.
    pub(super) fn on_leader_report(&mut self, own_id: RaftId, report: &LeaderReport) -> Vec<Action> {
        let LeaderReport { leader, last_writer, followers, voters } = report;
        if !self.recheck(*leader, Some(*last_writer)) {
            return Vec::new();
        }
        let rejection = rejection_message(*leader);
        let follows = |voter: &&RaftId| **voter != own_id && (*voter == leader || followers.contains(voter));
        let stop = (2 * voters.iter().filter(follows).count() > voters.len()).then(|| {
            let message = format!(
                "{rejection}, and a majority follows that log. A data directory was reverted to an old copy, and the \
                 cluster has continued without this node's latest entries. Restart this node: it will set its data \
                 aside and rejoin"
            );
            Action::Stop(StopMarker::LogConflict, message)
        });
        stop.into_iter().chain([Action::Reject(rejection)]).collect()
    }

    /// Returns whether `node`, whose last entry was written by `last_writer`, still has the conflicting log. Clears the
    /// conflict if its log has changed. If the new log also conflicts, its first append reveals that.
    pub(super) fn recheck(&mut self, node: RaftId, last_writer: Option<LeaderId>) -> bool {
        self.conflicting_leader.take_if(|leader| leader.node_id == node && Some(*leader) != last_writer);
        self.conflicts_with(node)
    }

    fn conflicts_with(&self, node: RaftId) -> bool {
        self.conflicting_leader.is_some_and(|leader| leader.node_id == node)
    }
}

fn rejection_message(leader: RaftId) -> String {
    format!("node {}'s Raft log conflicts with entries this node has already applied", leader.number())
}
