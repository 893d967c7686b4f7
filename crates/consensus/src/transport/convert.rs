//! Conversions to and from the protobuf messages of the peer protocol.

use bytes::Bytes;
use leasehold_proto::peer as pb;
use leasehold_state_machine::codec;
use openraft::entry::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, ConflictHint, VoteRequest, VoteResponse};

use crate::types::{BatchBytes, Entry, LeaderId, LogId, RaftId, Role, Term, TypeConfig, Vote, decode_membership};

/// A peer message with a missing or invalid field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed peer message: {0}")]
pub(crate) struct MalformedMessage(pub(crate) String);

fn missing_field(field: &str) -> MalformedMessage {
    MalformedMessage(format!("{field} is missing"))
}

pub(crate) fn log_id_to_pb(id: LogId) -> pb::LogId {
    pb::LogId { leader: Some(leader_to_pb(id.leader_id)), index: id.index }
}

pub(crate) fn log_id_from_pb(id: pb::LogId) -> Result<LogId, MalformedMessage> {
    Ok(LogId { leader_id: leader_from_pb(id.leader)?, index: id.index })
}

pub(crate) fn vote_to_pb(vote: Vote) -> pb::Vote {
    pb::Vote { leader: Some(leader_to_pb(vote.leader_id)), committed: vote.committed }
}

pub(crate) fn vote_from_pb(vote: Option<pb::Vote>) -> Result<Vote, MalformedMessage> {
    let vote = vote.ok_or_else(|| missing_field("vote"))?;
    Ok(Vote { leader_id: leader_from_pb(vote.leader)?, committed: vote.committed })
}

fn leader_to_pb(id: LeaderId) -> pb::LeaderId {
    pb::LeaderId { term: id.term.0, node: id.node_id.0 }
}

fn leader_from_pb(id: Option<pb::LeaderId>) -> Result<LeaderId, MalformedMessage> {
    let id = id.ok_or_else(|| missing_field("leader"))?;
    Ok(LeaderId { term: Term(id.term), node_id: RaftId(id.node) })
}

fn entry_to_pb(entry: Entry) -> pb::Entry {
    let payload = match entry.payload {
        EntryPayload::Blank => pb::entry::Payload::Blank(true),
        EntryPayload::Normal(batch) => pb::entry::Payload::Batch(batch.0),
        EntryPayload::Membership(membership) => pb::entry::Payload::Membership(Bytes::from(codec::encode(&membership))),
    };
    pb::Entry { id: Some(log_id_to_pb(entry.log_id)), payload: Some(payload) }
}

fn entry_from_pb(entry: pb::Entry) -> Result<Entry, MalformedMessage> {
    let log_id = log_id_from_pb(entry.id.ok_or_else(|| missing_field("entry.id"))?)?;
    let payload = match entry.payload.ok_or_else(|| missing_field("entry.payload"))? {
        pb::entry::Payload::Blank(_) => EntryPayload::Blank,
        pb::entry::Payload::Batch(bytes) => EntryPayload::Normal(BatchBytes(bytes)),
        pb::entry::Payload::Membership(bytes) => {
            let membership = decode_membership(&bytes);
            EntryPayload::Membership(membership.map_err(|error| MalformedMessage(format!("membership: {error}")))?)
        }
    };
    Ok(Entry { log_id, payload })
}

pub(crate) fn append_to_pb(request: AppendEntriesRequest<TypeConfig>) -> pb::AppendRequest {
    pb::AppendRequest {
        vote: Some(vote_to_pb(request.vote)),
        prev: request.prev_log_id.map(log_id_to_pb),
        entries: request.entries.into_iter().map(entry_to_pb).collect(),
        leader_commit: request.leader_commit.map(log_id_to_pb),
        alone: false,
        stalled_at: 0,
        voter_without_memory: 0,
    }
}

