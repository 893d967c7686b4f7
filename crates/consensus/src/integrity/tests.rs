//! Table tests of [`IntegrityState::step`]. The node under test is node 1 of three voters.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_proto::peer as pb;
use leasehold_state_machine::LeaderStamp;

use super::*;
use crate::apply::state_hashes::StateHash;
use crate::raft::acknowledgements::PeerAck;
use crate::types::Term;

const NO_ACTION: &str = "";

/// Passes each event to a new state, in order, and compares the actions with their expected summary.
#[track_caller]
fn run_steps<'a>(steps: impl IntoIterator<Item = (Event<'a>, &'a str)>) -> IntegrityState {
    let mut state = IntegrityState::new(RaftId(1));
    let summarize = |action: &Action| match action {
        Action::Reject(_) => "reject".to_owned(),
        Action::AllowCampaign(is_allowed) => if *is_allowed { "campaign" } else { "no campaign" }.to_owned(),
        Action::Query(query) => format!("query {query:?}"),
        Action::Stop(marker, _) => format!("stop {marker:?}"),
    };
    for (position, (event, expected)) in steps.into_iter().enumerate() {
        let description = format!("step {position}: {event:?}");
        let actions: Vec<String> = state.step(event).iter().map(summarize).collect();
        assert_eq!(actions.join(", "), expected, "{description}");
    }
    state
}

fn leader(term: u64, node: u64) -> LeaderId {
    LeaderId { term: Term(term), node_id: RaftId(node) }
}

/// Returns the id of an entry that node 2 wrote.
fn entry(term: u64, index: u64) -> Option<LogId> {
    Some(LogId { leader_id: leader(term, 2), index })
}

fn raft_ids(ids: &[u64]) -> BTreeSet<RaftId> {
    ids.iter().copied().map(RaftId).collect()
}

fn vote_request(term: u64, node: u64, last_log_id: Option<LogId>) -> Event<'static> {
    Event::VoteRequested { candidate: leader(term, node), last_log_id }
}

/// Returns reports in which all members state that this node acknowledged entry 100 of term 5. The arguments are this
/// node's current vote term and last entry.
fn ack_reports(vote_term: u64, last_log_id: Option<LogId>) -> AckReports {
    AckReports {
        latest_ack: Some(PeerAck { leader_id: leader(5, 2), last_log_id: entry(5, 100) }),
        peers_last_log_id: entry(5, 100),
        responders: raft_ids(&[2, 3]),
        all_responded: true,
        has_leader: false,
        own_vote_and_last_id: (Some(leader(vote_term, 2)), last_log_id),
        now: Duration::ZERO,
        // Leaves out the check for a newer log, which has its own tests.
        head_start: Duration::ZERO,
    }
}

const ROLLED_BACK: &str = "no campaign, query Acks";

#[test]
fn rollback_is_detected_from_older_vote_or_shorter_log() {
    for (reports, expected) in [
        (ack_reports(5, entry(5, 100)), "campaign"),
        (ack_reports(5, entry(5, 99)), ROLLED_BACK),
        (ack_reports(4, entry(4, 200)), ROLLED_BACK),
        (AckReports { own_vote_and_last_id: (None, None), ..ack_reports(0, None) }, ROLLED_BACK),
        // A later leader has truncated the log.
        (ack_reports(6, entry(4, 89)), "campaign"),
        (AckReports { latest_ack: None, ..ack_reports(1, None) }, "campaign"),
    ] {
        run_steps([(Event::AcksReported(reports), expected)]);
    }
}

#[test]
fn restarted_node_votes_only_after_first_query() {
    run_steps([
        (vote_request(9, 3, entry(9, 900)), "reject"),
        (Event::AcksReported(ack_reports(5, entry(5, 100))), "campaign"),
        (vote_request(1, 3, None), NO_ACTION),
    ]);
}

#[test]
fn query_is_repeated_until_all_respond_or_leader_is_known() {
    let no_response = || AckReports { latest_ack: None, all_responded: false, ..ack_reports(5, entry(5, 99)) };
    run_steps([
        (Event::AcksReported(no_response()), "campaign, query Acks"),
        (vote_request(6, 3, entry(5, 99)), NO_ACTION),
        (Event::AcksReported(ack_reports(5, entry(5, 99))), ROLLED_BACK),
        (vote_request(6, 3, entry(5, 99)), "reject"),
    ]);
    run_steps([(Event::AcksReported(AckReports { has_leader: true, ..no_response() }), "campaign")]);
}

#[test]
fn rolled_back_node_rejects_candidates_without_acked_entries() {
    run_steps([
        (Event::AcksReported(ack_reports(5, entry(5, 90))), ROLLED_BACK),
        (vote_request(5, 2, entry(5, 100)), "reject"),
        (vote_request(6, 3, entry(5, 99)), "reject"),
        (vote_request(6, 3, entry(4, 200)), "reject"),
        (vote_request(6, 3, entry(5, 100)), NO_ACTION),
    ]);
}

