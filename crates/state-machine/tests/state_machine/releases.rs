//! Tests that a release, close or force-release ends only the grant or lease that it specifies, never a later one.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

#[test]
fn release_grants_next_waiter_in_same_entry() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(10, try_lock(req_id(1, 1), "a", 5_000));
    assert_eq!((first.grants[0].token, first.left_ms, first.confirm), (FencingToken(COUNTER_START), 5_000, false));
    log.expect_queued(20, lock_with_wait(req_id(2, 1), "a", 5_000, 10_000));
    let outcomes = log.apply_entry(30, vec![release("a", first.grants[0].token), try_lock(req_id(3, 1), "a", 5_000)]);
    assert_eq!(outcomes[0], Outcome::Released(vec![released_outcome()]));
    let Outcome::Held(held) = &outcomes[1] else { panic!("the waiter was overtaken") };
    assert_eq!(held.holders[0].token, FencingToken(COUNTER_START + 1));
    let kinds: Vec<&EventKind> = log.last_events.iter().map(|event| &event.kind).collect();
    assert!(matches!(
        kinds[..],
        [EventKind::GrantEnded { reason: LossReason::Released, .. }, EventKind::Granted { attempt: 1, .. }]
    ));
    assert!(log.last_events.iter().enumerate().all(|(at, event)| {
        event.revision == Revision { index: log.index, ordinal: at as u32 } && event.time == LogTime(30)
    }));
}

#[test]
fn duplicate_acquire_after_release_is_not_granted() {
    let mut log = TestLog::bootstrapped();
    let token = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000)).grants[0].token;
    log.release(1, "a", token);
    for attempts in [1, 2, 3] {
        let again = log.apply(2, with_attempt(try_lock(req_id(1, 1), "a", 60_000), attempts));
        assert_eq!(again, Outcome::Ended(EndedOutcome { reason: LossReason::Released, token: Some(token) }));
    }
    assert_eq!(log.holder_token("a"), None);
}

#[test]
fn release_with_token_of_another_lock_is_rejected() {
    let mut log = TestLog::bootstrapped();
    let a = log.expect_granted(0, try_lock(req_id(1, 1), "a", 5_000)).grants[0].token;
    let b = log.expect_granted(0, try_lock(req_id(1, 2), "b", 5_000)).grants[0].token;
    let wrong_token = |token| Rejection::WrongToken { token, name: "a".into() };
    assert_eq!(log.expect_rejected(1, release("a", b)), wrong_token(b), "another lock's token");
    log.release(1, "b", b);
    assert_eq!(log.expect_rejected(1, release("a", b)), wrong_token(b), "another lock's old token");
    assert_eq!(
        log.expect_rejected(1, release("a", FencingToken(COUNTER_START + 2))),
        wrong_token(FencingToken(COUNTER_START + 2)),
        "not yet issued"
    );
    assert_eq!(log.expect_rejected(1, release("a", FencingToken(0))), wrong_token(FencingToken(0)));
    let unknown = log.release(1, "a", FencingToken(COUNTER_START - 1));
    assert_eq!(unknown, not_released_outcome(None), "too old to be recorded");
    assert_eq!(log.holder_token("a"), Some(a));
}

#[test]
fn closing_lease_releases_its_locks_to_waiters() {
    let mut log = TestLog::bootstrapped();
    let granted = log.expect_granted(0, Operation::Acquire(new_acquire(req_id(1, 1), &["a", "b"], 60_000, Wait::Try)));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "b", 60_000, 1_000));
    log.expect_queued(0, lock_with_wait(req_id(3, 1), "a", 60_000, 1_000));
    let close = Operation::CloseLease(CloseLease { lease: granted.lease });
    assert_eq!(log.apply(1, close.clone()), Outcome::LeaseClosed(CloseLeaseOutcome { closed: true, grants_ended: 2 }));
    let order: Vec<RequestId> = log.last_grants().iter().map(|(request, _)| *request).collect();
    assert_eq!(order, [req_id(2, 1), req_id(3, 1)], "in log order across all freed locks");
    assert_eq!(log.apply(2, close), Outcome::LeaseClosed(CloseLeaseOutcome { closed: false, grants_ended: 0 }));
    assert_eq!(log.renew(3, granted.lease, None), RenewOutcome::Gone { reason: Some(LossReason::LeaseClosed) });
}

