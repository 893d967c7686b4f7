//! Tests for the effects and outcomes of renewals.

use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

/// Renewals can arrive out of order.
#[test]
fn renewal_never_shortens_lease() {
    let mut log = TestLog::bootstrapped();
    let granted = log.expect_granted(0, try_lock(req_id(1, 1), "a", 10_000));
    assert_eq!(log.renew(1_000, granted.lease, Some(500)), alive_outcome(9_000));
    assert_eq!(log.renew(9_800, granted.lease, None), alive_outcome(500));
}

/// Only an exact renewal can shorten a session, whatever TTL a keep-alive specifies.
#[test]
fn only_exact_renewal_shortens_session() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 1_000);
    let held = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    assert_eq!(log.renew(100, session_id(1), Some(10_000)), alive_outcome(10_000));
    assert_eq!(log.renew(200, session_id(1), Some(1_000)), alive_outcome(9_900));
    // A renewal without a TTL uses the most recent one, which is too short to move the deadline.
    assert_eq!(log.renew(300, session_id(1), None), alive_outcome(9_800));
    let exact = RenewLease { lease: session_id(1), ttl_ms: Some(500), exact_for_token: Some(first_token(&held)) };
    let exact = Renew { leases: vec![exact], all_or_nothing: false };
    assert_eq!(log.apply(400, Operation::Renew(exact.clone())), Outcome::Renewed(vec![alive_outcome(500)]));
    log.tick(901);
    assert_eq!(log.holder_token("a"), None);
    let gone = RenewOutcome::Gone { reason: Some(LossReason::Expired) };
    assert_eq!(log.apply(902, Operation::Renew(exact)), Outcome::Renewed(vec![gone]));
}

/// See etcd #9911 and #11886, where many keep-alives overloaded the service.
#[test]
fn batch_renewal_returns_outcome_per_lease() {
    let mut log = TestLog::bootstrapped();
    let locks = (0..1_000).map(|n| try_lock(req_id(n, 1), &format!("lock-{n}"), 1_000));
    log.apply_entry(0, locks.collect());
    let lease =
        |n: u64| RenewLease { lease: LeaseId(u128::from(COUNTER_START + n)), ttl_ms: None, exact_for_token: None };
    let Outcome::Renewed(renewed) =
        log.apply(900, Operation::Renew(Renew { leases: (0..1_001).map(lease).collect(), all_or_nothing: false }))
    else {
        panic!("expected an outcome per renewal")
    };
    assert!(renewed[..1_000].iter().all(|one| *one == alive_outcome(1_000)));
    assert_eq!(renewed[1_000], RenewOutcome::Gone { reason: None });
    let oversized = Renew { leases: vec![lease(0); RENEWALS_MAX + 1], all_or_nothing: false };
    assert!(
        matches!(log.expect_rejected(900, Operation::Renew(oversized)), Rejection::Invalid { field, .. } if field == "leases")
    );
}

/// The loss event can be missed if its stream breaks. If renewals reported only that the session is alive, the client
/// could keep using the lost grant beyond its lock delay.
#[test]
fn renewal_reports_force_release_count() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 1_000);
    let delayed = modify_acquire(try_lock_in_session(1, 1, "a", EXCLUSIVE), |acquire| acquire.lock_delay_ms = 1_000);
    let held = log.expect_granted(0, delayed);
    log.expect_granted(0, try_lock_in_session(1, 2, "b", EXCLUSIVE));
    assert_eq!(log.renew(10, session_id(1), None), alive_outcome(1_000));
    log.apply(20, force_release("a", first_token(&held)));
    assert_eq!(log.renew(500, session_id(1), None), RenewOutcome::Alive { left_ms: 1_000, forced: 1 });
    let view = log.machine.get_session(session_id(1)).unwrap();
    assert_eq!((view.forced, view.grants.len()), (1, 1));
    // Force-releasing a grant that has already ended does not increase the count.
    log.apply(600, force_release("a", first_token(&held)));
    assert_eq!(log.renew(700, session_id(1), None), RenewOutcome::Alive { left_ms: 1_000, forced: 1 });
    log.restore_from_rows(Bounds::default());
    assert_eq!(log.renew(800, session_id(1), None), RenewOutcome::Alive { left_ms: 1_000, forced: 1 });
}

/// The response to an acquire can arrive after the response to a later renewal, when the grant has already been
/// force-released. The client can detect this because the grant has a lower force-release count than the renewal.
#[test]
fn grant_reports_count_of_earlier_force_releases() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 1, 60_000);
    let late = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    assert_eq!(late.forced, 0);
    log.apply(1, force_release("a", first_token(&late)));
    assert_eq!(log.renew(2, session_id(1), None), RenewOutcome::Alive { left_ms: 60_000, forced: 1 });
    assert_eq!(log.expect_granted(3, try_lock_in_session(1, 2, "a", EXCLUSIVE)).forced, 1);
    let outcome = log.apply(4, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    assert_eq!(outcome, Outcome::Ended(EndedOutcome { reason: LossReason::Forced, token: Some(first_token(&late)) }));
}

