//! Tests that the simulation is deterministic, that a few seeds pass, and that it detects violations when an assumption
//! about the environment is broken.

use std::process::{Command, Output};

use anyhow::{Context, Result};
use serde_json::Value;

/// Runs `sim` with three nodes and without the scenarios that the seeds in these tests were not chosen for.
fn run_sim(args: &[&str]) -> Result<(Output, Value)> {
    run_sim_as_drawn(&[&["--voters", "3", "--backlog", "none", "--rounds", "0", "--ask", "none"], args].concat())
}

/// Runs `sim` without the clients of `Lock`, unless `args` has `--mutex true`. They would change the timing that the seeds
/// in these tests were chosen for.
fn run_sim_as_drawn(args: &[&str]) -> Result<(Output, Value)> {
    let dir = tempfile::tempdir()?;
    let json = dir.path().join("summary.json");
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["--mutex", "false"])
        .args(args)
        .arg("--json")
        .arg(&json)
        .output()?;
    let text = std::fs::read_to_string(&json).with_context(|| format!("{output:?}"))?;
    Ok((output, serde_json::from_str(&text)?))
}

/// Returns the violations of all failed seeds as one string.
fn violations_text(summary: &Value) -> String {
    summary["broken"].to_string()
}

#[test]
fn closed_pipe_changes_neither_the_exit_status_nor_the_json_file() {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("summary.json");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
    sim.args("--seed 1 --steps 100 --voters 1 --rounds 0 --persistent none --ask none --once".split(' '));
    let output = sim.arg("--json").arg(&json).stdout(writer).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(json.exists());
}

#[test]
fn concurrent_inits_form_one_cluster() {
    let (output, summary) = run_sim(&["--seed", "11", "--steps", "1000", "--persistent", "none", "--once"]).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    assert_eq!(summary["cases"]["init/completed"], 2, "{summary}");
}

