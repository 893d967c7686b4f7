//! Keeps a restarted node from outvoting a running member that has a newer log (RULES.md, M77).
//!
//! Nodes 1 and 2 commit a grant while node 3 is down. Then both stop, and node 2's disk is reverted. Node 1 still has
//! the grant, but its record of node 2's acknowledgements was only in memory, so [`super::rollback`] detects nothing.
//! Nodes 2 and 3 are a majority, and could elect a leader without the grant.
//!
//! A node cannot know whether its own disk was reverted. So after every start, it supports no candidate, itself
//! included, whose log is behind that of a member that responds. Any majority that lacks a committed entry includes the
//! reverted node, so this one rule blocks them all. It never blocks the member with the newest log.
//!
//! That member may be unable to win, for example because its disk hangs. The rule therefore lapses as soon as it stops
//! responding, and otherwise after a bounded time. That time starts over when a member responds for the first time,
//! because there may have been no majority to elect anyone before. It starts over at most once per member.

use std::collections::BTreeSet;
use std::time::Duration;

use super::rollback::AckReports;
use crate::types::{LogId, RaftId};

#[derive(Debug, Default)]
pub(super) struct NewerLogCheck {
    /// The members that have responded since this node started.
    responders: BTreeSet<RaftId>,
    /// The monotonic time at which the rule lapses.
    lapses_at: Duration,
    /// The last entry of the member that this node defers to.
    required_log_id: Option<LogId>,
}

impl NewerLogCheck {
    /// Returns whether this node leaves the election to a member with a newer log.
    pub(super) fn is_deferring(&self) -> bool {
        self.required_log_id.is_some()
    }

    pub(super) fn rejects_vote(&self, candidate_last_log_id: Option<LogId>) -> bool {
        candidate_last_log_id < self.required_log_id
    }

    pub(super) fn on_acks(&mut self, reports: &AckReports) {
        if !reports.responders.is_subset(&self.responders) {
            self.responders.extend(&reports.responders);
            self.lapses_at = reports.now + reports.head_start;
        }
        let (_, own_last_log_id) = reports.own_vote_and_last_id;
        let is_behind = own_last_log_id < reports.peers_last_log_id;
        let has_lapsed = reports.now >= self.lapses_at;
        if self.is_deferring() && is_behind && has_lapsed && !reports.has_leader {
            tracing::warn!(
                "another node has a newer log, but has not become the leader: this node now also votes for candidates \
                 without those entries"
            );
        }
        self.required_log_id = reports.peers_last_log_id.filter(|_| is_behind && !has_lapsed);
    }
}
