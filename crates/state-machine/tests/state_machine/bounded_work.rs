//! Tests that the work per entry is bounded regardless of its commands, and that expired items do not accumulate.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

const READER_COUNT: u64 = 60_000;

fn log_with_high_queue_limit() -> TestLog {
    TestLog::bootstrapped_with_limits(Limits { waiters_per_lock_max: 100_000, ..Limits::default() }, Bounds::default())
}

/// Returns an acquire that waits for all of the given locks, and requests the last one in shared mode.
fn acquire_last_lock_shared(request: RequestId, names: &[&str]) -> Operation {
    let acquire = Operation::Acquire(new_acquire(request, names, 60_000, Wait::For { wait_ms: 10_000 }));
    modify_acquire(acquire, |acquire| acquire.locks.last_mut().unwrap().mode = SHARED)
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

#[test]
fn session_grants_count_against_expiry_budget() {
    let mut log =
        TestLog::bootstrapped_with_limits(Limits::default(), Bounds { expiries_per_entry_max: 8, ..Bounds::default() });
    open_sessions(&mut log, 3, 1_000);
    for session in 1..=3 {
        for lock in 1..=5 {
            log.expect_granted(0, try_lock_in_session(session, lock, &format!("{session}/{lock}"), EXCLUSIVE));
        }
    }
    log.tick(1_001);
    let remaining_locks = |log: &TestLog| log.machine.list_locks(NAMESPACE, "", None, usize::MAX).len();
    assert_eq!(remaining_locks(&log), 5, "a session expires whole, even over the limit");
    log.tick(1_002);
    assert_eq!(remaining_locks(&log), 0);
}

/// A client can finish many requests while its first one is still waiting. Its next command can then raise the
/// low-water mark past all of them in one step.
#[test]
fn requests_below_low_water_mark_are_pruned_incrementally() {
    let bounds = Bounds { pruned_requests_per_command_max: 10, requests_max: 100, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    for counter in 1..=99 {
        let held = log.expect_granted(0, try_lock(req_id(1, counter), "a", 1_000));
        log.release(0, "a", held.grants[0].token);
    }
    let with_low_water_mark = |counter| {
        modify_acquire(try_lock(req_id(1, counter), "a", 1_000), |acquire| acquire.lowest_unanswered = counter)
    };
    let held = log.expect_granted(1, with_low_water_mark(100));
    log.release(1, "a", held.grants[0].token);
    // 89 old requests and the newest one remain.
    let others = (1..=11).map(|n| try_lock(req_id(2, n), &format!("{n}"), 1_000)).collect();
    let granted = log.apply_entry(1, others).iter().filter(|outcome| matches!(outcome, Outcome::Granted(_))).count();
    assert_eq!(granted, 10);
    assert_eq!(
        log.expect_rejected(1, try_lock(req_id(1, 99), "a", 1_000)),
        Rejection::BelowLowWaterMark { counter: 99, low_water_mark: 100 }
    );
}

/// All waits of an expired session leave the queue together. If the queue were examined after each removal, waits that
/// are about to be removed would still count as blocking.
#[test]
fn expired_session_removes_all_its_waits_atomically() {
    let bounds = lazy_expiry_bounds();
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    open_sessions(&mut log, 1, 1_000);
    let held = log.expect_granted(0, try_lock(req_id(9, 1), "a", 60_000));
    for (counter, lock_mode) in [(1, EXCLUSIVE), (2, SHARED), (3, EXCLUSIVE)] {
        log.expect_queued(0, wait_in_session(1, counter, "a", lock_mode, 10_000));
    }
    // This waiter expires too, but the one behind it does not.
    log.expect_queued(0, with_mode(lock_with_wait(req_id(3, 1), "a", 60_000, 1_000), SHARED));
    log.expect_queued(0, lock_with_wait(req_id(3, 2), "a", 60_000, 10_000));
    log.release(1_001, "a", held.grants[0].token);
    assert_eq!(log.granted_requests(), [req_id(3, 2)]);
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

/// One release can unblock many waiters for a shared lock, each of which also requests many other locks.
#[test]
fn grants_beyond_entry_budget_are_deferred_to_next_entry() {
    let bounds = Bounds { side_effects_per_entry_max: 7, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    let gate = log.expect_granted(0, try_lock(req_id(1, 1), "gate", 60_000));
    let names: Vec<_> = (1..=6).map(|n| [format!("{n}/1"), format!("{n}/2"), "gate".to_owned()]).collect();
    for (n, [one, other, gate]) in (1..).zip(&names) {
        log.expect_queued(0, acquire_last_lock_shared(req_id(2, n), &[one, other, gate]));
    }
    log.release(1, "gate", gate.grants[0].token);
    assert_eq!(
        log.granted_requests(),
        [req_id(2, 1), req_id(2, 2), req_id(2, 3)],
        "the last grant may exceed the limit"
    );
    // The postponed waiters survive a restart, and new requests cannot overtake them.
    log.restore_from_rows(bounds);
    assert!(matches!(log.apply(1, try_lock(req_id(3, 1), "4/1", 60_000)), Outcome::Held(_)));
    assert_eq!(log.granted_requests(), [req_id(2, 4), req_id(2, 5), req_id(2, 6)]);
}

/// A lock can be shared by many expired sessions, each holding many other locks.
#[test]
fn expiries_triggered_by_acquire_respect_entry_budget() {
    let bounds = Bounds { side_effects_per_entry_max: 5, ..lazy_expiry_bounds() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    open_sessions(&mut log, 3, 1_000);
    for session in 1..=3 {
        for name in ["a", "b", "c"] {
            log.expect_granted(0, try_lock_in_session(session, name.as_bytes()[0].into(), name, SHARED));
        }
    }
    let newcomer = |counter| try_lock(req_id(9, counter), "a", 60_000);
    assert!(matches!(log.apply(1_001, newcomer(1)), Outcome::Held(held) if held.holders.len() == 1));
    log.expect_granted(1_002, newcomer(2));
}

/// A renewal can list thousands of expired sessions, each holding many locks.
#[test]
fn expiries_triggered_by_late_renewals_respect_entry_budget() {
    let bounds = Bounds { side_effects_per_entry_max: 1, ..lazy_expiry_bounds() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    open_sessions(&mut log, 3, 1_000);
    let gone = RenewOutcome::Gone { reason: Some(LossReason::Expired) };
    let leases = (1..=3).map(|n| RenewLease { lease: session_id(n), ttl_ms: None, exact_for_token: None }).collect();
    let all = Operation::Renew(Renew { leases, all_or_nothing: false });
    assert_eq!(log.apply(1_001, all), Outcome::Renewed(vec![gone; 3]));
    assert_eq!(log.machine.list_sessions(NAMESPACE, None, 10).len(), 2);
    assert_eq!(log.renew(1_001, session_id(3), None), gone);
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
fn overdue_waiter_does_not_block_try_lock() {
    let bounds = lazy_expiry_bounds();
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    log.expect_granted(0, with_mode(try_lock(req_id(1, 1), "a", 60_000), SHARED));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000));
    log.expect_granted(1_001, with_mode(try_lock(req_id(3, 1), "a", 60_000), SHARED));
}

#[test]
fn expiry_budget_ignores_the_wall_clock_and_counts_each_lock_of_a_hold() {
    let names: Vec<_> = (0..64).map(|n| format!("hold-{n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let hold = crate::holds::hold_request(req_id(2, 1), &names, 1, 1_000, Wait::Try);
    for (operation, budget) in [(Operation::SetWallClock { unix_ms: 1 }, 512), (hold, 256)] {
        for (level, expected) in [(LEVEL_EXPIRY_BUDGET - 1, 32), (LEVEL_EXPIRY_BUDGET, budget)] {
            let mut log = TestLog::bootstrapped_at_level(level);
            log.apply_entry(0, (1..=600).map(|n| try_lock(req_id(1, n), &n.to_string(), 1_000)).collect());
            log.apply(1_001, operation.clone());
            let expired = log.last_events.iter().filter(|event| matches!(event.kind, EventKind::GrantEnded { .. }));
            assert_eq!(expired.count(), expected, "level {level}");
        }
    }
}