#[test]
fn rollback_ends_once_recovered_or_lost_on_every_node() {
    let lost_everywhere = || AckReports { peers_last_log_id: entry(5, 99), ..ack_reports(5, entry(5, 90)) };
    for (reports, expected) in [
        (ack_reports(5, entry(5, 100)), "campaign"),
        (ack_reports(6, entry(6, 90)), "campaign"),
        (ack_reports(6, entry(4, 89)), ROLLED_BACK),
        // The member that reported the acknowledgement has restarted.
        (AckReports { latest_ack: None, ..ack_reports(5, entry(5, 90)) }, ROLLED_BACK),
        (lost_everywhere(), "campaign"),
        (AckReports { all_responded: false, ..lost_everywhere() }, ROLLED_BACK),
        (AckReports { has_leader: true, ..lost_everywhere() }, ROLLED_BACK),
    ] {
        let rollback = Event::AcksReported(ack_reports(5, entry(5, 90)));
        run_steps([(rollback, ROLLED_BACK), (Event::AcksReported(reports), expected)]);
    }
}

/// Returns reports without acknowledgements, `at_s` seconds after the start. This node's log ends at index 90, and those
/// of the members that respond end at the given indexes.
fn log_reports(at_s: u64, last_indexes: &[(u64, u64)]) -> AckReports {
    AckReports {
        latest_ack: None,
        peers_last_log_id: last_indexes.iter().filter_map(|(_, index)| entry(5, *index)).max(),
        responders: last_indexes.iter().map(|(id, _)| RaftId(*id)).collect(),
        all_responded: last_indexes.len() == 2,
        now: Duration::from_secs(at_s),
        head_start: Duration::from_secs(5),
        ..ack_reports(5, entry(5, 90))
    }
}

const DEFERS: &str = "no campaign, query Acks";

#[test]
fn restarted_node_supports_no_candidate_behind_a_responding_member() {
    run_steps([
        (Event::AcksReported(log_reports(0, &[(2, 100), (3, 95)])), DEFERS),
        (vote_request(6, 3, entry(5, 95)), "reject"),
        (vote_request(6, 2, entry(5, 100)), NO_ACTION),
        (Event::AcksReported(AckReports { has_leader: true, ..log_reports(1, &[(2, 100), (3, 95)]) }), DEFERS),
    ]);
    run_steps([(Event::AcksReported(log_reports(0, &[(2, 90), (3, 80)])), "campaign")]);
}

#[test]
fn newer_log_stops_counting_once_it_is_silent_or_matched_or_its_time_has_passed() {
    let caught_up = (Some(leader(5, 2)), entry(5, 100));
    for (reports, expected) in [
        (log_reports(1, &[(3, 90)]), "campaign, query Acks"),
        (AckReports { own_vote_and_last_id: caught_up, ..log_reports(1, &[(2, 100), (3, 90)]) }, "campaign"),
        (log_reports(5, &[(2, 100), (3, 90)]), "campaign"),
    ] {
        run_steps([
            (Event::AcksReported(log_reports(0, &[(2, 100), (3, 90)])), DEFERS),
            (Event::AcksReported(reports), expected),
            (vote_request(6, 3, entry(5, 90)), NO_ACTION),
        ]);
    }
}

#[test]
fn time_of_newer_log_starts_over_once_for_each_member() {
    run_steps([
        (Event::AcksReported(log_reports(0, &[])), "campaign, query Acks"),
        (Event::AcksReported(log_reports(60, &[(2, 100)])), DEFERS),
        (Event::AcksReported(log_reports(65, &[(2, 100)])), "campaign, query Acks"),
        (Event::AcksReported(log_reports(70, &[(2, 100), (3, 90)])), DEFERS),
        (Event::AcksReported(log_reports(71, &[(3, 90)])), "campaign, query Acks"),
        (Event::AcksReported(log_reports(74, &[(2, 100), (3, 90)])), DEFERS),
        (Event::AcksReported(log_reports(75, &[(2, 100), (3, 90)])), "campaign"),
    ]);
}

fn heartbeat(term: u64, node: u64) -> Event<'static> {
    Event::EntriesReceived { leader: leader(term, node), conflict: None }
}

/// Node 2 sends a conflicting entry as the leader of `term`. This node has voted in term 6.
fn conflicting_append(term: u64) -> Event<'static> {
    let conflict = Some(ConflictingEntry { index: 80, own_vote: Some(leader(6, 2)) });
    Event::EntriesReceived { leader: leader(term, 2), conflict }
}

fn leader_report(last_term: u64, followers: &[u64]) -> Event<'static> {
    let (last_writer, followers, voters) = (leader(last_term, 2), raft_ids(followers), raft_ids(&[1, 2, 3]));
    Event::LeaderReported(LeaderReport { leader: RaftId(2), last_writer, followers, voters })
}

#[test]
fn conflicting_leader_is_rejected_for_rest_of_its_term() {
    run_steps([
        (Event::AcksReported(ack_reports(5, entry(5, 100))), "campaign"),
        // A stale leader.
        (conflicting_append(5), NO_ACTION),
        (Event::StreamOpened { leader: RaftId(2) }, NO_ACTION),
        (conflicting_append(6), "reject"),
        (heartbeat(6, 2), "reject"),
        (heartbeat(7, 3), NO_ACTION),
        (Event::StreamOpened { leader: RaftId(3) }, NO_ACTION),
        (Event::StreamOpened { leader: RaftId(2) }, "query Leader"),
        (vote_request(8, 2, entry(6, 90)), "reject"),
        (vote_request(8, 3, entry(6, 90)), NO_ACTION),
    ]);
}