/// The response to a wait can arrive late, so the holder must renew the lease before relying on it.
#[test]
fn grant_after_wait_must_be_confirmed_by_renewal() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 5_000, 10_000));
    log.apply(500, release("a", first.grants[0].token));
    let (request, granted) = log.last_grants().remove(0);
    assert_eq!((request, granted.confirm, granted.left_ms), (req_id(2, 1), true, 0));
    assert_eq!(log.machine.lease_left_ms(granted.lease), Some(5_000), "the lease begins at the grant");
    let again = log.expect_granted(600, lock_with_wait(req_id(2, 1), "a", 5_000, 10_000));
    assert_eq!(again, granted);
    assert_eq!(log.renew(700, granted.lease, None), alive_outcome(5_000));
    let confirmed = log.expect_granted(1_700, lock_with_wait(req_id(2, 1), "a", 5_000, 10_000));
    assert_eq!(confirmed, GrantOutcome { confirm: false, left_ms: 4_000, ..granted });
}

/// No confirmation is needed in a session, because the session's deadline applies.
#[test]
fn session_grant_after_wait_reports_remaining_session_ttl() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 5_000);
    let first = log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    log.expect_queued(0, wait_in_session(2, 1, "a", EXCLUSIVE, 20_000));
    log.release(3_000, "a", first_token(&first));
    let (_, granted) = log.last_grants().remove(0);
    assert_eq!((granted.lease, granted.confirm, granted.left_ms), (session_id(2), false, 2_000));
}

fn exact_renewal(lease: LeaseId, token: FencingToken, ttl_ms: u64) -> RenewLease {
    RenewLease { lease, ttl_ms: Some(ttl_ms), exact_for_token: Some(token) }
}

fn conditional_renew(leases: Vec<RenewLease>, renewal_count: Vec<u32>, all_or_nothing: bool) -> Operation {
    Operation::ConditionalRenew(ConditionalRenew {
        renew: Renew { leases, all_or_nothing },
        renewal_counts: renewal_count,
    })
}

/// An exact renewal is duplicated by a leader failure, and another renewal completes before the duplicate is applied.
#[test]
fn delayed_duplicate_of_exact_renewal_has_no_effect() {
    for later in [None, Some(60_000), Some(100)] {
        let mut log = TestLog::bootstrapped();
        let held = log.expect_granted(0, try_lock(req_id(1, 1), "a", 10_000));
        let renewal_count = log.machine.renewal_count(held.lease);
        let copy =
            conditional_renew(vec![exact_renewal(held.lease, first_token(&held), 1_000)], vec![renewal_count], false);
        assert_eq!(log.apply(100, copy.clone()), Outcome::Renewed(vec![alive_outcome(1_000)]));
        let left = log.renew(200, held.lease, later);
        log.restore_from_rows(Bounds::default());
        assert_eq!(log.apply(200, copy), Outcome::Renewed(vec![RenewOutcome::Skipped]));
        assert_eq!(alive_outcome(log.machine.lease_left_ms(held.lease).unwrap()), left);
        // The renewal succeeds with an up-to-date renewal count.
        let renewal_count = log.machine.renewal_count(held.lease);
        let again =
            conditional_renew(vec![exact_renewal(held.lease, first_token(&held), 500)], vec![renewal_count], false);
        assert_eq!(log.apply(300, again), Outcome::Renewed(vec![alive_outcome(500)]));
    }
}

#[test]
fn exact_renewal_applies_to_all_locks_sharing_lease() {
    let mut log = TestLog::bootstrapped();
    let held = log.expect_granted(0, Operation::Acquire(new_acquire(req_id(1, 1), &["a", "b"], 10_000, Wait::Try)));
    let both =
        |ttl_ms| held.grants.iter().map(|grant| exact_renewal(held.lease, grant.token, ttl_ms)).collect::<Vec<_>>();
    for all_or_nothing in [true, false] {
        let renewal_count = log.machine.renewal_count(held.lease);
        let renew = conditional_renew(both(1_000), vec![renewal_count; 2], all_or_nothing);
        assert_eq!(log.apply(0, renew.clone()), Outcome::Renewed(vec![alive_outcome(1_000); 2]));
        assert_eq!(log.apply(0, renew), Outcome::Renewed(vec![RenewOutcome::Skipped; 2]));
    }
    let short = conditional_renew(both(1_000), vec![0], true);
    assert!(matches!(log.expect_rejected(0, short), Rejection::Invalid { field, .. } if field == "seen"));
}

/// Older builds record only whether a lease was renewed.
#[test]
fn renewals_are_not_counted_below_required_format_level() {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_RENEWAL_COUNTS - 1);
    let lease = log.expect_granted(0, try_lock(req_id(1, 1), "a", 10_000)).lease;
    assert_eq!(log.machine.renewal_count(lease), 0);
    let renewals = |log: &mut TestLog| {
        log.renew(1, lease, None);
        log.machine.renewal_count(lease)
    };
    assert_eq!([renewals(&mut log), renewals(&mut log)], [1, 1]);
    log.apply(2, Operation::SetLevel(SetLevel { level: LEVEL_RENEWAL_COUNTS }));
    assert_eq!([renewals(&mut log), renewals(&mut log)], [2, 3]);
}
