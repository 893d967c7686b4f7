//! Tests the answers of `cluster health`, `can-stop` and `remove`.

use crate::run::{NO_RANDOM_FAULTS, SHORT_RUN, passing_cases};

#[test]
fn approved_stop_still_counts_after_the_next_node_becomes_sick() {
    let cases = passing_cases(&format!("--seed 14 {NO_RANDOM_FAULTS}")).unwrap();
    assert_eq!(cases["answers/faults between approvals"], 1, "{cases}");
    assert_eq!(cases["answers/can-stop-wait yes"], 1, "{cases}");
}

/// Seed 26 asks about a lagging node beside a full disk. In seed 132, a distant follower's catch-up takes longer than
/// the stall limit to deliver its first data.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn lagging_follower_is_neither_stopped_nor_given_up_too_early() {
    for seed in ["26", "132"] {
        let cases = passing_cases(&format!("--seed {seed} {SHORT_RUN}")).unwrap();
        assert!(cases["lagging followers/snapshot"].as_u64() > Some(0), "{cases}");
    }
}

/// At distant sites, a check takes seconds.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn approval_counts_for_its_whole_time() {
    let distant = format!("--voters 5 --round-trip 300 --backlog none --ask can-stop-wait {NO_RANDOM_FAULTS} --once");
    for (args, case) in [
        (format!("--seed 796 {SHORT_RUN}"), "can-stop-wait no"),
        (format!("--seed 6 {distant}"), "no near the end of an approval"),
    ] {
        let cases = passing_cases(&args).unwrap();
        for case in ["can-stop-wait yes", case] {
            assert!(cases[format!("answers/{case}")].as_u64() > Some(0), "{args}: {cases}");
        }
    }
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn removal_that_would_rely_on_a_very_slow_disk_is_rejected() {
    let cases = passing_cases(&format!("--seed 155 {NO_RANDOM_FAULTS}")).unwrap();
    assert!(cases["answers/remove no"].as_u64() > Some(0), "{cases}");
}

/// The operator asks the node whose disk is slow. It still names the dead leader.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn distant_node_does_not_count_its_own_very_slow_disk() {
    let scenario = "--voters 5 --round-trip 300 --persistent power-cut:leader,very-slow-disk:follower --backlog none";
    let cases = passing_cases(&format!("--seed 13 {scenario} --ask health {NO_RANDOM_FAULTS} --once")).unwrap();
    assert_eq!(cases["answers/health from a faulty node"], 1, "{cases}");
}

/// The leader's disk hangs and two followers lag, so nothing commits. The operator asks a follower behind a wrong MTU,
/// which has no leader. Seed 100947 drew this scenario.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn node_without_a_leader_reports_that_no_majority_can_commit() {
    let faults = "--persistent disk-pause:leader,mtu-black-hole:follower --backlog snapshot";
    let args = format!("--seed 10 --steps 1 --clients 2 --voters 5 --round-trip 0 {faults} --rounds 0 --ask health");
    let cases = passing_cases(&format!("{args} --once")).unwrap();
    assert_eq!(cases["answers/health no from a node that misses the leader"], 1, "{cases}");
}

/// Until two followers have their snapshots, every commit waits for a very slow disk. Seed 80702 draws this scenario.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn degraded_cluster_that_needs_a_very_slow_disk_grants_once_that_is_repaired() {
    let scenario = "--voters 5 --round-trip 0 --persistent very-slow-disk:follower --backlog snapshot --ask health";
    let cases = passing_cases(&format!("--seed 4 --steps 100 --rounds 0 {scenario} --once")).unwrap();
    assert_eq!(cases["checked answers/with lagging followers"], 1, "{cases}");
    assert_eq!(cases["answers/repaired disks"], 1, "{cases}");
}

/// The leader is at its memory limit, and the operator asks a follower whose disk hangs.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn node_that_cannot_follow_reports_the_memory_limit_of_the_leader() {
    let scenario = "--persistent disk-pause:follower --ask health --once";
    let cases = passing_cases(&format!("--seed 1799026999140 {scenario} {NO_RANDOM_FAULTS}")).unwrap();
    assert_eq!(cases["checked answers/at the memory limit"], 1, "{cases}");
}
