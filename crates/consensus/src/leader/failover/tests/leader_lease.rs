//! Runs the measurements and the decision together, on what follower 2 sees of leader 1.

use self::Fact::*;
use super::super::leader_lease::{LeaderLease, cannot_follow};
use super::super::stalls::{Sample, StallTimers};
use super::*;
use crate::raft::stance::StuckReason;
use crate::testing::follower::{log_id, vote};
use crate::types::Vote;

const LEADER: RaftId = RaftId(1);

/// How a sample differs from that of an idle follower under a healthy leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fact {
    /// The leader reports that it commits nothing.
    Stuck,
    /// The leader reports that it has lost its quorum. That does not count as contact.
    NoQuorum,
    /// The leader does not respond to echoes.
    NoEchoes,
    /// The leader responds to forwarded commands.
    Forwards,
    /// No message arrives from the leader.
    Silent,
    /// This node lacks committed entries.
    LacksCommitted,
    /// This node lacks entries that only a stuck leader reports.
    LacksProposed,
    /// An entry has reached this node's disk since the last sample.
    Receives,
    /// This node's disk is syncing a new entry.
    Stores,
    /// This node's disk is syncing although it has the whole log.
    TestsDisk,
    /// This node has not applied a committed entry yet.
    Applies,
    /// The same node leads the next term.
    NextTerm,
    /// This node campaigns.
    Campaigns,
}

