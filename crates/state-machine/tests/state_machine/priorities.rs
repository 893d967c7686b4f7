//! Priorities (M148, M149).

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

fn with_priority(operation: Operation, priority: i32) -> Operation {
    modify_acquire(operation, |acquire| acquire.priority = priority)
}

fn wait(client: u64, priority: i32) -> Operation {
    with_priority(lock_with_wait(req_id(client, 1), "a", 60_000, 30_000), priority)
}

#[test]
fn queue_is_ordered_by_priority_and_then_by_arrival() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, wait(1, -5));
    let ahead =
        [(2, 0), (3, -1), (4, 10), (5, 0), (6, 10)].map(|(n, priority)| log.expect_queued(0, wait(n, priority)).ahead);
    assert_eq!(ahead, [0, 1, 0, 2, 1]);
    log.restore_from_rows(Bounds::default());
    for client in [4, 6, 2, 5, 3] {
        log.release(0, "a", log.holder_token("a").unwrap());
        assert_eq!(log.granted_requests(), [req_id(client, 1)]);
    }
}

#[test]
fn reader_with_a_priority_passes_a_waiting_writer_but_not_an_upgrade() {
    let mut log = TestLog::bootstrapped();
    let reader = |client, priority| with_mode(wait(client, priority), SHARED);
    let first = log.expect_granted(0, reader(1, 0));
    log.expect_queued(0, wait(2, 0));
    log.expect_granted(0, reader(3, 1));
    log.expect_queued(0, convert_lock(req_id(1, 2), "a", first_token(&first), EXCLUSIVE, Wait::For { wait_ms: 1_000 }));
    log.expect_queued(0, reader(4, PRIORITY_MAX));
    assert_eq!(log.waiters("a"), [req_id(1, 2), req_id(4, 1), req_id(2, 1)]);
}

#[test]
fn resend_cannot_change_the_priority() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, wait(1, 0));
    log.expect_queued(0, wait(2, 1));
    assert_eq!(log.expect_rejected(0, with_attempt(wait(2, 2), 2)), Rejection::BodyMismatch);
}

/// 1 holds `a` and waits for `b`. 3 holds nothing, but would wait for `a` ahead of 1 in the queue of `b`.
#[test]
fn overtaking_a_waiter_can_close_a_cycle() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 3, 60_000);
    log.expect_granted(0, with_actor(try_lock_in_session(1, 1, "a", EXCLUSIVE), "one"));
    log.expect_granted(0, with_actor(try_lock_in_session(2, 1, "b", EXCLUSIVE), "two"));
    log.expect_queued(0, with_actor(wait_in_session(1, 2, "b", EXCLUSIVE, 1_000), "one"));
    let both = |counter, priority| {
        let operation =
            with_priority(with_actor(wait_in_session(3, counter, "a", EXCLUSIVE, 1_000), "three"), priority);
        modify_acquire(operation, |acquire| acquire.locks.push(LockRequest { name: "b".into(), mode: EXCLUSIVE }))
    };
    let Outcome::Deadlock(deadlock) = log.apply(0, both(1, 1)) else { panic!("no deadlock was reported") };
    let steps: Vec<_> = deadlock.cycle.iter().map(|step| (&*step.actor, &*step.name)).collect();
    assert_eq!(steps, [("three", "a"), ("one", "b")]);
    log.expect_queued(0, both(2, 0));
}

#[test]
fn priority_needs_level_10_and_has_a_range() {
    let rejection = TestLog::bootstrapped_at_level(9).expect_rejected(0, wait(1, 1));
    assert_eq!(rejection, Rejection::FormatLevel { required: 10, current: 9 });
    let rejection = TestLog::bootstrapped().expect_rejected(0, wait(1, -1_001));
    assert_eq!(rejection.to_string(), "priority: -1001 is not between -1000 and 1000");
}
