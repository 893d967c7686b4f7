//! A client may send one request through several nodes, use the first response, and abort the other calls. Aborting
//! them must not invalidate that response.

use leasehold_state_machine::{
    AbandonAcquire, Bounds, CancelOutcome, EndedOutcome, LEVEL_RESEND_TRACKING, LossReason, Operation, Outcome,
    Rejection, RequestId, SetLevel,
};

use crate::log::*;

fn abandon_operation(request: RequestId, attempt: u32) -> Operation {
    Operation::AbandonAcquire(AbandonAcquire { request, attempt })
}

fn apply_abandon(log: &mut TestLog, at: u64, request: RequestId, attempt: u32) -> CancelOutcome {
    match log.apply(at, abandon_operation(request, attempt)) {
        Outcome::Cancelled(cancelled) => cancelled,
        other => panic!("not a cancel outcome: {other:?}"),
    }
}

/// The client gets its response from the first call and aborts the second.
#[test]
fn abandon_keeps_grant_of_resent_request() {
    for second in [1, 2] {
        let mut log = TestLog::bootstrapped();
        let first = try_lock(req_id(1, 1), "a", 10_000);
        let granted = log.expect_granted(0, first.clone());
        assert_eq!(log.expect_granted(1, with_attempt(first, second)).grants, granted.grants);
        log.restore_from_rows(Bounds::default());
        for dropped in [1, 2] {
            assert_eq!(
                apply_abandon(&mut log, 2, req_id(1, 1), dropped),
                CancelOutcome::Superseded,
                "attempt {second}"
            );
        }
        assert_eq!(log.holder_token("a"), Some(granted.grants[0].token));
    }
}

#[test]
fn abandoning_only_send_ends_grant_or_wait() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 10_000));
    log.expect_queued(1, lock_with_wait(req_id(2, 1), "a", 10_000, 10_000));
    log.expect_queued(1, lock_with_wait(req_id(3, 1), "a", 10_000, 10_000));
    assert_eq!(apply_abandon(&mut log, 2, req_id(2, 1), 1), CancelOutcome::LeftQueue);
    assert_eq!(apply_abandon(&mut log, 3, req_id(1, 1), 1), CancelOutcome::GrantReleased);
    assert_eq!(log.last_grants()[0].0, req_id(3, 1), "the next waiter has it");
    // Duplicates still in flight acquire nothing. The next attempt is treated as a new request.
    let late = log.apply(4, try_lock(req_id(1, 1), "b", 10_000));
    assert_eq!(late, Outcome::Rejected(Rejection::BodyMismatch));
    let late = log.apply(4, try_lock(req_id(1, 1), "a", 10_000));
    assert!(matches!(late, Outcome::Ended(EndedOutcome { reason: LossReason::Cancelled, .. })), "{late:?}");
    assert!(matches!(log.apply(5, with_attempt(try_lock(req_id(1, 1), "a", 10_000), 2)), Outcome::Held(_)));
}

/// Two calls with the same attempt wait on different nodes, and both will report the grant.
#[test]
fn abandon_keeps_wait_shared_by_two_calls() {
    let mut log = TestLog::bootstrapped();
    let held = log.expect_granted(0, try_lock(req_id(9, 1), "a", 10_000));
    let wait_request = lock_with_wait(req_id(1, 1), "a", 10_000, 10_000);
    log.expect_queued(1, wait_request.clone());
    log.expect_queued(1, wait_request.clone());
    assert_eq!(apply_abandon(&mut log, 2, req_id(1, 1), 1), CancelOutcome::Superseded);
    log.restore_from_rows(Bounds::default());
    log.release(3, "a", held.grants[0].token);
    assert_eq!(log.last_grants()[0].0, req_id(1, 1));
    assert_eq!(apply_abandon(&mut log, 4, req_id(1, 1), 1), CancelOutcome::Superseded);
    log.restore_from_rows(Bounds::default());
    assert!(log.holder_token("a").is_some());

    // A later attempt takes over the wait and ends the earlier calls. Its call is then the only one, so abandoning it
    // ends the wait.
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(9, 1), "a", 10_000));
    log.expect_queued(1, wait_request.clone());
    log.expect_queued(1, wait_request.clone());
    log.expect_queued(1, with_attempt(wait_request, 2));
    assert_eq!(apply_abandon(&mut log, 2, req_id(1, 1), 1), CancelOutcome::Superseded);
    assert_eq!(apply_abandon(&mut log, 2, req_id(1, 1), 2), CancelOutcome::LeftQueue);
}

#[test]
fn abandon_keeps_renewed_grant_and_ignores_unknown_request() {
    let mut log = TestLog::bootstrapped();
    let granted = log.expect_granted(0, try_lock(req_id(1, 1), "a", 10_000));
    log.renew(1, granted.lease, None);
    assert!(matches!(apply_abandon(&mut log, 2, req_id(1, 1), 1), CancelOutcome::Kept { .. }));
    assert_eq!(apply_abandon(&mut log, 2, req_id(1, 2), 1), CancelOutcome::NotFound);
    log.expect_granted(3, try_lock(req_id(1, 2), "b", 10_000));
}

/// Older builds neither support this command nor record resends, and all nodes must have the same state.
#[test]
fn resends_are_not_tracked_below_required_format_level() {
    let hash = |level: u32, sends: usize| {
        let mut log = TestLog::bootstrapped_at_level(level);
        log.apply_entry(1, vec![try_lock(req_id(1, 1), "a", 10_000); sends]);
        (log.machine.state_hash(), log)
    };
    let below = LEVEL_RESEND_TRACKING - 1;
    assert_eq!(hash(below, 1).0, hash(below, 2).0);
    assert_ne!(hash(LEVEL_RESEND_TRACKING, 1).0, hash(LEVEL_RESEND_TRACKING, 2).0);
    let mut log = hash(below, 1).1;
    assert_eq!(
        log.expect_rejected(2, abandon_operation(req_id(1, 1), 1)),
        Rejection::FormatLevel { required: LEVEL_RESEND_TRACKING, current: below }
    );
    log.apply(3, Operation::SetLevel(SetLevel { level: LEVEL_RESEND_TRACKING }));
    assert_eq!(apply_abandon(&mut log, 4, req_id(1, 1), 1), CancelOutcome::GrantReleased);
}