#[test]
fn reverted_disk_waits_for_a_running_node_with_newer_entries_but_not_for_ever() {
    let args = "--seed 15 --once --steps 1 --clients 2 --level 9 --websocket --persistent none --rounds 0 --ask none";
    let (output, summary) = run_sim_as_drawn(&args.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    assert_eq!(summary["cases"]["reverted disk/newest log can win"], 3, "{summary}");
    assert_eq!(summary["cases"]["reverted disk/newest log cannot win"], 1, "{summary}");
}

#[test]
fn seeds_are_deterministic_and_violate_no_invariant() {
    let (output, summary) = run_sim(&["--seeds", "6", "--seed", "1", "--steps", "8000"]).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    assert_eq!(summary["seeds"], 6);
    assert!(summary["grants"].as_u64().unwrap() > 100, "{summary}");
    assert!(summary["hits"].as_array().unwrap().len() > 5, "{summary}");
    let changes = summary["member_changes"].as_object().unwrap();
    assert!(changes.len() >= 4, "too few kinds of membership change: {summary}");
    let changes = summary["caller_changes"].as_object().unwrap();
    assert!(changes.len() >= 4, "too few kinds of access change: {summary}");
    for case in [
        "held-slot-skipped",
        "reserved-slot-skipped",
        "slot-reused",
        "min-hold-through-follower",
        "slot-through-follower",
        "redis/closed",
        "redis-string/extended",
        "redis-string/read",
        "redis-hash/extended",
        "redis-hash/read",
        "redis-hash/reentered",
        "watches/events",
        "watches/progress",
        "watches/resumed",
        "deferral/crashes",
        "deferral/flushes",
    ] {
        assert!(summary["cases"][case].as_u64() > Some(0), "{case}: {}", summary["cases"]);
    }
    for client in ["redis-string", "redis-hash", "dapr-grpc", "dapr-http"] {
        for case in ["locked", "denied", "unlocked", "not-held"].map(|case| format!("{client}/{case}")) {
            assert!(summary["cases"][&case].as_u64() > Some(0), "{case}: {}", summary["cases"]);
        }
    }
}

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

/// Few ordinary seeds reach this case, so this test uses more clients, and runs seeds until one does.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn request_waits_for_reservation_in_some_seed() {
    let is_reached = |seed: u64| {
        let args =
            format!("--seed {seed} --once --fixed-members --only client-cut --round-trip 0 --clients 15 --steps 4000");
        let (output, summary) = run_sim(&args.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(output.status.success(), "{}", violations_text(&summary));
        summary["cases"]["waited-for-reservation"].as_u64() > Some(0)
    };
    assert!((4..20).any(is_reached));
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn excessive_clock_drift_is_detected() {
    let (output, summary) =
        run_sim(&["--seeds", "8", "--seed", "3", "--once", "--stop-at-first", "--jobs", "1", "--clock-ppm", "50000"])
            .unwrap();
    assert!(!output.status.success());
    let problems = violations_text(&summary);
    assert!(problems.contains("C4 (no lease ends early)"), "{problems}");
    assert!(problems.contains("C11 (log time is monotonic and never ahead of real time)"), "{problems}");
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn disks_that_drop_syncs_are_detected() {
    let (output, summary) =
        run_sim(&["--seeds", "4", "--seed", "1", "--once", "--stop-at-first", "--jobs", "1", "--lying-disks"]).unwrap();
    assert!(!output.status.success());
    assert!(violations_text(&summary).contains("was acknowledged"), "{summary}");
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
fn websocket_holds_keep_guarantees_under_faults() {
    let (output, summary) = run_sim(&["--seeds", "2", "--seed", "1", "--steps", "8000", "--websocket"]).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    for event in ["granted", "granted-in-first-long-poll", "renewed", "abandoned", "cut"] {
        assert!(summary["websocket_events"][event].as_u64() > Some(0), "{event}: {summary}");
    }
}

#[test]
fn lock_renew_and_unlock_keep_their_promises_under_faults() {
    let args = "--seeds 2 --seed 1 --steps 8000 --clients 3 --round-trip 0 --persistent none --mutex true";
    let (output, summary) = run_sim(&args.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    for case in [
        "locked",
        "locked-after-long-wait",
        "busy",
        "busy-after-wait",
        "renewed",
        "renew-lost",
        "unlocked",
        "unlocked-again",
        "unlock-lost",
        "undecided",
    ] {
        assert!(summary["cases"][format!("mutex-grpc/{case}")].as_u64() > Some(0), "{case}: {}", summary["cases"]);
    }
    assert!(summary["cases"]["mutex-http/unlocked"].as_u64() > Some(0), "{}", summary["cases"]);
}

/// Only a run without faults of nodes or links checks how soon that happens.
#[test]
fn request_of_a_failed_lock_is_removed_at_once() {
    let args = "--seed 1 --once --clients 3 --voters 3 --round-trip 0 --fixed-members --only client-kill --mutex true";
    let cases = passing_cases(args).unwrap();
    for protocol in ["grpc", "http"] {
        assert!(cases[format!("mutex-{protocol}/request-removed")].as_u64() > Some(0), "{cases}");
    }
}

/// Runs a seed twice without random faults.
const NO_RANDOM_FAULTS: &str = "--steps 1 --clients 4 --rounds 0";
/// Runs a seed as the simulation tier draws it, but once and with a tenth of the random faults.
const SHORT_RUN: &str = "--steps 1000 --rounds 0 --once";

/// Checks that a run passes, and returns the counts of its cases.
fn passing_cases(args: &str) -> Result<Value> {
    let (output, summary) = run_sim_as_drawn(&args.split(' ').collect::<Vec<_>>())?;
    anyhow::ensure!(output.status.success(), "{}", violations_text(&summary));
    Ok(summary["cases"].clone())
}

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

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn two_nodes_with_closed_ports_do_not_win_elections_in_turn() {
    let cases = passing_cases(&format!("--seed 731 {SHORT_RUN}")).unwrap();
    for role in ["leader", "follower"] {
        assert_eq!(cases[format!("persistent faults/closed-ports:{role}")], 1, "{cases}");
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

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn node_that_was_removed_during_a_disk_pause_joins_again() {
    let (output, summary) = run_sim_as_drawn(&["--seed", "70485", "--once"]).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    assert!(summary["hits"].to_string().contains("disk-pause"), "{summary}");
    assert_eq!(summary["member_changes"]["joined"], 2, "{summary}");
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

/// The leader is wiped and restarts before a follower's probe detects its exit. A restart of all nodes interrupts the
/// election.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn wiping_the_leader_counts_as_an_outage() {
    let cases = passing_cases("--seed 772 --once").unwrap();
    assert_eq!(cases["membership changes/killed leaders"], 1, "{cases}");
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

/// The leader is at its memory limit, and the operator asks a follower whose disk hangs.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn node_that_cannot_follow_reports_the_memory_limit_of_the_leader() {
    let scenario = "--persistent disk-pause:follower --ask health --once";
    let cases = passing_cases(&format!("--seed 1799026999140 {scenario} {NO_RANDOM_FAULTS}")).unwrap();
    assert_eq!(cases["checked answers/at the memory limit"], 1, "{cases}");
}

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

#[test]
fn invalid_argument_is_named_in_error() {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(["--seeds", "0"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("--seeds: 0 is not between 1 and"), "{output:?}");
}
