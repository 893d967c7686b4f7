//! Tests that the simulated clients keep their guarantees, and reach their rare cases.

use crate::run::{passing_cases, run_sim, violations_text};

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
