//! The types that openraft is configured with, and conversions to and from the state machine's types.

use std::collections::BTreeSet;
use std::{fmt, io};

use bytes::Bytes;
use leasehold_state_machine::codec::{self, DecodeError};
use leasehold_state_machine::{EntryId, LeaderStamp, Outcome};
use openraft::entry::EntryPayload;
use openraft::raft::responder::Responder;
use serde::{Deserialize, Serialize};

use crate::types::runtime::Runtime;
use crate::types::{RaftId, Term};

/// Identifies a leader by its term and Raft id, like `LeaderStamp`. Each batch carries the `LeaderStamp` of the leader
/// that assigned its log time. Comparing that with the entry's `LeaderId` shows whether the same leader also wrote the
/// entry.
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<Term, RaftId>;
pub(crate) type LogId = openraft::impls::LogId<LeaderId>;
pub(crate) type Vote = openraft::impls::Vote<LeaderId>;
pub(crate) type Payload = EntryPayload<BatchBytes, Membership>;
pub(crate) type Entry = openraft::impls::Entry<LeaderId, Payload>;
pub(crate) type Membership = openraft::Membership<RaftId, Member>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;

/// A node's record in the membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Member {
    /// The peer address of the node when it joined.
    pub peer_address: String,
    /// The client address of the node when it joined.
    pub client_address: String,
    /// The random number that identifies the node's data directory. A wiped or swapped directory has a different one.
    pub incarnation: u64,
    /// The highest format level that the node supported when it joined. A new cluster starts at the minimum over its
    /// members.
    pub level_max: u32,
}

/// Decodes a membership from a log, a snapshot or a peer. Rejects a membership without voters, because openraft would
/// treat any set of nodes as a quorum. openraft itself rejects voters that are not members.
pub(crate) fn decode_membership(bytes: &[u8]) -> Result<Membership, DecodeError> {
    let membership: Membership = codec::decode(bytes)?;
    let configs = membership.get_joint_config();
    if configs.is_empty() || configs.iter().any(BTreeSet::is_empty) {
        return Err(DecodeError::Malformed("a membership without voters".to_owned()));
    }
    Ok(membership)
}

/// Returns the voters with their records.
pub(crate) fn voter_members(membership: &Membership) -> impl Iterator<Item = (RaftId, &Member)> {
    membership.voter_ids().filter_map(|id| Some((id, membership.get_node(&id)?)))
}

/// The bytes of one batch of commands, encoded once by the leader's proposer.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchBytes(pub(crate) Bytes);

impl fmt::Debug for BatchBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BatchBytes({})", self.0.len())
    }
}

impl fmt::Display for BatchBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}

/// The result of applying an entry: one outcome per command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcomes(pub(crate) Vec<Outcome>);

/// Runs a closure with the result of a write, in the apply task.
pub(crate) struct Callback<T>(pub(crate) Box<dyn FnOnce(T) + Send>);

impl<T: Send + 'static> Responder<TypeConfig, T> for Callback<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

/// openraft's type parameters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = BatchBytes;
    type R = Outcomes;
    type NodeId = RaftId;
    type Node = Member;
    type Term = Term;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<RaftId, Member>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = Runtime;
    type Responder<T: openraft::OptionalSend + 'static> = Callback<T>;
    type Batch<T: openraft::OptionalSend + 'static> = openraft::impls::InlineBatch<T>;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(crate) fn leader_stamp(leader: LeaderId) -> LeaderStamp {
    LeaderStamp { term: leader.term.0, node: leader.node_id.0 }
}

pub(crate) fn leader_id(stamp: LeaderStamp) -> LeaderId {
    LeaderId { term: Term(stamp.term), node_id: RaftId(stamp.node) }
}

pub(crate) fn entry_id(id: LogId) -> EntryId {
    EntryId { leader: leader_stamp(id.leader_id), index: id.index }
}

pub(crate) fn log_id(id: EntryId) -> LogId {
    LogId { leader_id: leader_id(id.leader), index: id.index }
}

/// A node's Raft role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// The leader of the current term.
    Leader,
    /// A voter that follows a leader or is waiting for one.
    #[default]
    Follower,
    /// A voter that has started an election.
    Candidate,
    /// A member that replicates the log but does not vote.
    Learner,
}

/// Converts the membership recorded in the state to openraft's type.
pub(crate) fn stored_membership(recorded: Option<(EntryId, &[u8])>) -> io::Result<StoredMembership> {
    let Some((entry, encoded)) = recorded else { return Ok(StoredMembership::default()) };
    let membership = decode_membership(encoded)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("recorded membership: {error}")))?;
    Ok(StoredMembership::new(Some(log_id(entry)), membership))
}

/// Returns whether `entry` cannot be in the same log as `applied`. Leader ids never decrease within a log, so the
/// entries of a later leader follow all those of an earlier one.
pub(crate) fn conflicts_with_applied(entry: EntryId, applied: EntryId) -> bool {
    entry.index < applied.index && entry.leader > applied.leader || entry.index == applied.index && entry != applied
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn decode_error(configs: Vec<BTreeSet<RaftId>>) -> String {
        // Encode directly to bypass openraft's validation, as bytes from a log or a peer do.
        let bytes =
            codec::encode(&UncheckedMembership { configs, nodes: BTreeMap::from([(RaftId(1), Member::default())]) });
        decode_membership(&bytes).unwrap_err().to_string()
    }

    /// Has the same encoding as a membership.
    #[derive(Serialize)]
    struct UncheckedMembership {
        configs: Vec<BTreeSet<RaftId>>,
        nodes: BTreeMap<RaftId, Member>,
    }

    /// With no voters, openraft treats any set of nodes as a quorum, so a single node could commit anything.
    #[test]
    fn membership_without_voters_is_rejected() {
        assert!(decode_error(Vec::new()).contains("without voters"));
        assert!(decode_error(vec![BTreeSet::from([RaftId(1)]), BTreeSet::new()]).contains("without voters"));
    }

    #[test]
    fn voter_missing_from_members_is_rejected() {
        assert!(
            decode_error(vec![BTreeSet::from([RaftId(1)]), BTreeSet::from([RaftId(1), RaftId(2)])])
                .contains("Node 2 not found")
        );
    }

    #[test]
    fn valid_membership_round_trips() {
        let nodes = BTreeMap::from([
            (RaftId(1), Member::default()),
            (RaftId(2), Member::default()),
            (RaftId(3), Member::default()),
        ]);
        let membership =
            Membership::new(vec![BTreeSet::from([RaftId(1), RaftId(2)]), BTreeSet::from([RaftId(2)])], nodes).unwrap();
        assert_eq!(decode_membership(&codec::encode(&membership)), Ok(membership));
    }

    fn entry(term: u64, index: u64) -> EntryId {
        EntryId { leader: LeaderStamp { term, node: 1 }, index }
    }

    #[test]
    fn later_leader_entry_at_or_before_applied_index_conflicts() {
        let applied = entry(5, 100);
        for other in [entry(6, 100), entry(6, 80), entry(4, 100)] {
            assert!(conflicts_with_applied(other, applied), "{other:?}");
        }
        for same in [entry(5, 100), entry(5, 99), entry(3, 80), entry(6, 101), entry(4, 101)] {
            assert!(!conflicts_with_applied(same, applied), "{same:?}");
        }
    }
}
