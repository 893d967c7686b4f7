//! Tests for upgrading a shared grant to exclusive.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// A duplicate upgrade must not issue a token that the client never receives.
#[test]
fn duplicate_upgrade_does_not_issue_another_token() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 60_000);
    let own = log.expect_granted(0, try_lock_in_session(1, 1, "a", SHARED));
    let other = log.expect_granted(0, try_lock_in_session(2, 1, "a", SHARED));
    let upgrade = convert_lock(req_id(1, 2), "a", first_token(&own), EXCLUSIVE, DEFAULT_WAIT);
    for at in 1..4 {
        log.expect_queued(at, upgrade.clone());
    }
    assert_eq!(log.waiters("a"), [req_id(1, 2)], "retries share one wait");
    log.release(4, "a", first_token(&other));
    let (_, granted) = log.last_grants().remove(0);
    assert_eq!(log.expect_granted(5, upgrade.clone()).grants, granted.grants);
    assert_eq!(log.expect_granted(6, with_attempt(upgrade.clone(), 2)).grants, granted.grants);
    assert_eq!(log.holder_tokens("a"), [first_token(&granted)]);
    // The shared grant cannot be upgraded twice. Its original request reports that it was converted.
    let second = log.expect_rejected(7, convert_lock(req_id(1, 3), "a", first_token(&own), EXCLUSIVE, DEFAULT_WAIT));
    assert!(matches!(second, Rejection::NotHeld { .. }), "{second:?}");
    let converted = EndedOutcome { reason: LossReason::Converted, token: Some(first_token(&own)) };
    assert_eq!(log.apply(8, try_lock_in_session(1, 1, "a", SHARED)), Outcome::Ended(converted));
    // After the release, a retry acquires nothing.
    log.release(9, "a", first_token(&granted));
    let ended = EndedOutcome { reason: LossReason::Released, token: Some(first_token(&granted)) };
    assert_eq!(log.apply(10, with_attempt(upgrade, 2)), Outcome::Ended(ended));
    assert_eq!(log.holder_token("a"), None);
    let next = log.expect_granted(11, try_lock_in_session(2, 2, "a", EXCLUSIVE));
    assert_eq!(first_token(&next).0, first_token(&granted).0 + 1, "no token was issued in between");
}

/// Two upgrades would wait for each other forever, with or without actors.
#[test]
fn second_upgrade_returns_deadlock_and_keeps_shared_grant() {
    let mut log = TestLog::bootstrapped();
    let one = log.expect_granted(0, with_mode(try_lock(req_id(1, 1), "a", 60_000), SHARED));
    let two = log.expect_granted(0, with_mode(try_lock(req_id(2, 1), "a", 60_000), SHARED));
    log.expect_queued(1, convert_lock(req_id(1, 2), "a", first_token(&one), EXCLUSIVE, DEFAULT_WAIT));
    let outcome = log.apply(2, convert_lock(req_id(2, 2), "a", first_token(&two), EXCLUSIVE, DEFAULT_WAIT));
    let Outcome::Deadlock(Deadlock { cycle, more: 0 }) = outcome else { panic!("{outcome:?}") };
    assert_eq!(cycle.iter().map(|step| step.lease).collect::<Vec<_>>(), [two.lease, one.lease]);
    assert_eq!(log.holder_tokens("a"), [first_token(&one), first_token(&two)]);
    log.release(3, "a", first_token(&two));
    assert_eq!(log.granted_requests(), [req_id(1, 2)]);
}

/// Checking a conversion first expires the lock's overdue holders and waiters, which can unblock an earlier upgrade of
/// the same token. The new conversion must not be queued then: the grant that it would convert no longer exists, so
/// granting it would crash every node.
#[test]
fn conversion_returns_not_held_if_expiry_grants_earlier_upgrade() {
    let bounds = Bounds { command_entry_expiries_max: 1, expiries_per_command: 0, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    let shared =
        |request, ttl_ms| modify_acquire(try_lock(request, "a", ttl_ms), |acquire| acquire.locks[0].mode = SHARED);
    let first = log.expect_granted(0, shared(req_id(1, 1), 60_000));
    // This lease expires first and uses up the entry's expiry budget.
    log.expect_granted(0, try_lock(req_id(2, 1), "x", 100));
    log.expect_granted(0, shared(req_id(3, 1), 100));
    log.expect_queued(1, convert_lock(req_id(1, 2), "a", first_token(&first), EXCLUSIVE, DEFAULT_WAIT));
    let rejection =
        log.expect_rejected(200, convert_lock(req_id(1, 3), "a", first_token(&first), EXCLUSIVE, DEFAULT_WAIT));
    assert_eq!(rejection, Rejection::NotHeld { token: first_token(&first), name: "a".into(), reason: None });
    let upgraded = log.holder_token("a").unwrap();
    log.restore_from_rows(Bounds::default());
    log.expect_granted(300, convert_lock(req_id(1, 4), "a", upgraded, SHARED, Wait::Try));
    assert_eq!(log.waiters("a"), []);
}
