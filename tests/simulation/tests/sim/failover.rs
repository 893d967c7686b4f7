//! Tests that a faulty leader is replaced in time, and that a healthy one is kept.

use crate::run::{NO_RANDOM_FAULTS, SHORT_RUN, passing_cases, run_sim, violations_text};

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn cluster_serves_and_reports_faults_that_heartbeats_do_not_reveal() {
    for fault in ["closed-ports:leader", "mtu-black-hole:leader", "disk-pause:leader", "bridge:leader"] {
        let args = format!("--seed 1 --once --steps 1 --round-trip 0 --only kill --persistent {fault}");
        let (output, summary) = run_sim(&args.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(output.status.success(), "{}", violations_text(&summary));
        assert_eq!(summary["cases"][format!("persistent faults/{fault}")], 1, "{summary}");
    }
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn cluster_recovers_in_time_from_a_deaf_leader_and_a_partial_black_hole() {
    for (fault, args) in [
        // At distant sites, the leader's appends arrive while the followers are probing it.
        ("deaf:leader", "--seed 123 --steps 1"),
        ("deaf:leader", "--seed 1089"),
        // One follower forwards commands on an older connection than that of its echoes.
        ("mtu-black-hole:leader", "--seed 51 --steps 1"),
        ("mtu-black-hole:leader", "--seed 101 --steps 1"),
        // One follower has a committed entry, but the leader has missed its acknowledgement.
        ("mtu-black-hole:leader", "--seed 1092"),
    ] {
        let (output, summary) =
            run_sim(&args.split(' ').chain(["--once", "--persistent", fault]).collect::<Vec<_>>()).unwrap();
        assert!(output.status.success(), "{args}: {}", violations_text(&summary));
        assert_eq!(summary["cases"][format!("persistent faults/{fault}")], 1, "{args}: {summary}");
    }
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn delayed_election_counts_as_an_outage() {
    for (seed, fault) in [
        // At a round trip of 256 ms, a kill interrupts the first election after all nodes have restarted.
        ("1519", "kill-all"),
        // At 300 ms, the leader exits on a disk error, and is back before a follower has tried to connect to it.
        ("202", "failing-disk"),
    ] {
        let (output, summary) = run_sim(&["--seed", seed, "--once"]).unwrap();
        assert!(output.status.success(), "seed {seed}: {}", violations_text(&summary));
        assert!(summary["cases"][format!("delayed elections/after {fault}")].as_u64() > Some(0), "{summary}");
    }
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn disk_pause_does_not_change_leader() {
    let args = ["--seeds", "4", "--seed", "1", "--once", "--fixed-members", "--only", "disk-pause"];
    let (output, summary) = run_sim(&args).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    assert_eq!(summary["hits"].as_array().unwrap().len(), 2, "faults should hit leaders and followers: {summary}");
    assert_eq!(summary["terms"], summary["seeds"], "each cluster had one leader: {summary}");
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn high_latency_cluster_keeps_its_leader() {
    let base_args =
        ["--seeds", "3", "--seed", "1", "--once", "--fixed-members", "--only", "client-kill", "--steps", "5000"];
    let (output, summary) = run_sim(&[&base_args[..], &["--round-trip", "300"]].concat()).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    assert_eq!(summary["terms"], summary["seeds"], "each cluster had one leader: {summary}");
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn two_nodes_with_closed_ports_do_not_win_elections_in_turn() {
    let cases = passing_cases(&format!("--seed 731 {SHORT_RUN}")).unwrap();
    for role in ["leader", "follower"] {
        assert_eq!(cases[format!("persistent faults/closed-ports:{role}")], 1, "{cases}");
    }
}

/// The leader loses large packets, in seed 1296 while a node is still backing off after an unrelated step-down.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn step_down_that_helped_does_not_lengthen_the_next_outage() {
    for (seed, follows_step_down) in [(1296, 1), (1338, 0)] {
        let cases = passing_cases(&format!("--seed {seed} --once")).unwrap();
        assert_eq!(cases["persistent faults/mtu-black-hole:leader"], 1, "{cases}");
        assert_eq!(
            cases["persistent fault cases/leader-replaced-soon-after-a-step-down"], follows_step_down,
            "{cases}"
        );
    }
}

/// The leader loses large packets, and so most of its followers' reports. Only the two lagging followers miss its
/// appends for long enough to campaign, and they cannot win.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn follower_with_the_longest_log_replaces_a_leader_that_misses_the_reports() {
    let cases = passing_cases("--seed 744 --once").unwrap();
    assert_eq!(cases["persistent faults/mtu-black-hole:leader"], 1, "{cases}");
    assert_eq!(cases["lagging followers/few-entries"], 2, "{cases}");
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn five_nodes_that_wait_for_a_snapshot_resume_as_soon_as_plain_raft() {
    let scenario = "--seed 24 --voters 5 --persistent kill:follower --backlog snapshot --ask none";
    let cases = passing_cases(&format!("{scenario} {NO_RANDOM_FAULTS}")).unwrap();
    assert_eq!(cases["lagging followers/snapshot"], 2, "{cases}");
    assert_eq!(cases["compared with plain Raft/plain Raft is as slow"], 1, "{cases}");
}

/// One follower has its snapshot seconds before the other, whose transfer would start over under each new leader.
#[test]
fn followers_behind_a_wrong_mtu_do_not_help_to_replace_a_healthy_leader() {
    let faults = "--persistent mtu-black-hole:follower,mtu-black-hole:follower --backlog snapshot";
    let args = format!("--seed 8 --steps 1 --voters 5 --round-trip 0 {faults} --rounds 0 --ask none --once");
    let cases = passing_cases(&args).unwrap();
    assert_eq!(cases["lagging followers/snapshot"], 2, "{cases}");
    assert_eq!(cases["persistent fault cases/leader-changes"], 0, "{cases}");
}

/// The majority needs two distant followers that are only starting, and the leader's lease expires before they respond.
/// In seed 18, the next leader loses large packets, and is replaced in turn. Seeds 1799030000345 and 1799026999187 drew
/// these scenarios.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn leader_whose_majority_is_only_starting_is_replaced_only_after_its_lease_has_expired() {
    let scenario = "--steps 1 --clients 2 --voters 5 --round-trip 300 --backlog snapshot --rounds 0 --ask none --once";
    for (seed, faults) in [(3, "kill:follower"), (18, "isolate:follower,mtu-black-hole:follower")] {
        let cases = passing_cases(&format!("--seed {seed} --persistent {faults} {scenario}")).unwrap();
        assert_eq!(cases["persistent fault cases/leader-replaced-after-its-lease-had-expired"], 1, "{cases}");
    }
}
