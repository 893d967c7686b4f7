//! Tests that a rejected attempt stays rejected, as do earlier attempts. Otherwise a delayed duplicate could be granted
//! with no client waiting for it, and would hold the lock until its lease expired.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

#[test]
fn delayed_attempt_is_superseded_by_denied_try_lock() {
    let mut log = TestLog::bootstrapped();
    let held = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    let outcome = log.apply(1, with_attempt(try_lock(req_id(2, 1), "a", 60_000), 2));
    assert!(matches!(outcome, Outcome::Held(_)));
    log.release(2, "a", held.grants[0].token);
    assert_eq!(
        log.expect_rejected(3, try_lock(req_id(2, 1), "a", 60_000)),
        Rejection::Superseded { attempt: 1, latest_attempt: 2 }
    );
    // A duplicate of that attempt is denied too. The next attempt succeeds.
    assert!(matches!(log.apply(4, with_attempt(try_lock(req_id(2, 1), "a", 60_000), 2)), Outcome::Held(_)));
    assert_eq!(log.holder_token("a"), None);
    log.expect_granted(5, with_attempt(try_lock(req_id(2, 1), "a", 60_000), 3));
}

#[test]
fn delayed_attempt_is_superseded_by_limit_rejection() {
    let limits = Limits { leases_max: 1, ..Limits::default() };
    let mut log = TestLog::bootstrapped_with_limits(limits, Bounds::default());
    let held = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    let limit_reached = Rejection::LimitReached { limit: "leases_max".into(), max: 1 };
    assert_eq!(log.expect_rejected(1, with_attempt(try_lock(req_id(2, 1), "b", 60_000), 2)), limit_reached);
    log.release(2, "a", held.grants[0].token);
    // Capacity is now available, but both attempts stay rejected, even after a restart. The next attempt succeeds.
    for _ in 0..2 {
        assert_eq!(
            log.expect_rejected(3, try_lock(req_id(2, 1), "b", 60_000)),
            Rejection::Superseded { attempt: 1, latest_attempt: 2 }
        );
        assert_eq!(log.expect_rejected(4, with_attempt(try_lock(req_id(2, 1), "b", 60_000), 2)), limit_reached);
        assert_eq!(log.holder_token("b"), None);
        assert_eq!(
            log.expect_rejected(5, with_attempt(try_lock(req_id(2, 1), "c", 60_000), 3)),
            Rejection::BodyMismatch
        );
        assert_eq!(log.machine.request_status(req_id(2, 1)), RequestView::Unknown, "it had no effect");
        log.restore_from_rows(Bounds::default());
    }
    log.expect_granted(6, with_attempt(try_lock(req_id(2, 1), "b", 60_000), 3));
}

#[test]
fn delayed_attempt_is_superseded_by_deadlock_rejection() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 60_000);
    let a = log.expect_granted(0, with_actor(try_lock_in_session(1, 1, "a", EXCLUSIVE), "x"));
    log.expect_granted(0, with_actor(try_lock_in_session(2, 1, "b", EXCLUSIVE), "y"));
    log.expect_queued(1, with_actor(wait_in_session(1, 2, "b", EXCLUSIVE, 20_000), "x"));
    let closing = with_actor(wait_in_session(2, 2, "a", EXCLUSIVE, 20_000), "y");
    let outcome = log.apply(2, with_attempt(closing.clone(), 2));
    let Outcome::Deadlock(deadlock) = &outcome else { panic!("{outcome:?}") };
    let steps: Vec<_> = deadlock.cycle.iter().map(|step| (step.lease, &*step.actor, &*step.name)).collect();
    assert_eq!(steps, [(session_id(2), "y", "a"), (session_id(1), "x", "b")]);
    // The lock is now free, but both attempts stay rejected, even after a restart. The next attempt succeeds.
    log.release(3, "a", first_token(&a));
    for at in [4, 6] {
        assert_eq!(log.expect_rejected(at, closing.clone()), Rejection::Superseded { attempt: 1, latest_attempt: 2 });
        assert_eq!(log.apply(at + 1, with_attempt(closing.clone(), 2)), outcome);
        assert_eq!(log.holder_token("a"), None);
        log.restore_from_rows(Bounds::default());
    }
    log.expect_granted(8, with_attempt(closing, 3));
}

/// The later attempt specifies a conflicting permit limit, or a session that is not open yet.
#[test]
fn delayed_attempt_is_superseded_by_permit_or_session_rejection() {
    let permits = |limit| Mode::Permits { permits: 1, limit };
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 60_000);
    let held = log.expect_granted(0, try_lock_in_session(1, 1, "s", permits(2)));
    let conflicting = try_lock_in_session(1, 2, "s", permits(3));
    let conflict = Rejection::PermitLimitConflict { name: "s".into(), limit: 2, requested: 3 };
    assert_eq!(log.expect_rejected(1, with_attempt(conflicting.clone(), 2)), conflict);
    log.release(2, "s", first_token(&held));
    assert_eq!(log.expect_rejected(3, conflicting.clone()), Rejection::Superseded { attempt: 1, latest_attempt: 2 });
    assert_eq!(log.expect_rejected(4, with_attempt(conflicting.clone(), 2)), conflict);
    assert_eq!(log.holder_token("s"), None);
    log.expect_granted(5, with_attempt(conflicting, 3));

    let early = try_lock_in_session(2, 1, "a", EXCLUSIVE);
    let unknown = Rejection::NoSession { session: session_id(2), reason: None };
    assert_eq!(log.expect_rejected(6, with_attempt(early.clone(), 2)), unknown);
    log.apply(7, open_session(session_id(2), 60_000));
    assert_eq!(log.expect_rejected(8, early.clone()), Rejection::Superseded { attempt: 1, latest_attempt: 2 });
    assert_eq!(log.expect_rejected(9, with_attempt(early.clone(), 2)), unknown);
    assert_eq!(log.holder_token("a"), None);
    log.expect_granted(10, with_attempt(early, 3));
}

