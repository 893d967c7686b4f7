//! Tests nodes that form a cluster, lose their data, or join again.

use crate::run::{passing_cases, run_sim, run_sim_as_drawn, violations_text};

#[test]
fn concurrent_inits_form_one_cluster() {
    let (output, summary) = run_sim(&["--seed", "11", "--steps", "1000", "--persistent", "none", "--once"]).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    assert_eq!(summary["cases"]["init/completed"], 2, "{summary}");
}

#[test]
fn reverted_disk_waits_for_a_running_node_with_newer_entries_but_not_for_ever() {
    let args = "--seed 15 --once --steps 1 --clients 2 --websocket --persistent none --rounds 0 --ask none";
    let (output, summary) = run_sim_as_drawn(&args.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    assert_eq!(summary["cases"]["reverted disk/newest log can win"], 3, "{summary}");
    assert_eq!(summary["cases"]["reverted disk/newest log cannot win"], 1, "{summary}");
}

#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn node_that_was_removed_during_a_disk_pause_joins_again() {
    let (output, summary) = run_sim_as_drawn(&["--seed", "70485", "--once"]).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    assert!(summary["hits"].to_string().contains("disk-pause"), "{summary}");
    assert_eq!(summary["member_changes"]["joined"], 2, "{summary}");
}

/// The leader is wiped and restarts before a follower's probe detects its exit. A restart of all nodes interrupts the
/// election.
#[test]
#[ignore = "slow: tests/run evidence sim-cases"]
fn wiping_the_leader_counts_as_an_outage() {
    let cases = passing_cases("--seed 772 --once").unwrap();
    assert_eq!(cases["membership changes/killed leaders"], 1, "{cases}");
}
