//! Tests that the work per entry is bounded regardless of its commands, and that expired items do not accumulate.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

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

#[test]
fn overdue_waiter_does_not_block_try_lock() {
    let bounds = lazy_expiry_bounds();
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    log.expect_granted(0, with_mode(try_lock(req_id(1, 1), "a", 60_000), SHARED));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000));
    log.expect_granted(1_001, with_mode(try_lock(req_id(3, 1), "a", 60_000), SHARED));
}

#[test]
fn expiry_budget_ignores_a_raise_of_the_tokens() {
    let mut log = TestLog::bootstrapped();
    log.apply_entry(0, (1..=600).map(|n| try_lock(req_id(1, n), &n.to_string(), 1_000)).collect());
    log.apply(1_001, Operation::RaiseTokens { minimum: 1 });
    assert_eq!(log.machine.table_sizes().grants, 600 - 512);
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