#[test]
fn delayed_attempt_is_superseded_by_denial_during_lock_delay() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, modify_acquire(try_lock(req_id(1, 1), "a", 1_000), |acquire| acquire.lock_delay_ms = 500));
    log.tick(1_001);
    let Outcome::Held(held) = log.apply(1_002, with_attempt(try_lock(req_id(2, 1), "a", 1_000), 2)) else {
        panic!("delayed")
    };
    assert!(held.holders.is_empty() && held.delay_left_ms > 0, "{held:?}");
    assert_eq!(
        log.expect_rejected(1_502, try_lock(req_id(2, 1), "a", 1_000)),
        Rejection::Superseded { attempt: 1, latest_attempt: 2 }
    );
    assert!(matches!(log.apply(1_502, with_attempt(try_lock(req_id(2, 1), "a", 1_000), 2)), Outcome::Held(_)));
    log.expect_granted(1_502, with_attempt(try_lock(req_id(2, 1), "a", 1_000), 3));
}

/// A duplicate of an attempt that found the queue full is not queued later.
#[test]
fn attempt_rejected_for_full_queue_stays_rejected() {
    let limits = Limits { waiters_per_lock_max: 1, ..Limits::default() };
    let mut log = TestLog::bootstrapped_with_limits(limits, Bounds::default());
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 10_000));
    let limit_reached = Rejection::LimitReached { limit: "waiters_per_lock_max".into(), max: 1 };
    assert_eq!(log.expect_rejected(1, lock_with_wait(req_id(3, 1), "a", 60_000, 10_000)), limit_reached);
    log.cancel(2, req_id(2, 1), 1);
    assert_eq!(log.expect_rejected(3, lock_with_wait(req_id(3, 1), "a", 60_000, 10_000)), limit_reached);
    assert!(log.waiters("a").is_empty());
    log.expect_queued(4, with_attempt(lock_with_wait(req_id(3, 1), "a", 60_000, 10_000), 2));
    assert_eq!(log.waiters("a"), [req_id(3, 1)]);
}

/// Like a tombstone, a recorded rejection is removed by expiry, by the low-water mark, or by a cancel.
#[test]
fn recorded_rejection_is_cleared_by_time_low_water_mark_or_cancel() {
    let limits = Limits { leases_max: 1, ..Limits::default() };
    let start = || {
        let mut log = TestLog::bootstrapped_with_limits(limits.clone(), Bounds::default());
        let held = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
        log.expect_rejected(1, try_lock(req_id(2, 1), "b", 60_000));
        log.release(2, "a", held.grants[0].token);
        log
    };
    let mut log = start();
    assert!(matches!(
        log.expect_rejected(1 + REQUEST_RETENTION_MS, try_lock(req_id(2, 1), "b", 60_000)),
        Rejection::LimitReached { .. }
    ));
    log.expect_granted(2 + 2 * REQUEST_RETENTION_MS, try_lock(req_id(2, 1), "b", 60_000));

    let mut log = start();
    log.expect_granted(3, modify_acquire(try_lock(req_id(2, 2), "b", 60_000), |a| a.lowest_unanswered = 2));
    let below_mark = Rejection::BelowLowWaterMark { counter: 1, low_water_mark: 2 };
    assert_eq!(log.expect_rejected(4, try_lock(req_id(2, 1), "b", 60_000)), below_mark);

    let mut log = start();
    assert_eq!(log.cancel(3, req_id(2, 1), 1), CancelOutcome::NotFound);
    let cancelled = Outcome::Ended(EndedOutcome { reason: LossReason::Cancelled, token: None });
    assert_eq!(log.apply(4, try_lock(req_id(2, 1), "b", 60_000)), cancelled);
}

/// If the later attempt were rejected because the instance table is full, the request's record would keep the old
/// attempt number, and a delayed attempt in between could still take effect.
#[test]
fn later_attempt_of_known_id_bypasses_full_instance_table() {
    let bounds = Bounds { instances_max: 1, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 10 * REQUEST_RETENTION_MS));
    log.expect_queued(1, lock_with_wait(req_id(1, 2), "a", 60_000, 10_000));
    // The request record outlives its instance's low-water mark, and another instance takes the freed slot.
    log.tick(10_002);
    log.expect_granted(REQUEST_RETENTION_MS + 2, try_lock(req_id(2, 1), "b", 1_000));
    let full = Rejection::LimitReached { limit: "instances_max".into(), max: 1 };
    assert_eq!(log.expect_rejected(REQUEST_RETENTION_MS + 3, try_lock(req_id(1, 3), "c", 60_000)), full);
    let outcome = log.apply(REQUEST_RETENTION_MS + 4, with_attempt(try_lock(req_id(1, 2), "a", 60_000), 3));
    assert!(matches!(outcome, Outcome::Held(_)));
    let late = with_attempt(lock_with_wait(req_id(1, 2), "a", 60_000, 10_000), 2);
    assert_eq!(
        log.expect_rejected(REQUEST_RETENTION_MS + 5, late),
        Rejection::Superseded { attempt: 2, latest_attempt: 3 }
    );
}
