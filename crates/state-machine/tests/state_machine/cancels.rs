//! Tests for canceling acquires.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// After a client retries through another node, the first node's cancel can arrive late.
#[test]
fn late_cancel_does_not_end_grant_of_later_attempt() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 10_000));
    log.expect_queued(1, with_attempt(lock_with_wait(req_id(2, 1), "a", 60_000, 10_000), 2));
    log.release(2, "a", first.grants[0].token);
    assert_eq!(log.cancel(3, req_id(2, 1), 1), CancelOutcome::Superseded);
    assert!(matches!(log.machine.request_status(req_id(2, 1)), RequestView::Granted { attempt: 2, .. }));
}

/// Covers both a waiting and a granted request in a session.
#[test]
fn late_cancel_does_not_affect_later_attempt_in_session() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 60_000);
    let first = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    log.expect_queued(0, wait_in_session(2, 1, "a", SHARED, 20_000));
    log.expect_queued(1, with_attempt(wait_in_session(2, 1, "a", SHARED, 20_000), 2));
    assert_eq!(log.cancel(2, req_id(2, 1), 1), CancelOutcome::Superseded, "the wait continues");
    log.release(3, "a", first_token(&first));
    assert_eq!(log.cancel(4, req_id(2, 1), 1), CancelOutcome::Superseded);
    assert!(matches!(log.machine.request_status(req_id(2, 1)), RequestView::Granted { attempt: 2, .. }));
}

/// If the cancel is applied first, the later attempt is treated as a new request.
#[test]
fn later_attempt_is_granted_after_cancel() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(2, 1), "a", 60_000));
    assert_eq!(log.cancel(1, req_id(2, 1), 1), CancelOutcome::GrantReleased);
    let second = log.expect_granted(2, with_attempt(try_lock(req_id(2, 1), "a", 60_000), 2));
    assert_eq!(log.holder_token("a"), Some(second.grants[0].token));
    // A duplicate cancel or a delayed first attempt now has no effect.
    assert_eq!(log.cancel(3, req_id(2, 1), 1), CancelOutcome::Superseded);
    let late = log.expect_rejected(4, try_lock(req_id(2, 1), "a", 60_000));
    assert_eq!(late, Rejection::Superseded { attempt: 1, latest_attempt: 2 });
    assert_eq!(log.holder_token("a"), Some(second.grants[0].token));
}

/// Undoing a granted conversion would release a lock that was already held. The grant is therefore kept and reported in
/// the response.
#[test]
fn cancelling_upgrade_never_releases_lock() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 60_000);
    let own = log.expect_granted(0, try_lock_in_session(1, 1, "a", SHARED));
    let other = log.expect_granted(0, try_lock_in_session(2, 1, "a", SHARED));
    let upgrade = convert_lock(req_id(1, 2), "a", first_token(&own), EXCLUSIVE, DEFAULT_WAIT);
    // Canceling a waiting upgrade leaves the shared grant in place.
    log.expect_queued(1, upgrade.clone());
    assert_eq!(log.cancel(2, req_id(1, 2), 1), CancelOutcome::LeftQueue);
    assert_eq!(log.holder_tokens("a"), [first_token(&own), first_token(&other)]);
    // Once the upgrade is granted, the lock stays held under the new token.
    log.expect_queued(3, with_attempt(upgrade.clone(), 2));
    log.release(4, "a", first_token(&other));
    let upgraded_token = log.holder_token("a").unwrap();
    for at in 5..8 {
        assert_eq!(log.cancel(at, req_id(1, 2), 2), CancelOutcome::Kept { token: upgraded_token, mode: EXCLUSIVE });
    }
    assert_eq!(log.holder_tokens("a"), [upgraded_token]);
    assert_eq!(first_token(&log.expect_granted(8, with_attempt(upgrade, 2))), upgraded_token);
}

#[test]
fn cancel_takes_effect_hours_after_acquire() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 24 * 60 * 60 * 1_000));
    assert_eq!(log.cancel(20 * 60 * 60 * 1_000, req_id(1, 1), 1), CancelOutcome::GrantReleased);
}