#[test]
fn conflict_is_cleared_once_peer_has_entries_from_later_term() {
    for event in [heartbeat(7, 2), vote_request(8, 2, entry(7, 90)), leader_report(7, &[3])] {
        run_steps([
            (Event::AcksReported(ack_reports(5, entry(5, 100))), "campaign"),
            (conflicting_append(6), "reject"),
            (event, NO_ACTION),
            (Event::StreamOpened { leader: RaftId(2) }, NO_ACTION),
        ]);
    }
}

#[test]
fn node_stops_only_if_conflicting_leader_has_majority_without_it() {
    for (followers, expected) in
        [(&[2][..], "reject"), (&[1, 2], "reject"), (&[4], "reject"), (&[3], "stop LogConflict, reject")]
    {
        run_steps([(conflicting_append(6), "reject"), (leader_report(6, followers), expected)]);
    }
}

/// This node's hash after entry 64 is 7. Nodes 2 and 3 report the given hashes.
fn hash_reports(peer_hashes: [Option<u128>; 2]) -> HashReports {
    let leader = LeaderStamp { term: 1, node: 2 };
    let peer_hashes = peer_hashes.map(|hash| hash.map(|hash| [(64, StateHash { leader, hash })].into()));
    HashReports {
        voters: raft_ids(&[1, 2, 3]),
        own_hashes: [(64, StateHash { leader, hash: 7 })].into(),
        peer_hashes: [RaftId(2), RaftId(3)].into_iter().zip(peer_hashes).collect(),
    }
}

const MISMATCH: &str = "query HashesFrom(64)";

#[test]
fn node_stops_unless_majority_confirms_its_hash() {
    for (peer_hashes, expected) in
        [([Some(7), Some(8)], NO_ACTION), ([Some(8), Some(8)], "stop Diverged"), ([Some(8), Some(9)], "stop Diverged")]
    {
        let reports = hash_reports(peer_hashes);
        run_steps([(Event::HashesReported(&reports), MISMATCH), (Event::MismatchRechecked(&reports), expected)]);
    }
}

#[test]
fn undecided_mismatch_is_rechecked_in_next_round() {
    let (tie, no_response) = (hash_reports([Some(8), None]), hash_reports([None, None]));
    let confirmation = hash_reports([None, Some(7)]);
    for (reports, expected) in [(&no_response, "stop Diverged"), (&confirmation, NO_ACTION)] {
        run_steps([
            (Event::HashesReported(&tie), MISMATCH),
            (Event::MismatchRechecked(&tie), NO_ACTION),
            (Event::HashesReported(reports), MISMATCH),
            (Event::MismatchRechecked(reports), expected),
        ]);
    }
}

#[test]
fn statistics_cover_only_members_that_responded() {
    let reports = hash_reports([Some(7), None]);
    let stats = run_steps([(Event::HashesReported(&reports), NO_ACTION)]).divergence.stats;
    assert_eq!((stats.comparison_count, stats.mismatch_count), (1, 0));
    let agreement = divergence::PeerAgreement { agreed_index: Some(64), mismatch_index: None };
    assert_eq!(stats.members, [(RaftId(2), agreement)].into());
}

#[test]
fn scan_finds_foreign_nodes_and_successor_cluster() {
    let foreign = Some("node 2 at b:7401 belongs to another cluster");
    for (cluster, replaced, is_in_peers, expected, description) in [
        ("own", "older", true, NO_ACTION, None),
        ("other", "older", true, NO_ACTION, foreign),
        ("other", "older", false, NO_ACTION, None),
        ("older", "oldest", true, NO_ACTION, None),
        ("newer", "own", false, "stop Retired", None),
    ] {
        let response = pb::IdentifyResponse {
            node_id: 2,
            cluster_id: Some(cluster.to_owned()),
            members: vec![pb::Member::default()],
            replaced: vec![replaced.to_owned()],
            ..Default::default()
        };
        let responses = &[(is_in_peers.then(|| "b:7401".to_owned()), response)];
        let scan = PeerScan { own_cluster: "own", replaced_clusters: &["older".to_owned()], responses };
        let state = run_steps([(Event::PeersScanned(scan), expected)]);
        assert_eq!(state.foreign_cluster.describe().as_deref(), description, "{cluster}");
    }
}

#[test]
fn replaced_cluster_stops_node_once() {
    let retire = |lost, successor| Event::RetireRequested { own_cluster: "own", lost, successor };
    run_steps([
        (retire("other", "new"), NO_ACTION),
        (retire("own", "own"), NO_ACTION),
        (retire("own", "new"), "stop Retired"),
        (retire("own", "newer"), NO_ACTION),
        (conflicting_append(6), "reject"),
        (leader_report(6, &[3]), "reject"),
    ]);
}
