//! Tests that the work per entry stays bounded with tens of thousands of waiters.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

const READER_COUNT: u64 = 60_000;

fn log_with_high_queue_limit() -> TestLog {
    TestLog::bootstrapped_with_limits(Limits { waiters_per_lock_max: 100_000, ..Limits::default() }, Bounds::default())
}

/// Applies one entry per millisecond until `request`, and no other, is granted.
fn tick_until_granted(log: &mut TestLog, request: RequestId) {
    for _ in 0..100 {
        if log.granted_requests() == [request] {
            return;
        }
        assert_eq!(log.granted_requests(), []);
        log.tick(log.now() + 1);
    }
    panic!("{request} is not granted");
}

/// This would take quadratic time if each expired reader caused all others to be re-examined.
#[test]
fn mass_expiry_of_waiters_is_not_quadratic() {
    let mut log = log_with_high_queue_limit();
    let held = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    let reader = |n| with_mode(lock_with_wait(req_id(2, n), "a", 60_000, 1_000), SHARED);
    log.apply_entry(0, (1..=READER_COUNT).map(reader).collect());
    // Add an exclusive waiter that does not expire, so that the waiters are not all compatible with each other.
    log.expect_queued(0, lock_with_wait(req_id(3, 1), "a", 60_000, 10_000));
    log.release(1_001, "a", held.grants[0].token);
    tick_until_granted(&mut log, req_id(3, 1));
    assert!(log.waiters("a").is_empty());
}

/// Here the expiring waiters are sessions that already hold the lock, so each is also removed as a holder.
#[test]
fn mass_expiry_of_sessions_that_hold_and_wait_is_not_quadratic() {
    const SESSION_COUNT: u64 = 20_000;
    let mut log = log_with_high_queue_limit();
    log.apply_entry(0, (1..=SESSION_COUNT).map(|n| open_session(session_id(n), 1_000)).collect());
    log.apply_entry(0, (1..=SESSION_COUNT).map(|n| try_lock_in_session(n, 1, "a", SHARED)).collect());
    log.expect_queued(0, lock_with_wait(req_id(0, 1), "a", 60_000, 10_000));
    log.apply_entry(0, (1..=SESSION_COUNT).map(|n| wait_in_session(n, 2, "a", SHARED, 10_000)).collect());
    log.expect_queued(0, lock_with_wait(req_id(0, 2), "a", 60_000, 10_000));
    assert_eq!(log.cancel(1_001, req_id(0, 1), 1), CancelOutcome::LeftQueue);
    tick_until_granted(&mut log, req_id(0, 2));
    assert!(log.waiters("a").is_empty());
}

#[test]
fn expiry_keeps_up_with_steady_load() {
    let mut log = TestLog::bootstrapped();
    for entry in 1..200_u64 {
        let acquire = |n| try_lock(req_id(1, entry * 1_000 + n), &format!("{entry}/{n}"), 1_000);
        log.apply_entry(entry * 100, (0..100).map(acquire).collect());
    }
    let held = log.machine.list_locks(NAMESPACE, "", None, usize::MAX).len();
    assert_eq!(held, 11 * 100, "the last second's locks");
}

/// Each waiter is blocked on `child` and also requests `parent` in shared mode. Canceling one must not cause all the
/// others in the queue of `parent` to be re-examined.
#[test]
fn mass_cancel_of_multi_lock_waiters_is_not_quadratic() {
    let mut log = log_with_high_queue_limit();
    let child = log.expect_granted(0, try_lock(req_id(1, 1), "child", 60_000));
    log.apply_entry(
        0,
        (1..=READER_COUNT).map(|n| acquire_last_lock_shared(req_id(2, n), &["child", "parent"])).collect(),
    );
    // Add an exclusive waiter, so that the waiters for `parent` are not all compatible with each other.
    log.expect_queued(0, lock_with_wait(req_id(4, 1), "parent", 60_000, 10_000));
    for chunk in (2..=READER_COUNT).collect::<Vec<_>>().chunks(4_000) {
        log.apply_entry(1, chunk.iter().map(|n| cancel(req_id(2, *n), 1)).collect());
    }
    log.release(2, "child", child.grants[0].token);
    assert_eq!(log.granted_requests(), [req_id(2, 1)]);
}

/// A waiter must not be compared with every waiter ahead of it that is blocked by another lock.
#[test]
fn mass_grant_behind_blocked_waiters_is_not_quadratic() {
    let mut log = log_with_high_queue_limit();
    log.expect_granted(0, try_lock(req_id(1, 1), "child", 60_000));
    let parent = log.expect_granted(0, try_lock(req_id(1, 2), "parent", 60_000));
    log.apply_entry(
        0,
        (1..=READER_COUNT / 2).map(|n| acquire_last_lock_shared(req_id(2, n), &["child", "parent"])).collect(),
    );
    log.apply_entry(0, (1..=READER_COUNT / 2).map(|n| acquire_last_lock_shared(req_id(3, n), &["parent"])).collect());
    // Add an exclusive waiter, so that the waiters are not all compatible with each other.
    log.expect_queued(0, lock_with_wait(req_id(4, 1), "parent", 60_000, 10_000));
    log.release(1, "parent", parent.grants[0].token);
    let mut granted = log.last_grants().len();
    while !log.last_grants().is_empty() {
        log.tick(log.now() + 1);
        granted += log.last_grants().len();
    }
    assert_eq!(granted as u64, READER_COUNT / 2);
}

