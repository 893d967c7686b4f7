//! Tests for deadlock detection.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// An expired wait stays in the queue until an entry removes it.
#[test]
fn deadlock_detection_ignores_overdue_wait() {
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), lazy_expiry_bounds());
    open_sessions(&mut log, 2, 60_000);
    log.expect_granted(0, with_actor(try_lock_in_session(1, 1, "a", EXCLUSIVE), "x"));
    log.expect_granted(0, with_actor(try_lock_in_session(2, 1, "b", EXCLUSIVE), "y"));
    log.expect_queued(0, with_actor(wait_in_session(1, 2, "b", EXCLUSIVE, 1_000), "x"));
    log.expect_queued(1_001, with_actor(wait_in_session(2, 2, "a", EXCLUSIVE, 20_000), "y"));
}

/// Tasks in one session can wait for each other's locks without forming a cycle.
#[test]
fn deadlock_detection_distinguishes_actors_in_one_session() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 60_000);
    let a = log.expect_granted(0, with_actor(try_lock_in_session(1, 1, "a", EXCLUSIVE), "x"));
    let b = log.expect_granted(0, with_actor(try_lock_in_session(1, 2, "b", EXCLUSIVE), "y"));
    // Task z waits for x, which is not waiting, and y queues behind z. This is not a cycle.
    log.expect_queued(1, with_actor(wait_in_session(1, 3, "a", EXCLUSIVE, 20_000), "z"));
    log.expect_queued(1, with_actor(wait_in_session(1, 4, "a", EXCLUSIVE, 20_000), "y"));
    log.release(2, "a", first_token(&a));
    assert_eq!(log.granted_requests(), [req_id(1, 3)]);
    // Treating the session as one actor would have reported a cycle above. Now z closes a real one, because y holds b
    // and waits for z.
    let outcome = log.apply(3, with_actor(wait_in_session(1, 5, "b", EXCLUSIVE, 20_000), "z"));
    let Outcome::Deadlock(Deadlock { cycle, more: 0 }) = outcome else { panic!("{outcome:?}") };
    let steps: Vec<_> = cycle.iter().map(|step| (&*step.actor, &*step.name)).collect();
    assert_eq!(steps, [("z", "b"), ("y", "a")]);
    // A request without an actor is excluded from deadlock detection, so it is queued.
    log.expect_queued(4, wait_in_session(1, 6, "b", EXCLUSIVE, 20_000));
    log.release(5, "b", first_token(&b));
    assert_eq!(log.granted_requests(), [req_id(1, 6)]);
}
