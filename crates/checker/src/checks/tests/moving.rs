use super::Fixture;
use super::history_fixture::default_acquire;
use crate::checks::Invariant::Moving;
use crate::history::{Acquire, Api, Call, RequestAge, Response};

/// Adds a `Lock` call of `owner` that waits for 1 s, and gets no response.
fn with_lost_call(fixture: Fixture, owner: &str) -> Fixture {
    let acquire = Acquire { wait_ms: Some(1_000), unique_owner: Some(owner.into()), ..default_acquire(7) };
    fixture.with_call("a", 0, None, Call::Acquire(acquire), Response::Unknown).through(Api::MutexService)
}

/// Adds a read after a long outage, which does not count.
fn with_age(fixture: Fixture, owner: &str, token: Option<u64>, age_ms: u64) -> Fixture {
    let ages = vec![RequestAge { owner: owner.into(), token, age_ms }];
    fixture.with_call("a", 99_000, Some(99_001), Call::Get, Response::Read { revision: 1, holders: Vec::new(), ages })
}

#[test]
fn request_that_outlasts_its_only_call_is_detected() {
    let lost = with_lost_call(with_lost_call(Fixture::default(), "gone"), "other");
    with_age(lost.clone(), "gone", None, 8_000).assert_holds(Moving);
    with_age(lost.clone(), "gone", None, 8_001).assert_violated(Moving, &["gone was queued after 8001 ms", "8000 ms"]);
    with_age(lost, "gone", Some(5), 8_001).assert_violated(Moving, &["gone had token 5"]);
}

#[test]
fn each_repeat_keeps_the_request_for_longer() {
    let repeated = with_lost_call(with_lost_call(Fixture::default(), "gone"), "gone");
    with_age(repeated.clone(), "gone", None, 16_000).assert_holds(Moving);
    with_age(repeated, "gone", None, 16_001).assert_violated(Moving, &["16000 ms"]);
}

#[test]
fn grant_that_outlasts_its_renewals_is_detected() {
    let granted = Fixture::default().with_grant("a", 1, 0, 10);
    with_age(granted.clone(), "worker-1", Some(1), 7_001).assert_violated(Moving, &["had token 1", "7000 ms"]);
    with_age(granted.with_renewal("a", 1, 500, 510), "worker-1", Some(1), 7_001).assert_holds(Moving);
}