/// A release can be delayed until after the client has reacquired the lock.
#[test]
fn delayed_release_keeps_newer_grant_of_same_client() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.release(1, "a", first.grants[0].token);
    let second = log.expect_granted(2, try_lock(req_id(1, 2), "a", 60_000));
    assert!(!log.release(3, "a", first.grants[0].token).released);
    assert_eq!(log.holder_token("a"), Some(second.grants[0].token));
}

/// A force-release specifies a token so that a delayed one cannot end a newer grant.
#[test]
fn delayed_release_or_force_release_keeps_newer_grant_in_session() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 60_000);
    let first = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    log.release(1, "a", first_token(&first));
    let second = log.expect_granted(2, try_lock_in_session(1, 2, "a", EXCLUSIVE));
    let was_released = Some(LossReason::Released);
    assert_eq!(log.release(3, "a", first_token(&first)), not_released_outcome(was_released));
    let forced = log.apply(4, force_release("a", first_token(&first)));
    assert_eq!(forced, Outcome::ForceReleased(not_released_outcome(was_released)));
    // A conversion also issues a new token.
    let downgraded = log.expect_granted(5, convert_lock(req_id(1, 3), "a", first_token(&second), SHARED, Wait::Try));
    assert!(!log.release(6, "a", first_token(&second)).released);
    assert_eq!(log.holder_token("a"), Some(first_token(&downgraded)));
}

#[test]
fn repeated_release_does_not_affect_next_holder() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000));
    assert!(log.release(1, "a", first.grants[0].token).released);
    let holder = log.holder_token("a");
    for at in 2..5 {
        let again = log.release(at, "a", first.grants[0].token);
        assert_eq!(again, not_released_outcome(Some(LossReason::Released)));
    }
    assert_eq!(log.holder_token("a"), holder);
}

/// A release identifies its grant by token, even among shared holders.
#[test]
fn repeated_release_does_not_affect_other_shared_holders() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 60_000);
    let one = log.expect_granted(0, try_lock_in_session(1, 1, "a", SHARED));
    let two = log.expect_granted(0, try_lock_in_session(2, 1, "a", SHARED));
    assert_eq!(log.release(1, "a", first_token(&one)), released_outcome());
    let again = log.expect_granted(2, try_lock_in_session(1, 2, "a", SHARED));
    for at in 3..6 {
        assert!(!log.release(at, "a", first_token(&one)).released);
    }
    assert_eq!(log.holder_tokens("a"), [first_token(&two), first_token(&again)]);
    // A duplicate release must not free permits that others hold.
    let permits = |n| Mode::Permits { permits: n, limit: 3 };
    let first = log.expect_granted(6, try_lock_in_session(1, 3, "s", permits(2)));
    log.release(6, "s", first_token(&first));
    log.expect_granted(6, try_lock_in_session(2, 3, "s", permits(2)));
    log.release(6, "s", first_token(&first));
    assert!(matches!(log.apply(7, try_lock_in_session(1, 4, "s", permits(2))), Outcome::Held(_)));
}

/// A renewal can race with the release of its lock.
#[test]
fn renewal_after_release_returns_gone() {
    let mut log = TestLog::bootstrapped();
    let granted = log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    let outcomes = log.apply_entry(10, vec![release("a", granted.grants[0].token), renew(granted.lease, None)]);
    assert_eq!(outcomes[1], Outcome::Renewed(vec![RenewOutcome::Gone { reason: Some(LossReason::Released) }]));
    assert_eq!(log.holder_token("a"), None);
}

