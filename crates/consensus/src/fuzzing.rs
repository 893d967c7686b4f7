//! This crate's fuzz targets (`tests/fuzz`), and seed inputs built from valid data.
//!
//! Compiled only for tests and with `--cfg fuzzing`, and not part of release builds.

use bytes::Bytes;
use leasehold_proto::peer as pb;
use leasehold_state_machine::{ClusterId, Outcome, codec};
use openraft::entry::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest, VoteResponse};
use prost::Message;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::integrity::driver::hashes;
use crate::leader::forward;
use crate::storage::identity::Identity;
use crate::storage::log::fuzzing as log_store;
use crate::transport::{
    CLUSTER_HEADER, FROM_HEADER, PeerId, TO_HEADER, convert, parse_cluster_header, parse_peer_header,
};
use crate::types::{BatchBytes, Entry, LeaderId, LogId, Member, Membership, RaftId, Term, Vote};

/// A fuzz target: its name, a function that runs an input and returns whether it was valid, and a function that returns
/// seeds.
pub type Target = (&'static str, fn(&[u8]) -> bool, fn() -> Vec<Vec<u8>>);

/// All fuzz targets of this crate.
pub const TARGETS: &[Target] = &[
    ("log_records", log_store::fuzz_records, log_store::record_seeds),
    ("log_marks", log_store::fuzz_marker, log_store::marker_seeds),
    ("log_files", log_store::fuzz_segment, log_store::segment_seeds),
    ("memberships", fuzz_membership, membership_seeds),
    ("identities", fuzz_identity, identity_seeds),
    ("peer_messages", fuzz_peer_message, peer_message_seeds),
    ("peer_headers", fuzz_peer_header, peer_header_seeds),
];

const LEADER: LeaderId = LeaderId { term: Term(3), node_id: RaftId(1) };

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LEADER, index }
}

fn sample_vote() -> Vote {
    Vote { leader_id: LEADER, committed: true }
}

fn sample_membership() -> Membership {
    let member = |id: u64| Member {
        peer_address: format!("node-{id}:7401"),
        client_address: format!("node-{id}:7400"),
        incarnation: id << 40,
        level_max: 2,
    };
    let nodes = (1..=3).map(|id| (RaftId(id), member(id))).collect::<std::collections::BTreeMap<_, _>>();
    Membership::new(vec![[RaftId(1), RaftId(2), RaftId(3)].into()], nodes).expect("all voters are members")
}

/// Returns entries of every kind.
pub(crate) fn sample_entries() -> Vec<Entry> {
    let batch = codec::encode_batch(leasehold_state_machine::LogTime(5), crate::types::leader_stamp(LEADER), &[]);
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(BatchBytes(batch)),
        EntryPayload::Membership(sample_membership()),
        EntryPayload::Normal(BatchBytes(Bytes::from(vec![7; 100]))),
    ];
    payloads.into_iter().zip(1..).map(|(payload, index)| Entry { log_id: log_id(index), payload }).collect()
}

/// Decodes a membership in the encoding used by log entries, checkpoints and snapshots.
fn fuzz_membership(data: &[u8]) -> bool {
    let id = leasehold_state_machine::EntryId::default();
    let Ok(stored) = crate::types::stored_membership(Some((id, data))) else { return false };
    let membership = stored.membership();
    let round_tripped = codec::decode::<Membership>(&codec::encode(membership));
    assert_eq!(round_tripped.as_ref(), Ok(membership));
    let voters = membership.voter_ids().count();
    assert!(voters <= membership.nodes().count(), "a voter is not a member: {membership:?}");
    true
}

fn membership_seeds() -> Vec<Vec<u8>> {
    let joint = Membership::new(vec![[RaftId(1), RaftId(2)].into(), [RaftId(2), RaftId(3)].into()], sample_members())
        .expect("all voters are members");
    vec![codec::encode(&sample_membership()), codec::encode(&joint)]
}

fn sample_members() -> std::collections::BTreeMap<RaftId, Member> {
    sample_membership().nodes().map(|(id, member)| (*id, member.clone())).collect()
}

/// Decodes the payload of the identity file.
fn fuzz_identity(data: &[u8]) -> bool {
    let Ok(identity) = codec::decode::<Identity>(data) else { return false };
    assert_eq!(codec::decode::<Identity>(&codec::encode(&identity)), Ok(identity));
    true
}

fn identity_seeds() -> Vec<Vec<u8>> {
    let identity = |cluster| codec::encode(&Identity { node_id: RaftId(2), incarnation: 77, cluster });
    vec![identity(None), identity(Some(ClusterId(1 << 100)))]
}

