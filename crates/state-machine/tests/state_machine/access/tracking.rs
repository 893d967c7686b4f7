//! Tracking by the admin of a namespace, and its state after a restore (M127 and M128).

use leasehold_state_machine::{ChangeSetting, LEVEL_SETTINGS, Setting, TrackedPattern};

use super::*;
use crate::cluster_restore::restore_operation;
use crate::tracking::{names_and_patterns, track, untrack};

fn as_ada(log: &mut TestLog, operation: Operation) -> Outcome {
    apply_as(log, 0, &token_principal("ada"), operation)
}

fn track_in(namespace: &str, pattern: &str, without_metrics: bool) -> Operation {
    let (namespace, pattern) = (namespace.into(), pattern.into());
    let pattern = TrackedPattern { namespace, pattern, without_metrics, ..TrackedPattern::default() };
    Operation::ChangeSetting(ChangeSetting::Set(Setting::Tracked(pattern)))
}

fn acquire(log: &mut TestLog, names: &[&str]) {
    for (client, name) in (1..).zip(names) {
        log.expect_granted(0, try_lock(req_id(client, 1), name, 1_000));
    }
}

fn limit_reached(limit: &str, max: u64) -> Outcome {
    Outcome::Rejected(Rejection::LimitReached { limit: limit.into(), max })
}

#[test]
fn tracking_needs_an_admin_of_the_namespace_and_level_6() {
    let mut log = log_with_principals();
    expect_denied(&mut log, 0, &token_principal("ann"), track("a"));
    expect_denied(&mut log, 0, &token_principal("ada"), track_in("other", "a", false));
    assert_eq!([as_ada(&mut log, track("a")), as_ada(&mut log, untrack("a"))], [Outcome::Done, Outcome::Done]);
    let mut log = add_principals(TestLog::bootstrapped_at_level(LEVEL_SETTINGS));
    expect_denied(&mut log, 0, &token_principal("ada"), track("a"));
}

#[test]
fn namespace_admin_cannot_override_a_cluster_admin() {
    let mut log = log_with_principals();
    for pattern in ["a1", "b", "*"] {
        assert_eq!(as_ada(&mut log, track(pattern)), Outcome::Done);
    }
    log.apply_entry(0, vec![track("a*"), track("b")]);
    log.restore_from_rows(Bounds::default());
    for change in [track("a*"), track("a2*"), track("a2"), track("b"), untrack("a*"), untrack("a1"), untrack("b")] {
        let outcome = as_ada(&mut log, change.clone());
        assert!(matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. })), "{change:?}: {outcome:?}");
    }
    assert_eq!(as_ada(&mut log, untrack("*")), Outcome::Done);
    assert_eq!(names_and_patterns(&log), [("a1", "a*"), ("b", "b")]);
    log.apply(0, untrack("a*"));
    assert_eq!(names_and_patterns(&log), [("a1", "a1"), ("b", "b")]);
}

#[test]
fn pattern_quotas_leave_room_for_cluster_admins() {
    let mut log = log_with_principals();
    for namespace in ["a0", "a1", "a2", "a3", "a4", "a5"] {
        for number in (0..16).chain([0]) {
            assert_eq!(as_ada(&mut log, track_in(namespace, &number.to_string(), false)), Outcome::Done);
        }
        let further = as_ada(&mut log, track_in(namespace, "x", false));
        assert_eq!(further, limit_reached("tracked_patterns_per_namespace_max", 16));
    }
    assert_eq!(as_ada(&mut log, track("x")), limit_reached("delegated_patterns_max", 96));
    assert_eq!(log.apply(0, track("x")), Outcome::Done);
}

#[test]
fn lock_quotas_leave_room_for_cluster_admins() {
    let bounds = Bounds { tracked_locks_per_namespace_max: 2, delegated_locks_max: 3, ..Bounds::default() };
    let mut log = add_principals(TestLog::bootstrapped_with_limits(Limits::default(), bounds));
    as_ada(&mut log, track("a*"));
    as_ada(&mut log, track("b*"));
    log.apply(0, track("c*"));
    acquire(&mut log, &["a1", "b1", "b2", "c1"]);
    assert_eq!(names_and_patterns(&log), [("a1", "a*"), ("b1", "b*"), ("c1", "c*")]);
    assert_eq!(as_ada(&mut log, track("d")), limit_reached("tracked_locks_per_namespace_max", 2));
    assert_eq!(as_ada(&mut log, track_in("a2", "d", false)), limit_reached("delegated_locks_max", 3));
}

#[test]
fn restore_keeps_tracked_names_their_confidentiality_and_delegation() {
    let mut lost = log_with_principals();
    as_ada(&mut lost, track("a*"));
    lost.apply(0, track_in(NAMESPACE, "b*", true));
    acquire(&mut lost, &["a1", "b1"]);
    lost.apply(0, track("b*"));
    let Operation::Restore(restore) = restore_operation() else { unreachable!() };
    let (settings, pattern_states) = (lost.machine.settings().to_vec(), lost.machine.pattern_states());
    let access_entries = lost.machine.access_entries().cloned().collect();
    let mut log = TestLog::empty(Bounds::default());
    log.apply(0, Operation::Restore(RestoreCluster { settings, pattern_states, access_entries, ..restore }));
    assert_eq!(names_and_patterns(&log), [("a1", "a*")]);
    assert!(log.machine.lock_history(NAMESPACE, "b1").unwrap().is_confidential);
    assert_eq!(log.machine.pattern_states(), lost.machine.pattern_states());
    assert_eq!(as_ada(&mut log, untrack("a*")), Outcome::Done);
}