#[test]
fn closed_session_cannot_be_renewed_or_reopened() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 1_000);
    log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    let keep_alive = renew(session_id(1), None);
    let outcomes =
        log.apply_entry(10, vec![close_lease(session_id(1)), keep_alive, open_session(session_id(1), 1_000)]);
    assert_eq!(outcomes[0], Outcome::LeaseClosed(CloseLeaseOutcome { closed: true, grants_ended: 1 }));
    let reason = Some(LossReason::LeaseClosed);
    assert_eq!(outcomes[1], Outcome::Renewed(vec![RenewOutcome::Gone { reason }]));
    assert_eq!(outcomes[2], Outcome::Rejected(Rejection::NoSession { session: session_id(1), reason }));
    assert_eq!(log.holder_token("a"), None);
}

/// See etcd #12528, where a deposed leader's revocation was applied late. Here a close identifies one session, so it
/// cannot affect a session that the client has opened since.
#[test]
fn late_close_of_old_session_does_not_affect_new_session() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 1_000);
    log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    log.tick(1_001);
    log.apply(1_001, open_session(session_id(3), 5_000));
    let again = log.expect_granted(1_001, in_session(try_lock(req_id(1, 2), "a", 1), 3));
    log.leader = LeaderStamp { term: 2, node: 2 };
    let late = log.apply(1_002, close_lease(session_id(1)));
    assert_eq!(late, Outcome::LeaseClosed(CloseLeaseOutcome { closed: false, grants_ended: 0 }));
    assert_eq!(log.holder_token("a"), Some(first_token(&again)));
}

/// The response to a release is lost, and others hold the lock before the client retries.
#[test]
fn repeated_release_reports_released_after_many_later_holders() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000)).grants[0].token;
    let expired = log.expect_granted(0, try_lock(req_id(1, 2), "b", 100)).grants[0].token;
    assert_eq!(log.release(1_000, "a", first), released_outcome());
    for counter in 1..=100 {
        for (client, name) in [(2, "a"), (3, "b")] {
            let next = log.expect_granted(2_000, try_lock(req_id(client, counter), name, 60_000)).grants[0].token;
            assert_eq!(log.release(2_000, name, next), released_outcome());
        }
    }
    let was_released = not_released_outcome(Some(LossReason::Released));
    for at in [2_000, 30_000, 1_000 + REQUEST_RETENTION_MS] {
        assert_eq!(log.release(at, "a", first), was_released, "at {at} ms");
        assert_eq!(log.release(at, "b", expired), not_released_outcome(None), "it expired");
        log.restore_from_rows(Bounds::default());
    }
    assert_eq!(
        log.release(1_000 + 2 * REQUEST_RETENTION_MS, "a", first),
        not_released_outcome(None),
        "the record expires"
    );
}

/// Release records must be pruned as fast as they are created.
#[test]
fn released_token_rows_are_compact_and_pruned() {
    let mut log = TestLog::bootstrapped();
    let rows = |log: &mut TestLog| log.machine.to_rows().iter().filter(|(key, _)| key[0] == 12).count();
    for period in 0..5 {
        let at = period * REQUEST_RETENTION_MS;
        for counter in 1..=3_000 {
            let granted = log.expect_granted(at, try_lock(req_id(1 + period, counter), "a", 1_000));
            log.release(at, "a", granted.grants[0].token);
        }
        assert!((3..=8).contains(&rows(&mut log)), "{} rows of 3,000 releases in period {period}", rows(&mut log));
    }
}

/// Older builds do not record releases, and all nodes must have the same state.
#[test]
fn released_tokens_are_not_recorded_below_required_format_level() {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_RELEASED_TOKENS - 1);
    let release_two = |log: &mut TestLog, client| {
        let [first, second] = [1, 2].map(|counter| {
            let token = log.expect_granted(0, try_lock(req_id(client, counter), "a", 60_000)).grants[0].token;
            assert_eq!(log.release(0, "a", token), released_outcome());
            token
        });
        assert_eq!(log.release(0, "a", second), not_released_outcome(Some(LossReason::Released)));
        log.release(0, "a", first)
    };
    assert_eq!(release_two(&mut log, 1), not_released_outcome(None));
    assert!(log.machine.to_rows().iter().all(|(key, _)| key[0] != 12));
    log.apply(1, Operation::SetLevel(SetLevel { level: LEVEL_RELEASED_TOKENS }));
    assert_eq!(release_two(&mut log, 2), not_released_outcome(Some(LossReason::Released)));
}
