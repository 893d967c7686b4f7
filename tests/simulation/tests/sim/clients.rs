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
    for event in [
        "granted",
        "granted-in-first-long-poll",
        "renewed",
        "renewed-at-leader",
        "renewed-at-follower",
        "polled-release",
        "polled-loss",
        "abandoned",
        "cut",
    ] {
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
        "repeat-returned-grant",
        "lock-lost-after-unlock",
        "unlocked-by-id",
        "unlocked-without-grant",
        "unconfirmed-grant-expired",
    ] {
        assert!(summary["cases"][format!("mutex-grpc/{case}")].as_u64() > Some(0), "{case}: {}", summary["cases"]);
    }
    assert!(summary["cases"]["mutex-http/unlocked"].as_u64() > Some(0), "{}", summary["cases"]);
}

#[test]
fn pool_checks_pass_under_faults() {
    let args =
        "--seed 2 --once --steps 6000 --clients 2 --round-trip 0 --fixed-members --only kill --level 10 --pools true";
    let (output, summary) = run_sim(&args.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    for case in [
        "several-slots-granted",
        "excluded-slot-skipped",
        "slot-draining",
        "paused-with-waiters",
        "priority-served-first",
        "oversized-waiter-passed",
        "cancelled-wait-resent",
        "holder-kept-after-cancel",
    ] {
        assert!(summary["cases"][format!("pools/{case}")].as_u64() > Some(0), "{case}: {}", summary["cases"]);
    }
}

/// One node runs an older build, so the id works, but no node cleans up after a call that has one.
#[test]
fn lock_can_be_repeated_below_the_level_of_its_cleanup() {
    let args = "--seed 2 --once --steps 5000 --clients 2 --round-trip 0 --persistent none --mutex true --level 9";
    let (output, summary) = run_sim(&args.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.status.success(), "{}", violations_text(&summary));
    let count = |case: &str| summary["cases"][format!("mutex-grpc/{case}")].as_u64();
    assert!(count("repeat-returned-grant") > Some(0) && count("unlocked-by-id") > Some(0), "{}", summary["cases"]);
    assert_eq!([count("unconfirmed-grant-expired"), count("grant-shortened")], [None, None]);
}

/// Only a run without faults of nodes or links checks how soon that happens.
#[test]
fn request_of_a_failed_lock_is_removed_at_once() {
    let args = "--seed 3 --once --clients 3 --voters 3 --round-trip 0 --fixed-members --only client-kill --mutex true";
    let cases = passing_cases(args).unwrap();
    for protocol in ["grpc", "http"] {
        assert!(cases[format!("mutex-{protocol}/request-removed")].as_u64() > Some(0), "{cases}");
    }
}
