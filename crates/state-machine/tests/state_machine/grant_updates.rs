//! Conditional updates and latches (M109 to M111).

use leasehold_state_machine::SetValueOutcome::{Conflict, NotHeld, Set};
use leasehold_state_machine::*;

use crate::commands::invalid_field;
use crate::log::*;

const TOKEN: FencingToken = FencingToken(COUNTER_START);
const LEASE: LeaseId = LeaseId(COUNTER_START as u128);

/// Grants the lock `a` at time 0, with a TTL of 10 s.
fn log_with_grant(bounds: Bounds) -> TestLog {
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 10_000));
    log
}

fn keep(update_id: u64, ttl_ms: Option<u64>) -> GrantChange {
    GrantChange::Keep { update_id, value: "v".into(), ttl_ms }
}

/// `latch` is a name and a TTL.
fn update(version: u64, change: GrantChange, latch: Option<(&str, u64)>) -> Operation {
    let latch = latch.map(|(name, ttl_ms)| SetLatch { name: name.into(), result: -2, ttl_ms });
    let (namespace, name) = (NAMESPACE.into(), "a".into());
    Operation::UpdateGrant(Box::new(UpdateGrant { namespace, name, token: TOKEN, version, change, latch }))
}

fn apply_update(log: &mut TestLog, at: u64, operation: Operation) -> SetValueOutcome {
    match log.apply(at, operation) {
        Outcome::GrantUpdated(outcome) => outcome,
        other => panic!("not an update's outcome: {other:?}"),
    }
}

fn latch_left_ms(log: &TestLog, name: &str) -> Option<u64> {
    log.machine.get_latch(NAMESPACE, name).map(|latch| latch.left_ms)
}

fn table_rows(log: &mut TestLog, table: u8) -> Vec<(Vec<u8>, Vec<u8>)> {
    log.machine.to_rows().into_iter().filter(|(key, _)| key[0] == table).collect()
}

#[test]
fn update_sets_the_exact_ttl_or_keeps_the_deadline() {
    let mut log = log_with_grant(Bounds::default());
    for (version, ttl_ms, left_ms) in [(0, None, 9_900), (1, Some(500), 500), (2, Some(20_000), 20_000)] {
        let outcome = apply_update(&mut log, 100, update(version, keep(version + 1, ttl_ms), None));
        assert_eq!((outcome, log.machine.lease_left_ms(LEASE)), (Set { version: version + 1 }, Some(left_ms)));
    }
}

#[test]
fn resend_succeeds_without_effect_after_a_restart() {
    let mut log = log_with_grant(Bounds::default());
    let operation = update(0, keep(7, Some(5_000)), Some(("l", 1_000)));
    apply_update(&mut log, 0, operation.clone());
    log.restore_from_rows(Bounds::default());
    assert_eq!(apply_update(&mut log, 100, operation), Set { version: 1 });
    assert_eq!((log.machine.lease_left_ms(LEASE), latch_left_ms(&log, "l")), (Some(4_900), Some(900)));
    assert_eq!(log.last_events, []);
}

#[test]
fn stale_update_conflicts_even_with_the_same_value() {
    for (first_id, stale) in [(7, keep(8, None)), (0, keep(0, None)), (7, GrantChange::Release)] {
        let mut log = log_with_grant(Bounds::default());
        apply_update(&mut log, 0, update(0, keep(first_id, None), None));
        assert_eq!(apply_update(&mut log, 0, update(0, stale, Some(("l", 1_000)))), Conflict { version: 1 });
        assert_eq!((log.holder_token("a"), latch_left_ms(&log, "l")), (Some(TOKEN), None));
    }
}

#[test]
fn release_stores_its_latch_and_its_resend_spares_the_next_holder() {
    let mut log = log_with_grant(Bounds::default());
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 1_000, 1_000));
    let unlock = update(0, GrantChange::Release, Some(("l", u64::MAX)));
    assert_eq!(apply_update(&mut log, 0, unlock.clone()), Set { version: 1 });
    assert_eq!(apply_update(&mut log, 0, unlock), NotHeld { reason: Some(LossReason::Released) });
    assert_eq!(log.holder_token("a"), Some(FencingToken(TOKEN.0 + 1)));
    assert_eq!(log.machine.get_latch(NAMESPACE, "l"), Some(LatchView { result: -2, left_ms: 300_000 }));
    log.tick(100_000);
    log.tick(200_000);
    assert_eq!((latch_left_ms(&log, "l"), log.machine.earliest_deadline()), (Some(100_000), None));
}

#[test]
fn update_does_not_renew_an_overdue_lease() {
    let mut log = log_with_grant(lazy_expiry_bounds());
    let outcome = apply_update(&mut log, 10_001, update(0, keep(1, Some(1_000)), Some(("l", 1_000))));
    assert_eq!((outcome, latch_left_ms(&log, "l")), (NotHeld { reason: Some(LossReason::Expired) }, None));
}

#[test]
fn aborted_acquire_does_not_release_an_updated_grant() {
    let mut log = log_with_grant(Bounds::default());
    apply_update(&mut log, 0, update(0, keep(1, None), None));
    log.apply(0, Operation::AbandonAcquire(AbandonAcquire { request: req_id(1, 1), attempt: 1 }));
    assert_eq!(log.holder_token("a"), Some(TOKEN));
}

#[test]
fn deleted_latch_rejects_updates_until_its_ttl_ends() {
    let mut log = log_with_grant(Bounds::default());
    apply_update(&mut log, 0, update(0, keep(1, None), Some(("a", 1_000))));
    log.apply(0, Operation::DeleteLatch(DeleteLatch { namespace: NAMESPACE.into(), name: "a".into() }));
    log.restore_from_rows(Bounds::default());
    let delayed = update(1, GrantChange::Release, Some(("a", 1_000)));
    assert_eq!(invalid_field(&log.expect_rejected(1_000, delayed.clone())), "latch");
    assert_eq!((log.holder_token("a"), latch_left_ms(&log, "a")), (Some(TOKEN), None));
    assert_eq!(apply_update(&mut log, 1_001, delayed), Set { version: 2 });
}

#[test]
fn latches_are_evicted_and_pruned_in_order_of_creation() {
    let bounds = Bounds { latches_max: 3, expiries_per_entry_max: 2, ..Bounds::default() };
    let mut log = log_with_grant(bounds);
    for (version, latch) in (0..).zip([("z", 900), ("y", 500), ("x", 100), ("w", 100)]) {
        apply_update(&mut log, 0, update(version, keep(version + 1, None), Some(latch)));
        log.restore_from_rows(bounds);
    }
    assert_eq!(["z", "y"].map(|name| latch_left_ms(&log, name)), [None, Some(500)]);
    for (at, row_count) in [(500, 3), (501, 1), (501, 0)] {
        log.tick(at);
        assert_eq!((table_rows(&mut log, 19).len(), latch_left_ms(&log, "w")), (row_count, None));
    }
}

#[test]
fn latch_row_and_update_id_have_the_documented_encoding() {
    let mut log = log_with_grant(Bounds::default());
    apply_update(&mut log, 0, update(0, keep(7, None), Some(("l", 9))));
    assert_eq!(table_rows(&mut log, 19), [(vec![19, 0, 0, 0, 0, 0, 0, 0, 0], b"\x02\x05app\0l\x01\x03\x09".to_vec())]);
    assert!(table_rows(&mut log, 3)[0].1.ends_with(b"\x01v\x04\x07"));
}