/// Decodes a peer message, whose type is selected by the first byte. A valid message must survive a round trip.
fn fuzz_peer_message(data: &[u8]) -> bool {
    let Some((kind, bytes)) = data.split_first() else { return false };
    match kind % 9 {
        0 => check_append_request(bytes),
        1 => check_append_response(bytes),
        2 => check_vote_request(bytes),
        3 => check_vote_response(bytes),
        4 => check_forward_request(bytes),
        5 => check_forward_response(bytes),
        6 => check_snapshot_chunk(bytes),
        7 => check_transfer_leader_request(bytes),
        _ => check_state_hashes_response(bytes),
    }
}

fn check_append_request(bytes: &[u8]) -> bool {
    let Some(Ok(request)) = pb::AppendRequest::decode(bytes).ok().map(convert::append_from_pb) else { return false };
    for entry in &request.entries {
        if let EntryPayload::Normal(batch) = &entry.payload {
            let _ = codec::decode_batch(&batch.0);
        }
    }
    let text = format!("{request:?}");
    let round_tripped = convert::append_from_pb(convert::append_to_pb(request));
    assert_eq!(round_tripped.map(|request| format!("{request:?}")), Ok(text));
    true
}

fn check_append_response(bytes: &[u8]) -> bool {
    let response = pb::AppendResponse::decode(bytes).ok().map(convert::append_result_from_pb);
    let Some(Ok(response)) = response else { return false };
    let text = format!("{response:?}");
    let round_tripped = convert::append_result_from_pb(convert::append_result_to_pb(response));
    assert_eq!(round_tripped.map(|response| format!("{response:?}")), Ok(text));
    true
}

fn check_vote_request(bytes: &[u8]) -> bool {
    let Ok(message) = pb::VoteRequest::decode(bytes) else { return false };
    let pre_vote = message.pre_vote;
    let Ok(request) = convert::vote_request_from_pb(message, sample_vote()) else { return false };
    let round_tripped = convert::vote_request_from_pb(convert::vote_request_to_pb(&request, pre_vote), sample_vote());
    assert_eq!(round_tripped, Ok(request));
    true
}

fn check_vote_response(bytes: &[u8]) -> bool {
    let Some(Ok(response)) = pb::VoteResponse::decode(bytes).ok().map(convert::vote_response_from_pb) else {
        return false;
    };
    assert_eq!(convert::vote_response_from_pb(convert::vote_response_to_pb(&response)), Ok(response));
    true
}

fn check_forward_request(bytes: &[u8]) -> bool {
    let Ok(message) = pb::ForwardRequest::decode(bytes) else { return false };
    let decoded = |forwarded: &pb::ForwardedCommand| codec::decode_command(&forwarded.command).is_ok();
    !message.commands.is_empty() && message.commands.iter().all(decoded)
}

fn check_forward_response(bytes: &[u8]) -> bool {
    let Ok(message) = pb::ForwardResponse::decode(bytes) else { return false };
    let is_valid = !message.outcomes.is_empty();
    for response in message.outcomes {
        let result = forward::result_from_pb(response.result);
        assert_eq!(forward::result_from_pb(forward::result_to_pb(response.id, result.clone()).result), result);
    }
    is_valid
}

fn check_snapshot_chunk(bytes: &[u8]) -> bool {
    match pb::SnapshotChunk::decode(bytes).ok().and_then(|chunk| chunk.part) {
        Some(pb::snapshot_chunk::Part::Head(head)) => convert::vote_from_pb(head.vote).is_ok(),
        Some(pb::snapshot_chunk::Part::Data(_)) => true,
        None => false,
    }
}

fn check_transfer_leader_request(bytes: &[u8]) -> bool {
    let Ok(message) = pb::TransferLeaderRequest::decode(bytes) else { return false };
    convert::vote_from_pb(message.from).is_ok() && message.last.map(convert::log_id_from_pb).transpose().is_ok()
}

fn check_state_hashes_response(bytes: &[u8]) -> bool {
    let Ok(message) = pb::StateHashesResponse::decode(bytes) else { return false };
    let hash_count = message.hashes.len();
    hashes::from_pb(message).len() <= hash_count
}

