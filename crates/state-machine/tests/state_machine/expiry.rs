//! Tests for the expiry of leases, sessions and waits.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// Without commands, nothing would expire (see Atomix #544). The leader therefore tracks the earliest deadline and
/// proposes a tick.
#[test]
fn empty_entry_expires_overdue_lease() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    assert_eq!(log.machine.earliest_deadline(), Some(LogTime(1_000)));
    log.tick(1_000);
    assert!(log.holder_token("a").is_some(), "alive while now <= deadline");
    log.tick(1_001);
    assert_eq!(log.holder_token("a"), None);
}

#[test]
fn lease_is_valid_through_its_last_millisecond() {
    let mut log = TestLog::bootstrapped();
    let granted = log.expect_granted(7, try_lock(req_id(1, 1), "a", 1_000));
    assert!(matches!(log.apply(1_007, try_lock(req_id(2, 1), "a", 1_000)), Outcome::Held(_)));
    assert_eq!(log.renew(1_007, granted.lease, None), alive_outcome(1_000));
    log.expect_granted(2_008, try_lock(req_id(2, 2), "a", 1_000));
}

#[test]
fn session_is_valid_through_its_last_millisecond() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 1_000);
    log.expect_granted(7, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    log.renew(500, session_id(2), None);
    assert!(matches!(log.apply(1_000, try_lock_in_session(2, 1, "a", EXCLUSIVE)), Outcome::Held(_)));
    log.expect_granted(1_001, try_lock_in_session(2, 2, "a", EXCLUSIVE));
}

/// Within an entry, all expiries are processed before any grants.
#[test]
fn waiter_expiring_in_same_entry_is_not_granted() {
    for (wait_ms, granted) in [(999, false), (1_000, false), (1_001, true)] {
        let mut log = TestLog::bootstrapped();
        log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
        log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 1_000, wait_ms));
        log.tick(1_001);
        assert_eq!(log.holder_token("a").is_some(), granted, "a wait of {wait_ms} ms");
    }
}

#[test]
fn waiter_whose_session_expires_in_same_entry_is_not_granted() {
    for (ttl_ms, granted) in [(999, false), (1_000, false), (1_001, true)] {
        let mut log = TestLog::bootstrapped();
        log.apply(0, open_session(session_id(1), 1_000));
        log.apply(0, open_session(session_id(2), ttl_ms));
        log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
        log.expect_queued(0, wait_in_session(2, 1, "a", EXCLUSIVE, 20_000));
        log.tick(1_001);
        assert_eq!(log.holder_token("a").is_some(), granted, "a session of {ttl_ms} ms");
        assert!(log.waiters("a").is_empty());
    }
}

/// The waiter must not be granted even if the expiry budget defers its removal to a later entry.
#[test]
fn overdue_waiter_is_not_granted_when_expiry_budget_is_exhausted() {
    let bounds = Bounds { expiries_per_entry_max: 1, expiries_per_command: 0, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 1_000, 1_000));
    log.tick(1_001);
    assert_eq!(log.holder_token("a"), None);
    assert!(log.last_grants().is_empty());
    assert!(log.waiters("a").is_empty());
}

/// The expired session waits for two locks, and a live waiter is queued behind it for the second.
#[test]
fn overdue_session_is_not_granted_when_expiry_budget_is_exhausted() {
    let bounds = Bounds { expiries_per_entry_max: 1, expiries_per_command: 0, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    for (n, ttl_ms) in [(1, 900), (2, 1_000), (3, 60_000)] {
        log.apply(0, open_session(session_id(n), ttl_ms));
    }
    log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    let both = Operation::Acquire(new_acquire(req_id(2, 1), &["a", "b"], 1, DEFAULT_WAIT));
    log.expect_queued(0, in_session(both, 2));
    log.expect_queued(0, wait_in_session(3, 1, "b", SHARED, 20_000));
    // The budget covers only session 1. Freeing its lock expires session 2 on demand, which unblocks session 3.
    log.tick(1_001);
    assert_eq!(log.granted_requests(), [req_id(3, 1)]);
    assert_eq!(log.holder_token("a"), None);
    assert_eq!(log.machine.get_session(session_id(2)), None);
}

/// An overdue item expires as soon as a command accesses it, even if the budget had deferred its expiry.
#[test]
fn commands_lazily_expire_overdue_lease_or_request() {
    let bounds = lazy_expiry_bounds();
    let start = |log: &mut TestLog| log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    let expired = Some(LossReason::Expired);

    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    let granted = start(&mut log);
    assert_eq!(log.renew(1_001, granted.lease, None), RenewOutcome::Gone { reason: expired });

    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    let granted = start(&mut log);
    let released = log.release(1_001, "a", granted.grants[0].token);
    assert_eq!(released, not_released_outcome(expired));

    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    start(&mut log);
    log.expect_granted(1_001, try_lock(req_id(2, 1), "a", 1_000));

    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    start(&mut log);
    let again = log.apply(1_001, try_lock(req_id(1, 1), "a", 1_000));
    assert!(matches!(again, Outcome::Ended(EndedOutcome { reason: LossReason::Expired, token: Some(_) })));

    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    let granted = start(&mut log);
    let closed = log.apply(1_001, Operation::CloseLease(CloseLease { lease: granted.lease }));
    assert_eq!(closed, Outcome::LeaseClosed(CloseLeaseOutcome { closed: false, grants_ended: 0 }));

    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    start(&mut log);
    assert_eq!(log.cancel(1_001, req_id(1, 1), 1), CancelOutcome::NotFound);

    // The record of an ended request is also removed on access.
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    log.cancel(0, req_id(1, 1), 1);
    log.expect_granted(REQUEST_RETENTION_MS + 1, try_lock(req_id(1, 1), "a", 1_000));
}

#[test]
fn commands_lazily_expire_overdue_session() {
    let bounds = lazy_expiry_bounds();
    let start = || {
        let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
        open_sessions(&mut log, 1, 1_000);
        let held = log.expect_granted(0, try_lock_in_session(1, 1, "a", SHARED));
        (log, first_token(&held))
    };
    let expired = Some(LossReason::Expired);
    let no_session = Rejection::NoSession { session: session_id(1), reason: expired };

    let (mut log, _) = start();
    assert_eq!(log.expect_rejected(1_001, try_lock_in_session(1, 2, "b", SHARED)), no_session);
    let (mut log, _) = start();
    assert_eq!(log.expect_rejected(1_001, open_session(session_id(1), 1_000)), no_session);
    let (mut log, held) = start();
    let upgrade = convert_lock(req_id(1, 2), "a", held, EXCLUSIVE, Wait::Try);
    let not_held = Rejection::NotHeld { token: held, name: "a".into(), reason: expired };
    assert_eq!(log.expect_rejected(1_001, upgrade), not_held);
    let (mut log, held) = start();
    assert_eq!(log.apply(1_001, force_release("a", held)), Outcome::ForceReleased(not_released_outcome(expired)));
    let (mut log, held) = start();
    let set = SetValue { namespace: NAMESPACE.into(), name: "a".into(), token: held, version: 0, value: "v".into() };
    let outcome = log.apply(1_001, Operation::SetValue(set));
    assert_eq!(outcome, Outcome::ValueSet(SetValueOutcome::NotHeld { reason: expired }));
    let (mut log, _) = start();
    assert_eq!(log.renew(1_001, session_id(1), None), RenewOutcome::Gone { reason: expired });
    // The expired reader does not block a writer.
    let (mut log, _) = start();
    log.expect_granted(1_001, try_lock(req_id(2, 1), "a", 1_000));
}
