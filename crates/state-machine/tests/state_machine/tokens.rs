//! Tests that fencing tokens increase and distinguish a previous holder from the current one.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// See etcd #10811, where a paused holder resumed and wrote. Only the token distinguishes it from the next holder.
#[test]
fn paused_holder_has_lower_token_than_next_holder() {
    let mut log = TestLog::bootstrapped();
    let paused = log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    log.tick(1_001);
    let next = log.expect_granted(1_001, try_lock(req_id(2, 1), "a", 1_000));
    assert!(next.grants[0].token > paused.grants[0].token);
    assert_eq!(log.renew(1_002, paused.lease, None), RenewOutcome::Gone { reason: Some(LossReason::Expired) });
    let late = log.release(1_003, "a", paused.grants[0].token);
    assert_eq!(late, not_released_outcome(Some(LossReason::Expired)));
    assert_eq!(log.holder_token("a"), Some(next.grants[0].token));
}

/// Checking an expired session's token reports that it is no longer current, and why.
#[test]
fn token_of_paused_session_is_reported_as_expired() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 1_000);
    let paused = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    log.tick(1_001);
    log.apply(1_001, open_session(session_id(2), 1_000));
    let next = log.expect_granted(1_001, in_session(try_lock(req_id(2, 1), "a", 1), 2));
    assert!(first_token(&next) > first_token(&paused));
    let ended = log.machine.check_token(NAMESPACE, "a", first_token(&paused));
    assert!(
        matches!(ended, TokenView::Ended { loss: Some(LossView { reason: LossReason::Expired, .. }) }),
        "{ended:?}"
    );
    let current = log.machine.check_token(NAMESPACE, "a", first_token(&next));
    assert_eq!(current, TokenView::Current { mode: EXCLUSIVE, left_ms: 1_000 });
    let gone = RenewOutcome::Gone { reason: Some(LossReason::Expired) };
    assert_eq!(log.renew(1_002, session_id(1), None), gone);
}

/// Neither a restart nor the removal of a lock's state may reset the counter.
#[test]
fn tokens_increase_across_restarts_and_lock_recreation() {
    let mut log = TestLog::bootstrapped();
    let mut last = FencingToken(0);
    for round in 1..20 {
        let granted = log.expect_granted(round, try_lock(req_id(1, round), "a", 60_000));
        assert!(granted.grants[0].token > last);
        last = granted.grants[0].token;
        assert!(log.release(round, "a", last).released);
        log.restore_from_rows(Bounds::default());
    }
    // Let all records of the lock expire.
    log.tick(10 * REQUEST_RETENTION_MS);
    log.restore_from_rows(Bounds::default());
    assert!(log.expect_granted(10 * REQUEST_RETENTION_MS, try_lock(req_id(1, 99), "a", 60_000)).grants[0].token > last);
}

#[test]
fn tokens_increase_across_conversions_and_sessions() {
    let mut log = TestLog::bootstrapped();
    let mut last = FencingToken(0);
    for round in 1..10 {
        log.apply(round, open_session(session_id(round), 60_000));
        let shared =
            log.expect_granted(round, in_session(with_mode(try_lock(req_id(1, 3 * round), "a", 1), SHARED), round));
        let upgraded = log.expect_granted(
            round,
            convert_lock(req_id(1, 3 * round + 1), "a", first_token(&shared), EXCLUSIVE, Wait::Try),
        );
        let downgraded = log.expect_granted(
            round,
            convert_lock(req_id(1, 3 * round + 2), "a", first_token(&upgraded), SHARED, Wait::Try),
        );
        assert!(
            last < first_token(&shared)
                && first_token(&shared) < first_token(&upgraded)
                && first_token(&upgraded) < first_token(&downgraded)
        );
        last = first_token(&downgraded);
        log.apply(round, close_lease(session_id(round)));
        log.restore_from_rows(Bounds::default());
    }
}

fn raise_counters(minimum: u64) -> Operation {
    Operation::RaiseCounters(RaiseCounters { minimum })
}

/// Acquires a new lock and returns its token and lease number.
fn allocate_token_and_lease(log: &mut TestLog, counter: u64) -> (u64, u64) {
    let (at, name) = (log.now(), format!("next-{counter}"));
    let granted = log.expect_granted(at, try_lock(req_id(9, counter), &name, 60_000));
    (first_token(&granted).0, granted.lease.0 as u64)
}

