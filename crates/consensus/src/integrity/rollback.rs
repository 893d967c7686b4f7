//! Detects a rolled-back data directory: votes and entries that this node acknowledged and no longer has (RULES.md,
//! M102).
//!
//! An operator may revert a data directory or a virtual machine to an older copy. If the node then voted normally, a
//! candidate without the lost entries could win, and granted locks would be lost. After startup, the node therefore
//! queries the other members for what it acknowledged to them. Until it has recovered all of that, it does not
//! campaign, and votes only for candidates that have those entries.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::raft::acknowledgements::PeerAck;
use crate::types::{LeaderId, LogId, RaftId};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum RollbackCheck {
    /// The first round of queries to the other members has not completed yet.
    #[default]
    Pending,
    Intact,
    /// This node no longer has this vote or entry, which it acknowledged.
    RolledBack(PeerAck),
}

/// The result of one round of queries.
#[derive(Debug)]
pub(super) struct AckReports {
    /// The latest acknowledgement from this node that any member has recorded.
    pub(super) latest_ack: Option<PeerAck>,
    /// The most up-to-date last entry among the members that responded.
    pub(super) peers_last_log_id: Option<LogId>,
    pub(super) responders: BTreeSet<RaftId>,
    pub(super) all_responded: bool,
    pub(super) has_leader: bool,
    /// This node's vote and last entry. They must be read after the responses have arrived, so that they include
    /// anything that this node acknowledged in the meantime.
    pub(super) own_vote_and_last_id: (Option<LeaderId>, Option<LogId>),
    /// The monotonic time at the end of the round.
    pub(super) now: Duration,
    /// How long a member with a newer log has to become the leader.
    pub(super) head_start: Duration,
}

impl RollbackCheck {
    /// Returns whether granting this vote could contradict a lost acknowledgement.
    pub(super) fn rejects_vote(self, candidate: LeaderId, last_log_id: Option<LogId>) -> bool {
        match self {
            Self::Pending => true,
            Self::Intact => false,
            Self::RolledBack(ack) => candidate <= ack.leader_id || last_log_id < ack.last_log_id,
        }
    }

    pub(super) fn on_acks(&mut self, reports: &AckReports) {
        let (vote, last) = reports.own_vote_and_last_id;
        if !matches!(self, Self::RolledBack(_)) {
            // Compare the votes first. If this node's vote is higher than the acknowledged one, a shorter log is not a
            // rollback, because a later leader may have truncated it.
            let is_lost = |ack: &PeerAck| (vote, last) < (Some(ack.leader_id), ack.last_log_id);
            *self = reports.latest_ack.filter(is_lost).map_or(Self::Intact, Self::RolledBack);
            if let Self::RolledBack(ack) = self {
                let missing = ack.last_log_id.map_or(0, |id| id.index).saturating_sub(last.map_or(0, |id| id.index));
                tracing::warn!(
                    missing,
                    "this data directory is missing writes that this node has acknowledged to its peers: was it \
                     reverted to an old copy? The node will not vote for a candidate without them"
                );
            }
        }
        if let Self::RolledBack(ack) = *self {
            if !reports.has_leader && reports.all_responded && reports.peers_last_log_id < ack.last_log_id {
                tracing::warn!(
                    "entries that this node acknowledged are missing on every node: continuing without them"
                );
                *self = Self::Intact;
            } else if vote >= Some(ack.leader_id) && last >= ack.last_log_id {
                *self = Self::Intact;
            }
        }
    }
}