/// A Redis client can lose its connection before the response arrives, reconnect, see that the lock holds its value,
/// and extend the lock. The cancel that the node sends for the lost connection must not release the lock.
#[test]
fn cancel_unless_renewed_keeps_renewed_dedicated_lease() {
    let cancel_unless_renewed = |request| CancelAcquire { request, attempt: 1, unless_renewed: true };
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 60_000);
    let renewed = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.apply(0, renew(renewed.lease, None));
    let kept = log.apply(1, Operation::CancelAcquire(cancel_unless_renewed(req_id(1, 1))));
    assert_eq!(kept, Outcome::Cancelled(CancelOutcome::Kept { token: first_token(&renewed), mode: Mode::Exclusive }));
    assert_eq!(log.apply(2, release("a", first_token(&renewed))), Outcome::Released(vec![released_outcome()]));

    log.expect_granted(3, try_lock(req_id(1, 2), "a", 60_000));
    let outcome = log.apply(4, Operation::CancelAcquire(cancel_unless_renewed(req_id(1, 2))));
    assert_eq!(outcome, Outcome::Cancelled(CancelOutcome::GrantReleased), "it was never renewed");

    // A cancel from the client itself always takes effect.
    let own = log.expect_granted(5, try_lock(req_id(1, 3), "a", 60_000));
    log.apply(5, renew(own.lease, None));
    assert_eq!(log.cancel(6, req_id(1, 3), 1), CancelOutcome::GrantReleased);

    // Renewing a session does not protect the grant, because keep-alives are sent whether or not the client has
    // received the grant.
    log.expect_granted(7, try_lock_in_session(1, 4, "a", Mode::Exclusive));
    log.apply(8, renew(session_id(1), None));
    let outcome = log.apply(9, Operation::CancelAcquire(cancel_unless_renewed(req_id(1, 4))));
    assert_eq!(outcome, Outcome::Cancelled(CancelOutcome::GrantReleased));
}

/// A client that abandons an acquire must not leave the lock held.
#[test]
fn cancelled_acquire_leaves_no_orphaned_grant_or_wait() {
    let mut log = TestLog::bootstrapped();
    // A cancel after the grant undoes it.
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    assert_eq!(log.cancel(1, req_id(1, 1), 1), CancelOutcome::GrantReleased);
    assert_eq!(log.holder_token("a"), None);
    // A cancel before the acquire makes the acquire a no-op.
    assert_eq!(log.cancel(2, req_id(1, 2), 1), CancelOutcome::NotFound);
    let late = log.apply(3, lock_with_wait(req_id(1, 2), "a", 60_000, 1_000));
    assert_eq!(late, Outcome::Ended(EndedOutcome { reason: LossReason::Cancelled, token: None }));
    assert_eq!(log.holder_token("a"), None);
    // A cancel removes a waiter from the middle of the queue.
    log.expect_granted(4, try_lock(req_id(2, 1), "a", 60_000));
    for client in 3..6 {
        log.expect_queued(4, lock_with_wait(req_id(client, 1), "a", 60_000, 1_000));
    }
    assert_eq!(log.cancel(5, req_id(4, 1), 1), CancelOutcome::LeftQueue);
    assert_eq!(log.waiters("a"), [req_id(3, 1), req_id(5, 1)]);
}

/// A session's client retries its cancel until it gets a response.
#[test]
fn cancelled_session_wait_leaves_no_orphaned_grant() {
    for granted_before in [false, true] {
        let mut log = TestLog::bootstrapped();
        open_sessions(&mut log, 2, 60_000);
        let held = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
        log.expect_queued(1, wait_in_session(2, 1, "a", EXCLUSIVE, 20_000));
        let expected = if granted_before {
            log.release(2, "a", first_token(&held));
            assert_eq!(log.granted_requests(), [req_id(2, 1)]);
            CancelOutcome::GrantReleased
        } else {
            CancelOutcome::LeftQueue
        };
        assert_eq!(log.cancel(3, req_id(2, 1), 1), expected);
        assert_eq!(log.cancel(4, req_id(2, 1), 1), CancelOutcome::NotFound, "a retry after a lost response");
        let late = log.apply(5, wait_in_session(2, 1, "a", EXCLUSIVE, 20_000));
        assert!(matches!(late, Outcome::Ended(EndedOutcome { reason: LossReason::Cancelled, .. })));
        log.release(6, "a", first_token(&held));
        assert_eq!(log.holder_token("a"), None);
        assert!(log.machine.get_session(session_id(2)).unwrap().grants.is_empty());
    }
}
