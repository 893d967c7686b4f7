//! Leaders whose log contradicts what this node has applied (RULES.md, M103).
//!
//! That cannot happen as long as nodes keep what they acknowledged. After an older copy of a data folder was put back, a
//! majority may have gone on without the last entries, while a node that was away still has them. openraft would cut
//! the log of that node back, and leave its tables as they are.
//!
//! What counts is what a majority has. So this node gives its own data up if the leader has a majority without it. Until
//! then it has nothing to do with that leader: of two nodes that contradict each other, neither leads the other one.
//!
//! A conflict belongs to one leader in one term, because a leader's log only grows. The same node may be repaired and
//! lead a later term legitimately, so that term is judged by its own messages.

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

/// Looks at what leaders send. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LogConflictDetector {
    raft: Raft,
    published: Arc<PublishedState>,
    log: LogStore,
    transport: Arc<Transport>,
    /// The last leader whose log conflicted with this node's, until that node shows that it has another log.
    conflicting_leader: Arc<Mutex<Option<LeaderId>>>,
    /// Takes the reason why the data of this node do not count any more.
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

    /// Whether a leader sends entries that contradict this node's. If so, it is rejected for the rest of its term.
    pub(crate) fn detect_in_append(&self, leader: RaftId, message: &pb::AppendRequest) -> bool {
        // openraft refuses a message that it cannot read.
        let Ok(vote) = vote_from_pb(message.vote) else { return false };
        // Its heartbeats name no entries, and their stream may be open already. They would keep it in office.
        if self.has_known_conflict(vote) {
            return true;
        }
        let applied = *self.published.applied.borrow();
        // Nearly all messages go on where the tables end, or later.
        message.prev.as_ref().is_none_or(|prev| prev.index <= applied) && {
            let entries = message.entries.iter().filter_map(|entry| entry.id.as_ref());
            self.detect_in_entries(
                leader,
                vote,
                message.prev.as_ref().into_iter().chain(entries).filter_map(entry_id_from_pb),
            )
        }
    }

    /// The same for entries that it has.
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
            // It led once, and what nobody else has of its log was never committed.
            return false;
        }
        let Some(applied) = self.published.state.read().applied() else { return false };
        let is_conflicting = |entry: &EntryId| {
            // An error means that the log cannot be read, which openraft will notice.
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

    /// Whether the candidate is the conflicting leader, and its log still ends in an entry of that term.
    pub(crate) fn rejects_vote(&self, request: &VoteRequest<TypeConfig>) -> bool {
        self.still_conflicts(request.vote.leader_id.node_id, request.last_log_id.map(|last| last.leader_id))
    }

    /// Rejects a leader whose log is known to conflict. If it has a majority without this node, this node stops.
    pub(crate) async fn check_leader(&self, leader: RaftId) -> Result<(), Status> {
        if self.conflicting_leader.lock().is_none_or(|conflicting| conflicting.node_id != leader) {
            return Ok(());
        }
        let membership = membership::latest(&self.raft);
        // If the leader's current log is unknown, its stream opens, and the vote in each message decides.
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

    /// Whether `node`, whose last entry is by `last_writer`, has the log that conflicted. Clears the conflict if that
    /// node has another log. If the new log conflicts too, its first append shows that.
    fn still_conflicts(&self, node: RaftId, last_writer: Option<LeaderId>) -> bool {
        let mut conflicting = self.conflicting_leader.lock();
        conflicting.take_if(|conflicting| conflicting.node_id == node && Some(*conflicting) != last_writer);
        conflicting.is_some_and(|conflicting| conflicting.node_id == node)
    }
}
