//! Tests that a healthy majority grants, whatever faults the other nodes have.

use anyhow::Result;
use serde_json::Value;

use crate::run::passing_cases;

/// Runs only rounds of these faults, on three nodes at one site.
fn majority_cases(seed: u64, rounds: u64, without: &str) -> Result<Value> {
    let only_rounds =
        "--steps 1 --clients 4 --persistent none --backlog none --ask none --once --voters 3 --round-trip 0";
    let without = format!("{without},mtu-black-hole,deaf,mute,isolate,delay,kill,power-cut,slow-disk");
    passing_cases(&format!("--seed {seed} {only_rounds} --rounds {rounds} --without {without}"))
}

/// The leader loses its link to one follower, and then its disk.
#[test]
fn followers_replace_a_leader_that_cannot_know_whether_they_could() {
    let cases = majority_cases(22, 3, "closed-ports").unwrap();
    assert!(cases["healthy majority/rounds with several faults on the leader"].as_u64() > Some(0), "{cases}");
}

/// The ports of six leaders are closed in turn.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn earlier_faults_do_not_delay_the_replacement_of_a_leader() {
    let cases = majority_cases(3, 6, "disk-pause").unwrap();
    assert_eq!(cases["healthy majority/fifth or later rounds"], 2, "{cases}");
}

/// The only node that can win has just lost its own leadership. Its successor has a very slow disk, and commits
/// just often enough to renew its lease.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn former_leader_does_not_hold_up_the_next_election() {
    let cases = passing_cases("--seed 20527 --once").unwrap();
    assert!(cases["healthy majority/rounds with several faults on the leader"].as_u64() > Some(1), "{cases}");
}

/// At distant sites, a leader that needs its own very slow disk commits just before each stall would count.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn leader_that_commits_too_rarely_for_any_client_is_replaced() {
    let cases = passing_cases("--seed 30048 --once").unwrap();
    assert!(cases["healthy majority/fifth or later rounds"].as_u64() > Some(0), "{cases}");
}

/// The leader's heartbeats stall, but a small entry every 750 ms keeps one follower's election timeout from expiring.
/// The other follower lags. The faults hit at a different moment for each number of steps.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn unreachable_leader_that_sends_only_occasional_entries_is_replaced() {
    for steps in [100, 200, 300, 450, 500] {
        let cases = passing_cases(&format!("--seed 40684 --steps {steps} --once")).unwrap();
        for case in ["several faults on the leader", "a lagging follower in the majority"] {
            assert!(cases[format!("healthy majority/rounds with {case}")].as_u64() > Some(0), "{steps}: {cases}");
        }
    }
}
