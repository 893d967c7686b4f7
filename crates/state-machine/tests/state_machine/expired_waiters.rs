//! Tests that a waiter whose wait or session has expired is not granted the lock and does not block others.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// A waiter can expire in the entry that frees its lock (see etcd #11456).
#[test]
fn expired_waiter_is_skipped_on_release() {
    let mut log = TestLog::bootstrapped();
    let held = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 5_000, 1_000));
    log.expect_queued(0, lock_with_wait(req_id(3, 1), "a", 5_000, 9_000));
    // Client 2's wait expires in the entry that releases the lock.
    log.apply(1_001, release("a", held.grants[0].token));
    assert_eq!(log.last_grants().iter().map(|(request, _)| *request).collect::<Vec<_>>(), [req_id(3, 1)]);
}

/// See hiqlite #352, where a dead waiter blocked the key.
#[test]
fn expired_waiters_do_not_block_later_requests() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    for client in 2..10 {
        log.expect_queued(0, lock_with_wait(req_id(client, 1), "a", 1_000, 100 * client));
    }
    log.tick(1_001);
    assert_eq!(log.holder_token("a"), None);
    log.expect_granted(1_001, try_lock(req_id(20, 1), "a", 1_000));
}

#[test]
fn waiter_with_expired_session_is_skipped_on_release() {
    let mut log = TestLog::bootstrapped();
    for (n, ttl_ms) in [(1, 60_000), (2, 1_000), (3, 60_000)] {
        log.apply(0, open_session(session_id(n), ttl_ms));
    }
    let held = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    log.expect_queued(0, wait_in_session(2, 1, "a", EXCLUSIVE, 20_000));
    log.expect_queued(0, wait_in_session(3, 1, "a", EXCLUSIVE, 20_000));
    // Session 2 expires in the entry that releases the lock, before its wait times out.
    log.apply(1_001, release("a", first_token(&held)));
    assert_eq!(log.granted_requests(), [req_id(3, 1)]);
    assert_eq!(log.ended_waits(), [(req_id(2, 1), LossReason::Expired, false)]);
    let outcome = log.apply(1_002, wait_in_session(2, 1, "a", EXCLUSIVE, 20_000));
    assert_eq!(outcome, Outcome::Ended(EndedOutcome { reason: LossReason::Expired, token: None }));
    let again = log.expect_rejected(1_003, wait_in_session(2, 2, "a", EXCLUSIVE, 20_000));
    assert_eq!(again, Rejection::NoSession { session: session_id(2), reason: Some(LossReason::Expired) });
}

/// The waiter is at the front of its queues. The waiters behind it are granted as soon as its session expires.
#[test]
fn expired_multi_lock_waiter_leaves_both_queues() {
    let mut log = TestLog::bootstrapped();
    for (n, ttl_ms) in [(1, 60_000), (2, 1_000), (3, 60_000), (4, 60_000)] {
        log.apply(0, open_session(session_id(n), ttl_ms));
    }
    log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    let both = in_session(Operation::Acquire(new_acquire(req_id(2, 1), &["b", "a"], 1, DEFAULT_WAIT)), 2);
    log.expect_queued(0, both);
    log.expect_queued(0, wait_in_session(3, 1, "b", SHARED, 20_000));
    log.expect_queued(0, wait_in_session(4, 1, "b", SHARED, 20_000));
    assert_eq!(log.holder_token("b"), None, "reserved for the first waiter");
    log.tick(1_001);
    assert_eq!(log.granted_requests(), [req_id(3, 1), req_id(4, 1)]);
    assert!(log.waiters("a").is_empty());
}

/// The waiter is granted the lock but never renews its session.
#[test]
fn granted_waiter_loses_lock_when_its_session_expires() {
    let mut log = TestLog::bootstrapped();
    for (n, ttl_ms) in [(1, 60_000), (2, 1_000), (3, 60_000)] {
        log.apply(0, open_session(session_id(n), ttl_ms));
    }
    let first = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    log.expect_queued(0, wait_in_session(2, 1, "a", EXCLUSIVE, 20_000));
    log.expect_queued(0, wait_in_session(3, 1, "a", EXCLUSIVE, 20_000));
    log.release(500, "a", first_token(&first));
    assert_eq!(log.granted_requests(), [req_id(2, 1)]);
    log.tick(1_001);
    assert_eq!(log.granted_requests(), [req_id(3, 1)]);
}