/// An upgrade blocks all waiters of its lock. When it ends, waiters that are blocked by another lock must not be
/// re-examined.
#[test]
fn cancelled_upgrade_does_not_wake_waiters_blocked_on_other_lock() {
    const WAITER_COUNT: u64 = 20_000;
    let mut log = log_with_high_queue_limit();
    let child = log.expect_granted(0, try_lock(req_id(1, 1), "child", 60_000));
    let reader = log.expect_granted(0, with_mode(try_lock(req_id(1, 2), "parent", 60_000), SHARED));
    log.expect_granted(0, with_mode(try_lock(req_id(1, 3), "parent", 60_000), SHARED));
    log.apply_entry(
        0,
        (1..=WAITER_COUNT).map(|n| acquire_last_lock_shared(req_id(2, n), &["child", "parent"])).collect(),
    );
    for counter in 1..=1_000 {
        log.expect_queued(
            1,
            convert_lock(
                req_id(3, counter),
                "parent",
                reader.grants[0].token,
                EXCLUSIVE,
                Wait::For { wait_ms: 10_000 },
            ),
        );
        assert_eq!(log.cancel(1, req_id(3, counter), 1), CancelOutcome::LeftQueue);
    }
    log.release(2, "child", child.grants[0].token);
    assert_eq!(log.granted_requests(), [req_id(2, 1)]);
}

/// Releasing permits must not cause waiters that are blocked by another lock to be re-examined.
#[test]
fn released_permits_do_not_wake_waiters_blocked_on_other_lock() {
    const HOLDER_COUNT: u64 = 2_000;
    let permits = |permits| Mode::Permits { permits, limit: 100_000 };
    let mut log = log_with_high_queue_limit();
    let child = log.expect_granted(0, try_lock(req_id(1, 1), "child", 60_000));
    log.apply_entry(
        0,
        (1..=HOLDER_COUNT).map(|n| with_mode(try_lock(req_id(2, n), "pool", 60_000), permits(1))).collect(),
    );
    let users = log.last_grants();
    let user = |n| {
        modify_acquire(acquire_last_lock_shared(req_id(3, n), &["child", "pool"]), |acquire| {
            acquire.locks[1].mode = permits(1)
        })
    };
    log.apply_entry(0, (1..=20_000).map(user).collect());
    // Add a waiter for all permits, so that the waiters are not all compatible with each other.
    log.expect_queued(0, with_mode(lock_with_wait(req_id(4, 1), "pool", 60_000, 10_000), permits(100_000)));
    for (_, granted) in users {
        log.release(1, "pool", granted.grants[0].token);
    }
    log.release(2, "child", child.grants[0].token);
    assert_eq!(log.granted_requests(), [req_id(3, 1)]);
}

/// A cancel must not cause the waiters ahead of it to be re-examined, because it never blocked them.
#[test]
fn mass_cancel_behind_blocked_waiters_is_not_quadratic() {
    let mut log = log_with_high_queue_limit();
    let child = log.expect_granted(0, try_lock(req_id(1, 1), "child", 60_000));
    log.apply_entry(
        0,
        (1..=READER_COUNT).map(|n| acquire_last_lock_shared(req_id(2, n), &["child", "parent"])).collect(),
    );
    log.apply_entry(0, (1..=4_000).map(|n| lock_with_wait(req_id(3, n), "parent", 60_000, 10_000)).collect());
    log.apply_entry(1, (1..4_000).map(|n| cancel(req_id(3, n), 1)).collect());
    log.release(2, "child", child.grants[0].token);
    assert_eq!(log.granted_requests(), [req_id(2, 1)]);
}

#[test]
fn cancel_does_not_scan_long_queue() {
    const WAITER_COUNT: u64 = 10_000;
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(0, 1), "a", 60_000));
    for start in (1..=WAITER_COUNT).step_by(1_000) {
        log.apply_entry(0, (start..start + 1_000).map(|n| lock_with_wait(req_id(n, 1), "a", 60_000, 30_000)).collect());
    }
    assert_eq!(log.machine.get_lock(NAMESPACE, "a").map(|lock| lock.waiters.len()), Some(WAITER_COUNT as usize));
    // Cancel from the back, so that each waiter has all remaining ones ahead of it.
    for start in (1..=WAITER_COUNT).rev().step_by(1_000) {
        let outcomes = log.apply_entry(1, (0..1_000).map(|n| cancel(req_id(start - n, 1), 1)).collect());
        assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Cancelled(CancelOutcome::LeftQueue)));
    }
    assert_eq!(log.waiters("a"), []);
}
