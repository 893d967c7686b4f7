//! Tests for changing individual limits.

use leasehold_state_machine::{
    Bounds, ChangeLimits, LEVEL_CHANGE_LIMITS, Limit, LimitChange, LimitChangeOutcome, Limits, NamespaceUsage,
    Operation, Outcome, Rejection, SetLevel, StateMachine,
};

use crate::commands::invalid_field;
use crate::log::*;

pub(crate) fn change_limits(namespace: Option<&str>, changes: &[(Limit, Option<u64>)]) -> Operation {
    let changes = changes.iter().map(|(limit, value)| LimitChange { limit: *limit, value: *value }).collect();
    Operation::ChangeLimits(ChangeLimits { namespace: namespace.map(Into::into), changes })
}

fn limit_changed_outcome(limit: Limit, old_value: u64, new_value: u64) -> Outcome {
    Outcome::LimitsChanged(vec![LimitChangeOutcome { limit, old_value, new_value }])
}

#[test]
fn changes_to_different_limits_do_not_overwrite_each_other() {
    for namespace in [None, Some(NAMESPACE)] {
        let mut log = TestLog::bootstrapped();
        let both = vec![
            change_limits(namespace, &[(Limit::LeasesMax, Some(5))]),
            change_limits(namespace, &[(Limit::TtlMsMax, Some(60_000))]),
        ];
        log.apply_entry(0, both);
        let expected = Limits { leases_max: 5, ttl_ms_max: 60_000, ..Limits::default() };
        assert_eq!(*log.machine.limits(NAMESPACE), expected, "{namespace:?}");
    }
}

#[test]
fn namespace_inherits_cluster_limits_unless_overridden() {
    let mut log = TestLog::bootstrapped();
    let cluster = Limits::default();
    let set_override = change_limits(Some(NAMESPACE), &[(Limit::LeasesMax, Some(7))]);
    assert_eq!(log.apply(0, set_override), limit_changed_outcome(Limit::LeasesMax, cluster.leases_max, 7));
    log.apply(1, change_limits(None, &[(Limit::LeasesMax, Some(100)), (Limit::ValueBytesMax, Some(10))]));
    log.restore_from_rows(Bounds::default());
    assert_eq!((log.machine.limits(NAMESPACE).leases_max, log.machine.limits(NAMESPACE).value_bytes_max), (7, 10));
    assert_eq!(log.machine.limits("another").leases_max, 100);
    assert_eq!(
        log.apply(2, change_limits(Some(NAMESPACE), &[(Limit::LeasesMax, None)])),
        limit_changed_outcome(Limit::LeasesMax, 7, 100)
    );
    assert_eq!(log.machine.cluster_usage()[4].used, 0, "its overrides are removed");
    log.restore_from_rows(Bounds::default());
    assert_eq!(log.machine.limits(NAMESPACE), log.machine.limits("another"));
}

/// The row is inserted, updated, removed and inserted again, both within one checkpoint and across checkpoints.
#[test]
fn changing_overrides_keeps_rows_consistent() {
    for checkpoint in [false, true] {
        let mut log = TestLog::bootstrapped();
        let mut rows: std::collections::BTreeMap<_, _> = log.machine.to_rows().into_iter().collect();
        log.machine.take_changes();
        for value in [Some(7), Some(8), None, Some(9)] {
            log.apply(1, change_limits(Some(NAMESPACE), &[(Limit::LeasesMax, value)]));
            assert_eq!(log.machine.limits(NAMESPACE).leases_max, value.unwrap_or(Limits::default().leases_max));
            assert_eq!(log.machine.peek_state_hash(), log.machine.state_hash());
            if checkpoint {
                apply_changes(&mut rows, &mut log.machine);
            }
        }
        apply_changes(&mut rows, &mut log.machine);
        assert_eq!(rows, log.machine.to_rows().into_iter().collect());
        log.restore_from_rows(Bounds::default());
    }
}

fn apply_changes(rows: &mut std::collections::BTreeMap<Vec<u8>, Vec<u8>>, machine: &mut StateMachine) {
    for row in machine.take_changes().rows {
        match row.value {
            Some(value) => drop(rows.insert(row.key, value)),
            None => assert!(rows.remove(&row.key).is_some(), "{:?} did not exist", row.key),
        }
    }
}

