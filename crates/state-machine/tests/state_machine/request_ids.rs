//! Tests that a request ID takes effect only once, and that a duplicate reports the request's current state.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// A duplicate reports the remaining TTL, not the TTL at the time of the grant.
#[test]
fn duplicate_acquire_returns_remaining_ttl() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 5_000));
    let again = log.expect_granted(3_000, try_lock(req_id(1, 1), "a", 5_000));
    assert_eq!(again, GrantOutcome { left_ms: 2_000, ..first.clone() });
    let later = log.expect_granted(4_000, with_attempt(try_lock(req_id(1, 1), "a", 5_000), 2));
    assert_eq!(later, GrantOutcome { left_ms: 1_000, ..first.clone() });
    let gone = log.apply(5_001, with_attempt(try_lock(req_id(1, 1), "a", 5_000), 3));
    assert_eq!(gone, Outcome::Ended(EndedOutcome { reason: LossReason::Expired, token: Some(first.grants[0].token) }));
}

#[test]
fn record_delay_postpones_the_deadlines_of_records_but_not_of_leases() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 5_000));
    assert_eq!(log.machine.earliest_deadline_with_record_delay(100), Some(LogTime(5_000)));
    // The instance expires first, and then the request.
    for (now, deadline) in [(5_001, REQUEST_RETENTION_MS), (REQUEST_RETENTION_MS + 1, REQUEST_RETENTION_MS + 5_001)] {
        log.apply(now, Operation::Tick);
        assert_eq!(log.machine.earliest_deadline(), Some(LogTime(deadline)));
        assert_eq!(log.machine.earliest_deadline_with_record_delay(100), Some(LogTime(deadline + 100)));
    }
}

/// A duplicate reports the session's remaining TTL and does not renew it.
#[test]
fn duplicate_session_request_returns_remaining_session_ttl() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 5_000);
    let first = log.expect_granted(1_000, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    assert_eq!((first.left_ms, first.confirm), (4_000, false));
    let again = log.expect_granted(3_000, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    assert_eq!(again, GrantOutcome { left_ms: 2_000, ..first.clone() });
    assert_eq!(
        log.apply(4_000, open_session(session_id(1), 5_000)),
        Outcome::SessionOpened(OpenSessionOutcome { left_ms: 1_000 })
    );
    let gone = log.apply(5_001, with_attempt(try_lock_in_session(1, 1, "a", EXCLUSIVE), 2));
    assert_eq!(gone, Outcome::Ended(EndedOutcome { reason: LossReason::Expired, token: Some(first_token(&first)) }));
}

/// Two client instances may accidentally use the same request ID.
#[test]
fn request_id_reused_with_different_body_is_rejected() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    assert_eq!(log.expect_rejected(1, try_lock(req_id(1, 1), "b", 60_000)), Rejection::BodyMismatch);
    assert_eq!(log.expect_rejected(1, try_lock(req_id(1, 1), "a", 60_001)), Rejection::BodyMismatch);
    let other = modify_acquire(try_lock(req_id(1, 1), "a", 60_000), |a| a.owner.push('x'));
    assert_eq!(log.expect_rejected(1, other), Rejection::BodyMismatch);
    let other = modify_acquire(try_lock(req_id(1, 1), "a", 60_000), |a| a.metadata.push('x'));
    assert_eq!(log.expect_rejected(1, other), Rejection::BodyMismatch);
    let other = modify_acquire(try_lock(req_id(1, 1), "a", 60_000), |a| a.namespace.push('x'));
    assert_eq!(log.expect_rejected(1, other), Rejection::BodyMismatch);
    // The wait, the attempt and the low-water mark are not part of the body.
    let same = modify_acquire(try_lock(req_id(1, 1), "a", 60_000), |a| {
        a.wait = DEFAULT_WAIT;
        a.attempt = 2;
        a.lowest_unanswered = 1;
    });
    let outcome = log.apply_batch(1, log.leader, vec![new_command(same, Some(99))]);
    assert!(matches!(outcome[0], Outcome::Granted(_)));
}

#[test]
fn request_id_reused_with_other_mode_session_or_actor_is_rejected() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 60_000);
    let first = with_actor(try_lock_in_session(1, 1, "a", SHARED), "x");
    log.expect_granted(0, first.clone());
    let others = [
        with_mode(first.clone(), EXCLUSIVE),
        in_session(first.clone(), 2),
        with_actor(first.clone(), "y"),
        modify_acquire(first.clone(), |acquire| acquire.actor = None),
        modify_acquire(first.clone(), |acquire| acquire.lock_delay_ms = 1),
        modify_acquire(first.clone(), |acquire| acquire.value = "v".into()),
        modify_acquire(first.clone(), |acquire| acquire.lease = LeaseRequest::Dedicated { ttl_ms: 1_000 }),
    ];
    for other in others {
        assert_eq!(log.expect_rejected(1, other), Rejection::BodyMismatch);
    }
    log.expect_granted(2, first);
    let other = OpenSession {
        session: session_id(1),
        namespace: NAMESPACE.into(),
        ttl_ms: 60_001,
        owner: "opener".into(),
        metadata: String::new(),
    };
    assert_eq!(log.expect_rejected(3, Operation::OpenSession(other)), Rejection::BodyMismatch);
}