fn peer_message_seeds() -> Vec<Vec<u8>> {
    let append = AppendEntriesRequest {
        vote: sample_vote(),
        prev_log_id: Some(log_id(0)),
        entries: sample_entries(),
        leader_commit: Some(log_id(2)),
    };
    let mut request = VoteRequest::new(sample_vote(), Some(log_id(9)));
    request.leadership_transfer_from = Some(sample_vote());
    let command = leasehold_state_machine::Command {
        redis_sender: None,
        principal: None,
        not_after: None,
        operation: leasehold_state_machine::Operation::Tick,
    };
    let command = pb::ForwardedCommand { id: 1, command: codec::encode_command(&command) };
    let outcome = forward::result_to_pb(1, crate::leader::queue::ProposalResult::Applied(Outcome::Done));
    let busy = forward::result_to_pb(2, crate::leader::queue::ProposalResult::Busy);
    let head = pb::snapshot_chunk::Part::Head(pb::SnapshotHead { vote: Some(convert::vote_to_pb(sample_vote())) });
    let data = pb::snapshot_chunk::Part::Data(Bytes::from_static(b"LHSNAPSH"));
    let from = Some(convert::vote_to_pb(sample_vote()));
    let last = Some(convert::log_id_to_pb(log_id(3)));
    let hash = pb::StateHash { index: 64, high: 1, low: 2, leader: None };
    let mut seeds = vec![
        (0, convert::append_to_pb(append).encode_to_vec()),
        (2, convert::vote_request_to_pb(&request, true).encode_to_vec()),
        (3, convert::vote_response_to_pb(&VoteResponse::new(sample_vote(), Some(log_id(1)), true)).encode_to_vec()),
        (4, pb::ForwardRequest { commands: vec![command], awaited_index: 0 }.encode_to_vec()),
        (5, pb::ForwardResponse { outcomes: vec![outcome, busy], applied_index: 0 }.encode_to_vec()),
        (6, pb::SnapshotChunk { part: Some(head) }.encode_to_vec()),
        (6, pb::SnapshotChunk { part: Some(data) }.encode_to_vec()),
        (7, pb::TransferLeaderRequest { from, to: 2, last, automatic: false }.encode_to_vec()),
        (8, pb::StateHashesResponse { hashes: vec![hash] }.encode_to_vec()),
    ];
    let responses = [
        Ok(Some(log_id(4))),
        Err(AppendError::Conflict { log_id: log_id(4), hint: None }),
        Err(AppendError::HigherVote(sample_vote())),
    ];
    seeds.extend(responses.into_iter().map(|response| (1, convert::append_result_to_pb(response).encode_to_vec())));
    seeds.into_iter().map(|(kind, bytes)| [vec![kind], bytes].concat()).collect()
}

/// Parses the headers of a peer message: sender, recipient and cluster, one per line.
fn fuzz_peer_header(data: &[u8]) -> bool {
    let mut metadata = MetadataMap::new();
    for (header, value) in [FROM_HEADER, TO_HEADER, CLUSTER_HEADER].into_iter().zip(data.split(|byte| *byte == b'\n')) {
        let Ok(value) = MetadataValue::<Ascii>::try_from(value) else { return false };
        metadata.insert(header, value);
    }
    let peers = (parse_peer_header(&metadata, FROM_HEADER), parse_peer_header(&metadata, TO_HEADER));
    let cluster = parse_cluster_header(&metadata);
    let (Ok(from), Ok(to), Ok(cluster)) = (&peers.0, &peers.1, &cluster) else { return false };
    for name in [from, to] {
        let header = name.to_header();
        assert_eq!(header.to_str().ok().and_then(PeerId::parse), Some(*name));
    }
    if let Some(cluster) = cluster {
        let value = cluster.to_string().parse().expect("hexadecimal digits are ASCII");
        metadata.insert(CLUSTER_HEADER, value);
        assert!(matches!(parse_cluster_header(&metadata), Ok(Some(again)) if again == *cluster));
    }
    true
}

fn peer_header_seeds() -> Vec<Vec<u8>> {
    let [from, to] = [(1, 77), (u64::MAX, u64::MAX)]
        .map(|(node, incarnation)| PeerId { node: RaftId(node), incarnation }.to_header());
    let seed = [from.as_bytes(), to.as_bytes(), ClusterId(1 << 90).to_string().as_bytes()].join(&b'\n');
    vec![seed, [from.as_bytes(), to.as_bytes()].join(&b'\n')]
}

#[cfg(test)]
#[path = "../../../tests/fuzz/src/replay.rs"]
mod replay;

#[test]
fn fuzz_corpus_replays_without_panic() {
    let fuzz_dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz");
    replay::replay_corpus(&fuzz_dir, TARGETS);
}