#[test]
fn invalid_limit_change_is_rejected_atomically() {
    let mut log = TestLog::bootstrapped();
    for limit in Limit::ALL {
        let range = limit.range();
        let beyond = [range.min.checked_sub(1), range.max.checked_add(1)];
        for value in beyond.into_iter().flatten() {
            // The valid change in the same command is not applied either.
            let rejection =
                log.expect_rejected(0, change_limits(None, &[(Limit::LeasesMax, Some(5)), (limit, Some(value))]));
            assert_eq!(invalid_field(&rejection), "changes[1].value", "{rejection}");
            let text = rejection.to_string();
            assert!(text.contains(limit.name()) && text.contains(&value.to_string()), "{text}");
        }
        for value in [range.min, range.max] {
            assert!(matches!(
                log.apply(0, change_limits(Some("x"), &[(limit, Some(value))])),
                Outcome::LimitsChanged(_)
            ));
        }
    }
    assert_eq!(*log.machine.limits(NAMESPACE), Limits::default());
    assert_eq!(invalid_field(&log.expect_rejected(0, change_limits(None, &[]))), "changes");
    assert_eq!(
        invalid_field(&log.expect_rejected(0, change_limits(None, &[(Limit::LeasesMax, None)]))),
        "changes[0].value"
    );
    assert_eq!(
        invalid_field(&log.expect_rejected(0, change_limits(Some(""), &[(Limit::LeasesMax, None)]))),
        "namespace"
    );
}

#[test]
fn lowering_limits_does_not_affect_existing_holders() {
    let mut log = TestLog::bootstrapped();
    let name = "n".repeat(500);
    let held = log.expect_granted(0, try_lock(req_id(1, 1), &name, 90_000));
    let other = log.expect_granted(0, try_lock(req_id(1, 2), "b", 90_000));
    let lowered = [(Limit::LeasesMax, Some(1)), (Limit::TtlMsMax, Some(30_000)), (Limit::NameBytesMax, Some(64))];
    log.apply(1, change_limits(None, &lowered));
    let rejection = log.expect_rejected(2, try_lock(req_id(2, 1), "c", 30_000));
    assert_eq!(rejection, Rejection::LimitReached { limit: "leases_max".into(), max: 1 });
    assert_eq!(log.renew(10, held.lease, Some(90_000)), alive_outcome(90_000));
    assert!(log.release(11, &name, held.grants[0].token).released);
    assert!(log.release(11, "b", other.grants[0].token).released);
    log.expect_granted(12, try_lock(req_id(2, 2), "c", 30_000));
}

#[test]
fn change_limits_is_rejected_below_required_format_level() {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_CHANGE_LIMITS - 1);
    let lower = change_limits(None, &[(Limit::LeasesMax, Some(5))]);
    let limits_before = log.machine.limits(NAMESPACE).into_owned();
    assert_eq!(
        log.expect_rejected(0, lower.clone()),
        Rejection::FormatLevel { required: LEVEL_CHANGE_LIMITS, current: LEVEL_CHANGE_LIMITS - 1 }
    );
    assert_eq!(*log.machine.limits(NAMESPACE), limits_before);
    log.apply(1, Operation::SetLevel(SetLevel { level: LEVEL_CHANGE_LIMITS }));
    assert_eq!(log.apply(2, lower), limit_changed_outcome(Limit::LeasesMax, Limits::default().leases_max, 5));
}

#[test]
fn number_of_namespaces_with_overrides_is_bounded() {
    let mut log =
        TestLog::bootstrapped_with_limits(Limits::default(), Bounds { limited_namespaces_max: 1, ..Bounds::default() });
    let set_override = |namespace| change_limits(Some(namespace), &[(Limit::LeasesMax, Some(5))]);
    log.apply(0, set_override("a"));
    let full = Rejection::LimitReached { limit: "limited_namespaces_max".into(), max: 1 };
    assert_eq!(log.expect_rejected(0, set_override("b")), full);
    log.apply(0, set_override("a"));
    log.apply(0, change_limits(Some("a"), &[(Limit::LeasesMax, None)]));
    assert!(matches!(log.apply(0, set_override("b")), Outcome::LimitsChanged(_)), "below the limit again");
}

#[test]
fn usage_is_reported_for_namespaces_and_cluster() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000));
    log.apply(0, change_limits(Some(NAMESPACE), &[(Limit::LeasesMax, Some(7))]));
    let usage = log.machine.namespaces_in_chunk(0).unwrap();
    assert_eq!(usage, [NamespaceUsage { namespace: NAMESPACE.into(), lease_count: 2, leases_max: 7 }]);
    assert_eq!((log.machine.namespaces_in_chunk(1), log.machine.lease_count_in(NAMESPACE)), (None, 2));
    let used = log.machine.cluster_usage().map(|usage_entry| (usage_entry.limit, usage_entry.used));
    let expected = [("cluster_leases_max", 1), ("instances_max", 2), ("requests_max", 2), ("lock_delays_max", 0)];
    assert_eq!(used[..4], expected);
    assert_eq!(used[4], ("limited_namespaces_max", 1));
}