/// For how many ms each set of facts holds.
type Script<'a> = &'a [(u64, &'a [Fact])];

/// Returns for how many ms the lease has been void at the end, and whether the node can no longer follow.
fn run(script: Script<'_>) -> (Option<u128>, bool) {
    let (mut timers, mut lease, limits) = (StallTimers::default(), LeaderLease::default(), Limits::new(ms(400), ms(0)));
    let (mut now, mut contact_at, mut stored_index, mut result) = (ms(0), ms(0), 10, (None, false));
    for facts in script.iter().flat_map(|(time, facts)| (0..time / 100).map(move |_| facts)) {
        let has = |fact| facts.contains(&fact);
        now += SAMPLE_INTERVAL;
        if !has(Silent) && !has(NoQuorum) {
            contact_at = now;
        }
        let link = timers.links.entry(LEADER).or_default();
        // An echo is sent again after its timeout of 800 ms.
        if !has(NoEchoes) {
            link.record_response();
        } else if now.as_millis() % 800 == 100 {
            link.record_request();
        }
        stored_index += u64::from(has(Receives));
        let (term, last_index) = (1 + u64::from(has(NextTerm)), stored_index + u64::from(has(Stores)));
        let stuck =
            has(Stuck).then_some(StuckReason::NoCommit { last_index: last_index + u64::from(has(LacksProposed)) });
        let sample = Sample {
            now,
            id: RaftId(2),
            vote: Vote { committed: !has(Campaigns), ..vote(term) },
            leader: Some(LEADER),
            is_leader: false,
            members: (1..=3).map(RaftId).collect(),
            leader_contact_age: Some(now - contact_at),
            stuck: stuck.or(has(NoQuorum).then_some(StuckReason::NoQuorum)),
            last_log: Some(log_id(term, last_index)),
            stored_index,
            commit_index: last_index + u64::from(has(LacksCommitted)),
            applicable_index: stored_index + u64::from(has(Applies)),
            applied_index: stored_index,
            running_sync: (has(Stores) || has(TestsDisk)).then_some(0),
            forwarded_index: if has(Forwards) { now.as_millis() as u64 } else { 0 },
            descriptors: leasehold_platform::descriptors::Supply::Ample,
            is_at_connection_limit: false,
            election_max: ms(400),
            limits,
        };
        let stalls = timers.step(&sample);
        let void_time = lease.step(&sample, stalls).map(|void| (now - void.since).as_millis());
        result = (void_time, cannot_follow(stalls, limits));
    }
    result
}

/// Each row has a script, and for how many ms the lease has been void at its end.
fn check(table: &[(&str, Script<'_>, Option<u128>)]) {
    for (name, script, void_time) in table {
        assert_eq!(run(script).0, *void_time, "{name}");
    }
}

#[test]
fn lease_is_void_under_an_unresponsive_leader() {
    check(&[
        ("a healthy leader", &[(9_000, &[])], None),
        ("a brief outage", &[(1_500, &[NoEchoes])], None),
        ("closed ports", &[(2_000, &[NoEchoes])], Some(400)),
        ("closed ports, while entries arrive", &[(2_000, &[NoEchoes, Receives])], Some(400)),
        ("closed ports, while this node stores", &[(2_000, &[NoEchoes, Stores])], Some(400)),
        ("the ports open again", &[(2_000, &[NoEchoes]), (100, &[])], None),
        ("two echoes queue behind commands", &[(1_600, &[NoEchoes, Forwards])], None),
        ("the third echo fails too", &[(1_700, &[NoEchoes, Forwards])], Some(0)),
        ("silence is left to the election timeout", &[(9_000, &[NoEchoes, Silent])], None),
        ("a leader returns", &[(8_000, &[NoEchoes, Silent]), (1_500, &[NoEchoes])], None),
        ("a new term starts afresh", &[(8_000, &[NoEchoes]), (1_500, &[NoEchoes, NextTerm])], None),
        ("a candidate has no lease", &[(2_000, &[NoEchoes, Campaigns])], None),
    ]);
}

/// Found by simulation seed 40684. The heartbeats stall, and a small entry every 750 ms keeps the election timeout from
/// expiring. The gaps must not restart the stall of the link.
#[test]
fn lease_is_void_under_an_unresponsive_leader_that_sends_only_occasional_entries() {
    let gap: (u64, &[Fact]) = (700, &[NoEchoes, Silent]);
    let entry: (u64, &[Fact]) = (100, &[NoEchoes, Receives]);
    check(&[("occasional entries", &[gap, entry, gap, entry, gap], Some(700))]);
}

#[test]
fn lease_is_void_under_a_stuck_leader_that_is_not_waiting_for_this_node() {
    check(&[
        ("a brief stall", &[(400, &[Stuck])], None),
        ("a lasting stall", &[(500, &[Stuck])], Some(0)),
        ("a lost quorum", &[(500, &[NoQuorum])], Some(0)),
        ("the quorum is back", &[(2_000, &[]), (500, &[NoQuorum]), (100, &[])], None),
        ("this node stores the entry", &[(9_000, &[Stuck, Stores])], None),
        ("this node applies an entry", &[(9_000, &[Stuck, Applies])], None),
        ("this node's disk is busy with something else", &[(500, &[Stuck, TestsDisk])], Some(0)),
        ("work restarts the idle time", &[(300, &[Stuck]), (200, &[Stuck, Stores]), (400, &[Stuck])], None),
        ("a new term restarts it too", &[(500, &[Stuck]), (400, &[Stuck, NextTerm])], None),
    ]);
}

/// Found by simulation seed 30048. The leader needs its own very slow disk, and commits just before each stall would
/// count.
#[test]
fn stalls_that_follow_each_other_add_up() {
    check(&[
        ("1.1 s apart", &[(300, &[Stuck]), (1_100, &[]), (200, &[Stuck])], Some(0)),
        ("1.6 s apart", &[(300, &[Stuck]), (1_600, &[]), (200, &[Stuck])], None),
        ("one commit is no recovery", &[(500, &[Stuck]), (1_500, &[])], Some(1_500)),
        ("a recovery", &[(500, &[Stuck]), (1_600, &[])], None),
    ]);
}

#[test]
fn follower_keeps_the_lease_while_its_catch_up_advances() {
    check(&[
        ("committed entries", &[(9_000, &[Stuck, LacksCommitted, Receives])], None),
        ("proposed entries", &[(9_000, &[Stuck, LacksProposed, Receives])], None),
        ("echoes queue behind the entries", &[(9_000, &[Stuck, NoEchoes, LacksCommitted, Receives])], None),
        ("one append takes 5 s", &[(5_400, &[Stuck, LacksCommitted])], None),
        ("no append arrives", &[(5_500, &[Stuck, LacksCommitted])], Some(0)),
        ("neither appends nor echoes arrive", &[(1_600, &[NoEchoes, LacksCommitted])], Some(0)),
        ("the leader is not stuck without this node", &[(9_000, &[LacksCommitted])], None),
    ]);
}

#[test]
fn node_sends_its_clients_away_if_its_disk_or_its_link_to_the_leader_fails() {
    let table: [(Script<'_>, bool); 5] = [
        (&[(9_000, &[Stuck])], false),
        (&[(1_500, &[NoEchoes])], false),
        (&[(1_600, &[NoEchoes])], true),
        (&[(5_000, &[Stores])], false),
        (&[(5_100, &[Stores])], true),
    ];
    for (script, expected) in table {
        assert_eq!(run(script).1, expected, "{script:?}");
    }
}
