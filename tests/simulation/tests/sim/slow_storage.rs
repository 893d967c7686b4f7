//! Tests clusters in which every disk is slow.

use crate::run::{NO_RANDOM_FAULTS, passing_cases};

#[test]
fn spike_on_slow_storage_does_not_replace_the_leader() {
    let scenario = "--voters 3 --round-trip 0 --persistent very-slow-disk:cluster --ask none --once";
    let cases = passing_cases(&format!("--seed 1 {scenario} {NO_RANDOM_FAULTS}")).unwrap();
    assert!(cases["slow storage/spikes on the leader"].as_u64() > Some(0), "{cases}");
}

/// The leader's last spike waits for an earlier one, and ends 14 s after it was injected.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn slow_storage_counts_as_an_outage_until_its_last_spike_is_over() {
    let cases = passing_cases("--seed 2701060103 --rounds 0 --ask none --once").unwrap();
    assert!(cases["slow storage/spikes behind another"].as_u64() > Some(0), "{cases}");
}

/// Every sync takes 0.31 s, and the leader resigns over a spike. If it does not wait for its successor's disk, the vote
/// splits, and a client waits longer than C13 allows.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn leader_that_resigns_on_slow_storage_waits_for_its_successor() {
    let cases = passing_cases("--seed 2701080177 --once").unwrap();
    assert!(cases["slow storage/spikes on the leader"].as_u64() > Some(0), "{cases}");
    // Without a change of leader, this seed would no longer cover the resignation.
    assert!(cases["slow storage/leader changes"].as_u64() > Some(0), "{cases}");
}
