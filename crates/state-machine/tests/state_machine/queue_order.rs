//! Tests that waiters are blocked only by those ahead of them, so multi-lock requests cannot deadlock each other.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// See kazoo #649, where readers and writers also waited for those behind them. Adjacent readers are granted together,
/// and no writer is overtaken.
#[test]
fn readers_and_writers_are_granted_in_queue_order() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 7, 60_000);
    let first = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    for (client, lock_mode) in [(2, SHARED), (3, EXCLUSIVE), (4, SHARED), (5, SHARED), (6, EXCLUSIVE), (7, SHARED)] {
        log.expect_queued(0, wait_in_session(client, 1, "a", lock_mode, 20_000));
    }
    let mut held = vec![first_token(&first)];
    for expected in [vec![2], vec![3], vec![4, 5], vec![6], vec![7]] {
        let last = held.pop().unwrap();
        for other in held {
            log.release(1, "a", other);
            assert!(log.granted_requests().is_empty(), "the other reader still holds it");
        }
        log.release(1, "a", last);
        assert_eq!(log.granted_requests(), expected.iter().map(|client| req_id(*client, 1)).collect::<Vec<_>>());
        held = log.holder_tokens("a");
        assert_eq!(held.len(), expected.len());
    }
}

/// The requests list the locks in different orders, and all are eventually granted.
#[test]
fn multi_lock_requests_in_different_orders_do_not_deadlock() {
    let mut log = TestLog::bootstrapped();
    let names = ["a", "b", "c"];
    let first = log.expect_granted(0, Operation::Acquire(new_acquire(req_id(0, 1), &names, 60_000, Wait::Try)));
    for client in 1..30u64 {
        let mut order = names;
        order.rotate_left(client as usize % 3);
        let subset = &order[..1 + client as usize % 3];
        log.expect_queued(
            0,
            Operation::Acquire(new_acquire(req_id(client, 1), subset, 60_000, Wait::For { wait_ms: 30_000 })),
        );
    }
    let mut held: Vec<GrantedLock> = first.grants.to_vec();
    let mut granted = 0;
    while let Some(lock) = held.pop() {
        log.release(1, &lock.name, lock.token);
        for (_, grant) in log.last_grants() {
            granted += 1;
            held.extend_from_slice(&grant.grants);
        }
    }
    assert_eq!(granted, 29);
}

/// One request reads two locks, one writes both in the opposite order, and one reads just one of them. No reader may be
/// blocked by a later writer.
#[test]
fn multi_lock_requests_in_mixed_modes_do_not_deadlock() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 4, 60_000);
    let acquire_many = |client: u64, names: &[&str], lock_mode| {
        in_session(
            with_mode(Operation::Acquire(new_acquire(req_id(client, 1), names, 1, DEFAULT_WAIT)), lock_mode),
            client,
        )
    };
    let first = log.expect_granted(0, acquire_many(1, &["a", "b"], SHARED));
    log.expect_queued(0, acquire_many(2, &["b", "a"], EXCLUSIVE));
    log.expect_queued(0, acquire_many(3, &["a", "b"], SHARED));
    log.expect_queued(0, acquire_many(4, &["b"], SHARED));
    // The writer needs both locks, and no request overtakes it.
    log.release(1, "a", first.grants[0].token);
    assert!(log.granted_requests().is_empty());
    log.release(1, "b", first.grants[1].token);
    assert_eq!(log.granted_requests(), [req_id(2, 1)]);
    log.apply(2, close_lease(session_id(2)));
    assert_eq!(log.granted_requests(), [req_id(3, 1), req_id(4, 1)]);
}