/// The entry that raises the counters also expires a lease and grants its lock to a waiter.
#[test]
fn counters_are_raised_before_grants_in_same_entry() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 10_000));
    let to = COUNTER_START + (1 << 40);
    assert_eq!(log.apply(1_001, raise_counters(to)), Outcome::Done);
    let granted = log.last_grants().remove(0).1;
    assert_eq!((first_token(&granted).0, granted.lease.0), (to, to.into()));
    assert_eq!(log.apply(1_001, raise_counters(COUNTER_START)), Outcome::Done, "it lowers nothing");
    log.restore_from_rows(Bounds::default());
    assert_eq!(allocate_token_and_lease(&mut log, 1), (to + 1, to + 1));
    assert!(log.machine.are_counters_at_least(to + 2) && !log.machine.are_counters_at_least(to + 3));
}

#[test]
fn tokens_alone_are_raised_before_grants_in_same_entry() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 10_000));
    let minimum = COUNTER_START + (1 << 40);
    assert_eq!(log.apply(1_001, Operation::RaiseTokens { minimum }), Outcome::Done);
    let granted = log.last_grants().remove(0).1;
    assert_eq!((first_token(&granted).0, granted.lease.0), (minimum, (COUNTER_START + 1).into()));
    assert_eq!(log.apply(1_001, Operation::RaiseTokens { minimum: 1 }), Outcome::Done, "it lowers nothing");
    log.restore_from_rows(Bounds::default());
    assert_eq!(allocate_token_and_lease(&mut log, 1), (minimum + 1, COUNTER_START + 2));
    log.apply(1_001, Operation::RaiseTokens { minimum: u64::MAX });
    assert_eq!(allocate_token_and_lease(&mut log, 2), (RAISED_COUNTER_MAX, COUNTER_START + 3));
}

#[test]
fn only_a_raise_of_the_lease_counter_discards_records_of_released_leases() {
    let minimum = COUNTER_START + (1 << 40);
    for (raise, reason) in
        [(Operation::RaiseTokens { minimum }, Some(LossReason::Released)), (raise_counters(minimum), None)]
    {
        let mut log = TestLog::bootstrapped();
        let granted = log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
        assert!(log.release(0, "a", first_token(&granted)).released);
        log.apply(0, raise);
        assert_eq!(log.renew(0, granted.lease, None), RenewOutcome::Gone { reason });
        assert_eq!(log.release(0, "a", first_token(&granted)), not_released_outcome(Some(LossReason::Released)));
    }
}

#[test]
fn raise_tokens_is_rejected_below_required_format_level() {
    let below = LEVEL_RAISE_TOKENS - 1;
    let mut log = TestLog::bootstrapped_at_level(below);
    assert_eq!(
        log.expect_rejected(0, Operation::RaiseTokens { minimum: COUNTER_START + 500 }),
        Rejection::FormatLevel { required: LEVEL_RAISE_TOKENS, current: below }
    );
    assert_eq!(allocate_token_and_lease(&mut log, 1), (COUNTER_START, COUNTER_START));
}

#[test]
fn raised_tokens_stay_within_javascript_safe_integers() {
    let mut log = TestLog::bootstrapped();
    log.apply(0, raise_counters(u64::MAX));
    assert_eq!(allocate_token_and_lease(&mut log, 1), (RAISED_COUNTER_MAX, RAISED_COUNTER_MAX));
    const { assert!(RAISED_COUNTER_MAX + (1 << 42) < 1 << 53) };
}

/// Older builds do not support this command.
#[test]
fn raise_counters_is_rejected_below_required_format_level() {
    let below = LEVEL_RAISE_COUNTERS - 1;
    let mut log = TestLog::bootstrapped_at_level(below);
    assert_eq!(
        log.expect_rejected(0, raise_counters(COUNTER_START + 500)),
        Rejection::FormatLevel { required: LEVEL_RAISE_COUNTERS, current: below }
    );
    assert_eq!(allocate_token_and_lease(&mut log, 1), (COUNTER_START, COUNTER_START));
    log.apply(0, Operation::SetLevel(SetLevel { level: LEVEL_RAISE_COUNTERS }));
    log.apply(0, raise_counters(COUNTER_START + 500));
    assert_eq!(allocate_token_and_lease(&mut log, 2), (COUNTER_START + 500, COUNTER_START + 500));
}
