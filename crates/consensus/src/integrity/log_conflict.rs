//! Detects a leader whose log conflicts with entries that this node has applied (RULES.md, M103).
//!
//! This cannot happen as long as nodes keep the entries that they acknowledged. After a data directory is rolled back,
//! however, a majority may continue without the latest entries while a node that was offline still has them. openraft
//! would truncate that node's log without reverting its state.
//!
//! The majority's log wins: this node abandons its data if the leader has a majority without it. Until then it rejects
//! that leader, so that neither of two conflicting nodes can lead the other.
//!
//! A conflict applies to one leader in one term, because a leader's log only grows. The same node may be repaired and
//! legitimately lead a later term, so each term is checked separately.

use std::sync::Arc;

use leasehold_proto::peer as pb;
use leasehold_state_machine::EntryId;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use crate::apply::published::PublishedState;
use crate::raft::{Raft, membership};
use crate::storage::log::LogStore;
use crate::transport::Transport;
use crate::transport::convert::{log_id_from_pb, vote_from_pb};
use crate::types::{LeaderId, RaftId, TypeConfig, Vote, conflicts_with_applied, log_id, node_number};

fn entry_id_from_pb(id: &pb::LogId) -> Option<EntryId> {
    let leader = id.leader?;
    let leader = leasehold_state_machine::LeaderStamp { term: leader.term, node: leader.node };
    Some(EntryId { leader, index: id.index })
}

/// Checks incoming appends and snapshots for log conflicts. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LogConflictDetector {
    raft: Raft,
    published: Arc<PublishedState>,
    log: LogStore,
    transport: Arc<Transport>,
    /// The last leader whose log conflicted with this node's. Cleared once that node turns out to have a different log.
    conflicting_leader: Arc<Mutex<Option<LeaderId>>>,
    /// Set to the reason once this node must abandon its data.
    conflict_reason: watch::Sender<Option<String>>,
}

impl LogConflictDetector {
    pub(crate) fn new(
        raft: Raft,
        published: Arc<PublishedState>,
        log: LogStore,
        transport: Arc<Transport>,
        conflict_reason: watch::Sender<Option<String>>,
    ) -> Self {
        Self { raft, published, log, transport, conflicting_leader: Arc::default(), conflict_reason }
    }

    /// Returns whether an append conflicts with the entries that this node has applied. If so, the leader is rejected
    /// for the rest of its term.
    pub(crate) fn detect_in_append(&self, leader: RaftId, message: &pb::AppendRequest) -> bool {
        // A malformed message is rejected later, when it is converted for openraft.
        let Ok(vote) = vote_from_pb(message.vote) else { return false };
        // Heartbeats contain no entries, and their stream may already be open. Acknowledging them would let the
        // conflicting leader keep its leadership.
        if self.has_known_conflict(vote) {
            return true;
        }
        let applied = *self.published.applied.borrow();
        // Fast path: almost all messages start after the last applied entry.
        message.prev.as_ref().is_none_or(|prev| prev.index <= applied) && {
            let entries = message.entries.iter().filter_map(|entry| entry.id.as_ref());
            self.detect_in_entries(
                leader,
                vote,
                message.prev.as_ref().into_iter().chain(entries).filter_map(entry_id_from_pb),
            )
        }
    }

    /// Like `detect_in_append`, for any entries that are known to be in the leader's log.
    pub(crate) fn detect_in_entries(
        &self,
        leader: RaftId,
        vote: Vote,
        entries: impl IntoIterator<Item = EntryId>,
    ) -> bool {
        if self.has_known_conflict(vote) {
            return true;
        }
        if self.log.vote_and_last().0 > Some(vote.leader_id) {
            // The sender is a stale leader. Entries that only it has were never committed.
            return false;
        }
        let Some(applied) = self.published.state.read().applied() else { return false };
        let is_conflicting = |entry: &EntryId| {
            // An error means that the log is unreadable, which openraft will detect.
            entry.index <= applied.index
                && (conflicts_with_applied(*entry, applied) || self.log.conflicts_with(log_id(*entry)).unwrap_or(false))
        };
        let Some(conflict) = entries.into_iter().find(is_conflicting) else { return false };
        tracing::warn!(
            leader = node_number(leader),
            log_index = conflict.index,
            "another node's Raft log conflicts with entries this node has already applied: was a data directory \
             reverted to an old copy?"
        );
        *self.conflicting_leader.lock() = Some(vote.leader_id);
        true
    }

    /// Returns whether the candidate is the conflicting leader and its log still ends with an entry from that term.
    pub(crate) fn rejects_vote(&self, request: &VoteRequest<TypeConfig>) -> bool {
        self.still_conflicts(request.vote.leader_id.node_id, request.last_log_id.map(|last| last.leader_id))
    }

    /// Rejects a leader whose log is known to conflict. If that leader has a majority without this node, also stops
    /// this node.
    pub(crate) async fn check_leader(&self, leader: RaftId) -> Result<(), Status> {
        if self.conflicting_leader.lock().is_none_or(|conflicting| conflicting.node_id != leader) {
            return Ok(());
        }
        let membership = membership::latest(&self.raft);
        // If the leader's current log cannot be determined, let the stream open. Each message is then checked by its
        // vote.
        let Some(member) = membership.get_node(&leader) else { return Ok(()) };
        let response = self.transport.identify(&self.transport.address_book.address(leader, member)).await;
        let Some(response) = response.ok().filter(|response| response.node_id == leader) else { return Ok(()) };
        let Some(Ok(last)) = response.last.map(log_id_from_pb) else { return Ok(()) };
        if !self.still_conflicts(leader, Some(last.leader_id)) {
            return Ok(());
        }
        let rejection =
            format!("node {}'s Raft log conflicts with entries this node has already applied", node_number(leader));
        let own = *self.raft.node_id();
        let follows = |voter: &RaftId| *voter != own && (*voter == leader || response.followers.contains(voter));
        if 2 * membership.voter_ids().filter(follows).count() > membership.voter_ids().count() {
            let reason = format!(
                "{rejection}, and a majority follows that log. A data directory was reverted to an old copy, and the \
                 cluster has continued without this node's latest entries. Restart this node: it will set its data \
                 aside and rejoin"
            );
            self.conflict_reason.send_if_modified(|current| current.replace(reason).is_none());
        }
        Err(Status::failed_precondition(rejection))
    }

    fn has_known_conflict(&self, leader: Vote) -> bool {
        self.still_conflicts(leader.leader_id.node_id, Some(leader.leader_id))
    }

    /// Returns whether `node`, whose last entry was written by `last_writer`, still has the conflicting log. Clears the
    /// conflict if its log has changed. If the new log also conflicts, its first append reveals that.
    fn still_conflicts(&self, node: RaftId, last_writer: Option<LeaderId>) -> bool {
        let mut conflicting = self.conflicting_leader.lock();
        conflicting.take_if(|conflicting| conflicting.node_id == node && Some(*conflicting) != last_writer);
        conflicting.is_some_and(|conflicting| conflicting.node_id == node)
    }
}
