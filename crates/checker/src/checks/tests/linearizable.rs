//! Pairs of linearizable and deliberately non-linearizable histories of one lock.

use super::Fixture;
use super::history_fixture::{default_acquire, lease_id_string, request_id};
use crate::checks::Invariant::Linearizable;
use crate::history::{Acquire, Call, Mode, Release, Renew, Response};

const EXCLUSIVE: Mode = Mode::Exclusive;
const SHARED: Mode = Mode::Shared;

/// Token 1 is granted and released, and then token 2 is granted.
fn successive_holders_fixture(second_completed: u64) -> Fixture {
    Fixture::default().with_grant("a", 1, 0, 10).with_release("a", 1, 50, 60).with_grant("a", 2, 15, second_completed)
}

#[test]
fn successive_holders_are_linearizable() {
    successive_holders_fixture(55)
        .with_read("a", 5, 20, 0, &[(1, EXCLUSIVE)])
        .with_read("a", 54, 57, 0, &[])
        .assert_holds(Linearizable);
}

#[test]
fn double_grant_is_detected() {
    successive_holders_fixture(40).assert_violated(
        Linearizable,
        &["Linearizable", "default/a", "token 2", "0.040000 s", "leave the lock held by token 1"],
    );
}

#[test]
fn stale_read_is_detected() {
    successive_holders_fixture(55)
        .with_read("a", 61, 70, 0, &[(1, EXCLUSIVE)])
        .assert_violated(Linearizable, &["found the lock held by token 1", "0.061000 s"]);
    successive_holders_fixture(55)
        .with_read("a", 61, 70, 0, &[])
        .assert_violated(Linearizable, &["found the lock free"]);
    successive_holders_fixture(55).with_read("a", 61, 70, 0, &[(2, EXCLUSIVE)]).assert_holds(Linearizable);
}

#[test]
fn non_monotonic_reads_are_detected() {
    let both = |first: &[(u64, Mode)], then: &[(u64, Mode)]| {
        successive_holders_fixture(58).with_read("a", 51, 53, 0, first).with_read("a", 54, 56, 0, then)
    };
    both(&[(1, EXCLUSIVE)], &[(2, EXCLUSIVE)]).assert_holds(Linearizable);
    both(&[(2, EXCLUSIVE)], &[(1, EXCLUSIVE)]).assert_violated(Linearizable, &["no order"]);
}

#[test]
fn next_grant_is_linearizable_only_after_expiry() {
    let next = |done| Fixture::default().with_grant("a", 1, 0, 10).with_grant("a", 2, 20, done);
    next(1_000).assert_holds(Linearizable);
    next(999).assert_violated(Linearizable, &["grant of token 2", "0.999000 s", "leave the lock held by token 1"]);
}

#[test]
fn renewal_postpones_expiry() {
    let next =
        |done| Fixture::default().with_grant("a", 1, 0, 10).with_renewal("a", 1, 500, 510).with_grant("a", 2, 20, done);
    next(1_500).assert_holds(Linearizable);
    next(1_499).assert_violated(Linearizable, &["grant of token 2"]);
}

#[test]
fn renewal_after_next_grant_or_release_is_detected() {
    let fixture = || Fixture::default().with_grant("a", 1, 0, 10).with_grant("a", 2, 20, 2_000);
    let renew = |fixture: Fixture, sent| {
        let renew = Renew { lease: lease_id_string(1).into(), token: Some(1), ttl_ms: 0 };
        fixture.with_call("a", sent, Some(sent + 5), Call::Renew(renew), Response::Renewed { left_ms: 0 })
    };
    renew(fixture(), 1_500).assert_holds(Linearizable);
    renew(fixture(), 2_001).assert_violated(Linearizable, &["grant of token 2", "leave the lock held by token 1"]);
    let released = || Fixture::default().with_grant("a", 1, 0, 10).with_release("a", 1, 20, 30);
    renew(released(), 25).assert_holds(Linearizable);
    renew(released(), 31).assert_violated(Linearizable, &["successful renewal", "leave the lock free"]);
}

#[test]
fn release_without_response_may_take_effect_any_time_after_send() {
    let lost = |sent| {
        let release = Call::Release(Release { token: 1 });
        let fixture =
            Fixture::default().with_grant("a", 1, 0, 10).with_call("a", sent, None, release, Response::Unknown);
        fixture.with_grant("a", 2, 20, 500)
    };
    lost(400).assert_holds(Linearizable);
    lost(501).assert_violated(Linearizable, &["grant of token 2"]);
    lost(400).with_read("a", 450, 460, 0, &[(1, EXCLUSIVE)]).assert_holds(Linearizable);
    lost(400)
        .with_read("a", 501, 502, 0, &[(1, EXCLUSIVE)])
        .assert_violated(Linearizable, &["found the lock held by token 1"]);
}

