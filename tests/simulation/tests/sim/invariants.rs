//! Tests that seeds are deterministic and pass, and that a broken assumption about the environment is detected.

use crate::run::{run_sim, violations_text};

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