pub(crate) fn append_from_pb(request: pb::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, MalformedMessage> {
    Ok(AppendEntriesRequest {
        vote: vote_from_pb(request.vote)?,
        prev_log_id: request.prev.map(log_id_from_pb).transpose()?,
        entries: request.entries.into_iter().map(entry_from_pb).collect::<Result<_, _>>()?,
        leader_commit: request.leader_commit.map(log_id_from_pb).transpose()?,
    })
}

/// A follower's response to an append: the last durable log id, or the reason for rejecting the entries.
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;

pub(crate) fn append_result_to_pb(result: AppendResult) -> pb::AppendResponse {
    use pb::append_response::Result as R;
    let (result, hint) = match result {
        Ok(last) => (R::Matched(pb::Matched { last: last.map(log_id_to_pb) }), None),
        Err(AppendError::Conflict { log_id, hint }) => (R::Conflict(log_id_to_pb(log_id)), hint),
        Err(AppendError::HigherVote(vote)) => (R::HigherVote(vote_to_pb(vote)), None),
    };
    let conflict_hint =
        hint.map(|hint| pb::ConflictHint { log_ids: hint.log_ids.into_iter().map(log_id_to_pb).collect() });
    pb::AppendResponse { result: Some(result), conflict_hint, ..Default::default() }
}

pub(crate) fn append_result_from_pb(response: pb::AppendResponse) -> Result<AppendResult, MalformedMessage> {
    use pb::append_response::Result as R;
    Ok(match response.result.ok_or_else(|| missing_field("result"))? {
        R::Matched(matched) => Ok(matched.last.map(log_id_from_pb).transpose()?),
        R::Conflict(id) => {
            let log_ids = response.conflict_hint.map(|hint| hint.log_ids.into_iter().map(log_id_from_pb).collect());
            Err(AppendError::Conflict {
                log_id: log_id_from_pb(id)?,
                hint: log_ids.transpose()?.map(ConflictHint::new),
            })
        }
        R::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_pb(Some(vote))?)),
    })
}

pub(crate) fn vote_request_to_pb(request: &VoteRequest<TypeConfig>, pre_vote: bool) -> pb::VoteRequest {
    pb::VoteRequest {
        vote: Some(vote_to_pb(request.vote)),
        last: request.last_log_id.map(log_id_to_pb),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        pre_vote,
    }
}

/// A request does not say which leader transferred its leadership, so a transfer overrides the lease of `own_vote`,
/// whichever leader that is. No guarantee depends on leases.
pub(crate) fn vote_request_from_pb(
    request: pb::VoteRequest,
    own_vote: Vote,
) -> Result<VoteRequest<TypeConfig>, MalformedMessage> {
    let mut vote = VoteRequest::new(vote_from_pb(request.vote)?, request.last.map(log_id_from_pb).transpose()?);
    vote.leadership_transfer_from = request.leadership_transfer.then_some(own_vote);
    Ok(vote)
}

pub(crate) fn vote_response_to_pb(response: &VoteResponse<TypeConfig>) -> pb::VoteResponse {
    pb::VoteResponse {
        vote: Some(vote_to_pb(response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.map(log_id_to_pb),
        unix_ms: 0,
    }
}

pub(crate) fn vote_response_from_pb(response: pb::VoteResponse) -> Result<VoteResponse<TypeConfig>, MalformedMessage> {
    let last = response.last.map(log_id_from_pb).transpose()?;
    Ok(VoteResponse::new(vote_from_pb(response.vote)?, last, response.granted))
}

pub(crate) fn role_to_pb(role: Role) -> pb::Role {
    match role {
        Role::Leader => pb::Role::Leader,
        Role::Follower => pb::Role::Follower,
        Role::Candidate => pb::Role::Candidate,
        Role::Learner => pb::Role::Learner,
    }
}

pub(crate) fn role_from_pb(role: pb::Role) -> Role {
    match role {
        pb::Role::Leader => Role::Leader,
        pb::Role::Follower => Role::Follower,
        pb::Role::Candidate => Role::Candidate,
        pb::Role::Learner | pb::Role::Unspecified => Role::Learner,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::follower::log_id;

    /// Without the hint, a new leader bisects the whole log, in one round trip per step.
    #[test]
    fn conflict_keeps_its_hint() {
        for log_ids in [None, Some(Vec::new()), Some(vec![log_id(1, 7), log_id(2, 9)])] {
            let conflict = Err(AppendError::Conflict { log_id: log_id(3, 20), hint: log_ids.map(ConflictHint::new) });
            assert_eq!(append_result_from_pb(append_result_to_pb(conflict.clone())), Ok(conflict));
        }
    }
}