/// The leader failed while the second call was in flight, so that call reported the effect of the first (found by seed
/// 32 of the short nemesis runs).
#[test]
fn retried_release_may_take_effect_at_first_attempt() {
    let lost = || {
        let force = Call::ForceRelease(Release { token: 1 });
        let fixture = Fixture::default().with_grant("a", 1, 0, 10).with_call("a", 100, None, force, Response::Unknown);
        fixture.with_grant("a", 2, 200, 210)
    };
    lost().with_force_release("a", 1, 300, 400).assert_holds(Linearizable);
    lost().with_force_release("a", 1, 300, 400).with_force_release("a", 1, 310, 390).assert_holds(Linearizable);
    lost()
        .with_release("a", 1, 300, 400)
        .assert_violated(Linearizable, &["grant of token 2", "leave the lock held by token 1"]);
    let twice = || {
        Fixture::default()
            .with_grant("a", 1, 0, 10)
            .with_force_release("a", 1, 300, 400)
            .with_force_release("a", 1, 20, 30)
    };
    twice().with_grant("a", 2, 40, 50).assert_holds(Linearizable);
    twice()
        .with_read("a", 35, 36, 0, &[(1, EXCLUSIVE)])
        .assert_violated(Linearizable, &["found the lock held by token 1"]);
}

#[test]
fn grant_observed_only_by_read_is_checked() {
    let read = |done| Fixture::default().with_read("a", 0, 10, 0, &[(1, EXCLUSIVE)]).with_grant("a", 2, 20, done);
    // Token 1 is known only from the read, so its grant may end at any time.
    read(30).assert_holds(Linearizable);
    read(30)
        .with_read("a", 31, 40, 0, &[(1, EXCLUSIVE)])
        .assert_violated(Linearizable, &["found the lock held by token 1"]);
}

#[test]
fn shared_holders_appear_in_one_read_and_exclude_writer() {
    let shared =
        |fixture: Fixture, token| fixture.with_custom_grant("a", token, 0, 10, |acquire| acquire.mode = SHARED);
    let two = || shared(shared(Fixture::default(), 1), 2);
    two().with_read("a", 20, 30, 0, &[(1, SHARED), (2, SHARED)]).assert_holds(Linearizable);
    two().with_read("a", 20, 30, 0, &[(2, SHARED)]).assert_violated(Linearizable, &["found the lock held by token 2"]);
    two()
        .with_release("a", 1, 40, 50)
        .with_grant("a", 3, 45, 60)
        .assert_violated(Linearizable, &["grant of token 3", "held by token 2"]);
}

#[test]
fn permits_are_summed() {
    let with_permits = |permits, token| {
        move |fixture: Fixture| {
            fixture.with_custom_grant("a", token, 0, 10, |acquire| acquire.mode = Mode::Permits { permits, limit: 3 })
        }
    };
    let two = || with_permits(1, 2)(with_permits(2, 1)(Fixture::default()));
    two().assert_holds(Linearizable);
    with_permits(1, 3)(two()).assert_violated(Linearizable, &["Permits"]);
    with_permits(1, 3)(two()).with_release("a", 1, 5, 12).assert_holds(Linearizable);
}

#[test]
fn upgrade_replaces_shared_grant() {
    let shared = || Fixture::default().with_custom_grant("a", 1, 0, 10, |acquire| acquire.mode = SHARED);
    let upgraded = |fixture: Fixture| fixture.with_custom_grant("a", 2, 20, 30, |acquire| acquire.replaces = Some(1));
    upgraded(shared()).with_read("a", 31, 40, 0, &[(2, EXCLUSIVE)]).assert_holds(Linearizable);
    upgraded(shared())
        .with_read("a", 31, 40, 0, &[(1, SHARED)])
        .assert_violated(Linearizable, &["found the lock held by token 1"]);
    let released_before = shared().with_release("a", 1, 12, 15);
    upgraded(released_before).assert_violated(Linearizable, &["grant of token 2 in place of 1"]);
}

#[test]
fn denial_requires_holder_or_unobserved_blocker() {
    let with_denial = |fixture: Fixture, sent| {
        fixture.with_call("a", sent, Some(sent + 5), Call::Acquire(default_acquire(9)), Response::Held)
    };
    with_denial(successive_holders_fixture(55), 20).assert_holds(Linearizable);
    let free = || successive_holders_fixture(55).with_release("a", 2, 70, 80);
    with_denial(free(), 81).assert_violated(Linearizable, &["denied try-lock", "leave the lock free"]);
    let wait = Acquire { wait_ms: Some(1_000), request: Some(request_id(8)), ..default_acquire(8) };
    let fixture = free().with_call("a", 60, None, Call::Acquire(wait), Response::Unknown);
    with_denial(fixture, 81).assert_holds(Linearizable);
}

#[test]
fn lock_assumed_held_after_next_grant_is_detected() {
    let fixture =
        |at| Fixture::default().with_grant("a", 1, 0, 10).with_grant("a", 2, 20, 1_200).with_assume_held("a", 1, at);
    fixture(1_100).assert_holds(Linearizable);
    fixture(1_201).assert_violated(Linearizable, &["token 1 held the lock", "1.201000 s"]);
}

#[test]
fn lease_lost_before_expiry_is_detected() {
    let gone = |sent| {
        let renew = Renew { lease: lease_id_string(1).into(), token: Some(1), ttl_ms: 1_000 };
        Fixture::default().with_grant("a", 1, 0, 10).with_call(
            "a",
            sent,
            Some(sent + 5),
            Call::Renew(renew),
            Response::LeaseGone,
        )
    };
    gone(1_000).assert_holds(Linearizable);
    gone(900).assert_violated(Linearizable, &["lease had ended", "leave the lock held by token 1"]);
}
