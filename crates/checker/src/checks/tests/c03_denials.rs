use super::Fixture;
use super::history_fixture::{default_acquire, request_id, with_denial};
use crate::checks::Invariant::{C3, Linearizable};
use crate::history::{Acquire, Api, Call, Response};

fn released_lock_fixture() -> Fixture {
    Fixture::default().with_grant("a", 1, 0, 10).with_release("a", 1, 50, 60)
}

#[test]
fn denial_while_lock_may_be_held_passes() {
    let fixture = with_denial(with_denial(released_lock_fixture(), 5, 6), 59, 70);
    with_denial(fixture.with_grant("a", 2, 80, 90), 75, 81).assert_holds(C3);
}

#[test]
fn denial_of_free_lock_is_detected() {
    with_denial(released_lock_fixture(), 61, 70).assert_violated(C3, &["default/a", "was denied", "0.061000 s"]);
    let between = released_lock_fixture().with_grant("a", 2, 80, 90);
    with_denial(between, 65, 79).assert_violated(C3, &["was denied"]);
}

/// One of two attempts failed while the other kept waiting.
#[test]
fn retried_request_with_one_failed_attempt_justifies_denial() {
    let failed = |attempts| {
        let wait = Acquire { wait_ms: Some(1_000), attempts, ..default_acquire(5) };
        let failed = Response::Failed { cause: "BEHIND".into(), error: "".into() };
        with_denial(Fixture::default().with_call("a", 0, Some(90), Call::Acquire(wait), failed), 100, 110)
    };
    failed(2).assert_holds(C3);
    assert!(failed(2).violations(Linearizable).is_empty());
    failed(1).assert_violated(C3, &["was denied"]);
}

#[test]
fn superseded_grant_does_not_justify_denial() {
    let expired = Fixture::default()
        .with_grant("a", 1, 0, 10)
        .with_grant("a", 2, 2_000, 2_010)
        .with_release("a", 2, 2_020, 2_030);
    with_denial(expired, 2_040, 2_050).assert_violated(C3, &["was denied"]);
}

#[test]
fn unreleased_lease_or_lock_delay_justifies_any_later_denial() {
    with_denial(Fixture::default().with_grant("a", 1, 0, 10), 90_000, 90_001).assert_holds(C3);
    let delayed = Fixture::default().with_custom_grant("a", 1, 0, 10, |acquire| acquire.lock_delay_ms = 500);
    with_denial(delayed.with_force_release("a", 1, 20, 30), 40, 50).assert_holds(C3);
}

#[test]
fn waiter_justifies_denial_until_wait_ends() {
    let wait = || Acquire { wait_ms: Some(1_000), ..default_acquire(5) };
    let ended = Fixture::default().with_call("a", 0, Some(100), Call::Acquire(wait()), Response::WaitEnded);
    with_denial(ended, 90, 95).assert_holds(C3);
    let unknown = || Fixture::default().with_call("a", 0, Some(100), Call::Acquire(wait()), Response::Unknown);
    with_denial(unknown(), 500, 510).assert_holds(C3);
    let cancelled = unknown().with_call("a", 100, Some(200), Call::Cancel(request_id(5)), Response::Cancelled);
    with_denial(cancelled, 500, 510).assert_violated(C3, &["was denied"]);
}

/// By the time of the cancel, the lease had expired and the lock delay had started.
#[test]
fn lock_delay_of_canceled_request_justifies_denial() {
    let delayed = Acquire { lock_delay_ms: 1_400, ..default_acquire(5) };
    let unknown = Fixture::default().with_call("a", 0, None, Call::Acquire(delayed), Response::Unknown);
    let cancelled = unknown.with_call("a", 1_300, Some(1_310), Call::Cancel(request_id(5)), Response::Cancelled);
    with_denial(cancelled, 1_600, 1_610).assert_holds(C3);
}

/// The upgrade had already been granted when its cancel arrived (found by simulation seed 2751).
#[test]
fn canceled_conversion_with_unknown_outcome_justifies_denial() {
    let convert = Acquire { wait_ms: Some(1_000), replaces: Some(1), ..default_acquire(5) };
    let unknown = Fixture::default().with_grant("a", 1, 0, 10).with_call(
        "a",
        20,
        None,
        Call::Acquire(convert),
        Response::Unknown,
    );
    let cancelled = unknown.with_call("a", 100, Some(200), Call::Cancel(request_id(5)), Response::Cancelled);
    let denied = with_denial(cancelled.with_release("a", 1, 210, 220), 500, 510);
    denied.assert_holds(C3);
    denied.assert_holds(Linearizable);
}

#[test]
fn call_without_response_justifies_denial_until_its_release_and_once_that_is_forgotten() {
    let lost = Fixture::default().with_call("a", 0, None, Call::Acquire(default_acquire(1)), Response::Unknown);
    let repeated = lost.through(Api::Hold).with_grant("a", 1, 0, 30).through(Api::Hold);
    let released = repeated.with_release("a", 1, 50, 60).through(Api::Hold);
    with_denial(released.clone(), 70, 80).assert_violated(C3, &["was denied"]);
    with_denial(released.clone(), 70, 80).assert_violated(Linearizable, &["denied try-lock"]);
    with_denial(released.clone(), 60_050, 60_060).assert_holds(C3);
    with_denial(released, 60_050, 60_060).assert_holds(Linearizable);
}