/// A node that installs a snapshot skips entries. One of them may contain the grant that a call is waiting for, so the
/// node has to look up the request.
#[test]
fn request_status_is_available_after_snapshot_install() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    log.expect_queued(0, with_attempt(lock_with_wait(req_id(2, 1), "a", 60_000, 10_000), 3));
    log.expect_queued(0, lock_with_wait(req_id(3, 1), "a", 60_000, 10_000));
    log.expect_queued(0, lock_with_wait(req_id(4, 1), "a", 60_000, 20));
    log.release(100, "a", first.grants[0].token);
    log.restore_from_rows(Bounds::default());
    let RequestView::Granted { attempt: 3, grant } = log.machine.request_status(req_id(2, 1)) else {
        panic!("granted")
    };
    assert!(grant.confirm);
    assert_eq!(Some(grant.grants[0].token), log.holder_token("a"));
    assert_eq!(log.machine.request_status(req_id(3, 1)), RequestView::Waiting { attempt: 1 });
    let outcome = EndedOutcome { reason: LossReason::Expired, token: None };
    assert_eq!(log.machine.request_status(req_id(4, 1)), RequestView::Ended { attempt: 1, outcome });
    assert_eq!(log.machine.request_status(req_id(5, 1)), RequestView::Unknown);
}

#[test]
fn session_request_status_is_available_after_snapshot_install() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 3, 60_000);
    log.apply(0, open_session(session_id(4), 100));
    let first = log.expect_granted(0, try_lock_in_session(1, 1, "a", SHARED));
    log.expect_queued(0, with_attempt(wait_in_session(2, 1, "a", EXCLUSIVE, 20_000), 3));
    log.expect_queued(0, wait_in_session(4, 1, "a", EXCLUSIVE, 20_000));
    log.expect_granted(100, convert_lock(req_id(1, 2), "a", first_token(&first), EXCLUSIVE, DEFAULT_WAIT));
    let upgraded = log.holder_token("a").unwrap();
    log.release(101, "a", upgraded);
    log.restore_from_rows(Bounds::default());
    let RequestView::Granted { attempt: 3, grant } = log.machine.request_status(req_id(2, 1)) else {
        panic!("granted")
    };
    assert_eq!((Some(first_token(&grant)), grant.left_ms), (log.holder_token("a"), 59_899));
    let look_up = |request| log.machine.request_status(request);
    let ended = |reason, token| RequestView::Ended { attempt: 1, outcome: EndedOutcome { reason, token } };
    assert_eq!(look_up(req_id(1, 1)), ended(LossReason::Converted, Some(first_token(&first))));
    assert_eq!(look_up(req_id(1, 2)), ended(LossReason::Released, Some(upgraded)));
    assert_eq!(look_up(req_id(4, 1)), ended(LossReason::Expired, None));
}

/// A duplicate is rejected with `BelowLowWaterMark` until the low-water mark expires, and with `DeadlineExceeded` from
/// then on. There is no gap in which it could be applied.
#[test]
fn low_water_mark_is_retained_while_duplicate_can_apply() {
    let mut log = TestLog::bootstrapped();
    // A node accepted the call at log time 0, which is also when the low-water mark was last updated.
    let duplicate = new_command(try_lock(req_id(1, 1), "a", 1_000), Some(REQUEST_RETENTION_MS));
    let granted = log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    log.release(0, "a", granted.grants[0].token);
    log.expect_granted(0, modify_acquire(try_lock(req_id(1, 2), "b", 1_000), |a| a.lowest_unanswered = 2));
    assert_eq!(log.machine.request_status(req_id(1, 1)), RequestView::Unknown, "the mark replaces the tombstone");
    for at in [500, 30_000, REQUEST_RETENTION_MS] {
        let outcome = log.apply_batch(at, log.leader, vec![duplicate.clone()]).remove(0);
        assert_eq!(outcome, Outcome::Rejected(Rejection::BelowLowWaterMark { counter: 1, low_water_mark: 2 }));
    }
    let outcome = log.apply_batch(REQUEST_RETENTION_MS + 1, log.leader, vec![duplicate]).remove(0);
    assert!(matches!(outcome, Outcome::Rejected(Rejection::DeadlineExceeded { .. })));
}

/// Grants and waits below the low-water mark are unaffected. Only duplicates are rejected.
#[test]
fn low_water_mark_does_not_end_grants_or_waits() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(1, 2), "a", 60_000, 10_000));
    log.expect_granted(1, modify_acquire(try_lock(req_id(1, 9), "b", 60_000), |a| a.lowest_unanswered = 9));
    let rejection = log.expect_rejected(2, try_lock(req_id(1, 1), "a", 60_000));
    assert_eq!(rejection, Rejection::BelowLowWaterMark { counter: 1, low_water_mark: 9 });
    log.release(3, "a", first.grants[0].token);
    assert_eq!(log.last_grants()[0].0, req_id(1, 2));
    assert_eq!(log.machine.request_status(req_id(1, 1)), RequestView::Unknown);
}
