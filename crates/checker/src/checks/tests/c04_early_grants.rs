use super::Fixture;
use super::history_fixture::{SESSION_ID, default_acquire};
use crate::checks::Invariant::C4;
use crate::history::{Acquire, Api, Call, Mode, Response};

fn set_shared(acquire: &mut Acquire) {
    acquire.mode = Mode::Shared;
}

fn set_session(acquire: &mut Acquire) {
    acquire.session = Some(SESSION_ID.into());
    acquire.ttl_ms = 0;
}

fn set_permits(permits: u32) -> impl Fn(&mut Acquire) {
    move |acquire| acquire.mode = Mode::Permits { permits, limit: 3 }
}

#[test]
fn grant_after_ttl_passes() {
    Fixture::default().with_grant("a", 1, 100, 120).with_grant_after_wait("a", 2, 200, 1_100).assert_holds(C4);
}

#[test]
fn grant_after_release_passes_and_locks_are_independent() {
    let fixture = Fixture::default().with_grant("a", 1, 0, 10).with_release("a", 1, 20, 30).with_grant("a", 2, 40, 50);
    fixture.with_assume_held("a", 1, 19).with_grant("b", 3, 45, 55).with_grant("b", 4, 50, 1_045).assert_holds(C4);
}

#[test]
fn grant_before_ttl_elapses_is_detected() {
    let fixture = Fixture::default().with_grant("a", 1, 100, 120).with_grant("a", 2, 200, 1_099);
    fixture
        .assert_violated(C4, &["C4", "token 2", "1.099000 s", "token 1", "1.100000 s", "acquire sent at 0.100000 s"]);
}

#[test]
fn reported_validity_of_lock_call_or_hold_is_guaranteed() {
    let reports_1500_ms = |api| {
        let acquire = Call::Acquire(Acquire { wait_ms: Some(900), ..default_acquire(1) });
        Fixture::default().with_call("a", 0, Some(510), acquire, Response::granted(1, "1".into(), 1_500)).through(api)
    };
    reports_1500_ms(Api::LockService).with_grant("a", 2, 900, 1_000).assert_holds(C4);
    reports_1500_ms(Api::LockService).with_grant("a", 2, 900, 999).assert_violated(C4, &["valid until 1.000000 s"]);
    for api in [Api::MutexService, Api::Hold] {
        reports_1500_ms(api).with_grant("a", 2, 900, 1_500).assert_holds(C4);
        reports_1500_ms(api).with_grant("a", 2, 900, 1_499).assert_violated(C4, &["valid until 1.500000 s"]);
    }
}

#[test]
fn renewal_ttl_counts_from_send_time() {
    let fixture =
        Fixture::default().with_grant("a", 1, 0, 10).with_renewal("a", 1, 900, 950).with_grant("a", 2, 1_000, 1_800);
    fixture.assert_violated(C4, &["token 2", "token 1", "1.900000 s", "renewal sent at 0.900000 s"]);
}

#[test]
fn intervening_grant_does_not_hide_early_grant() {
    let fixture =
        Fixture::default().with_grant("a", 1, 0, 10).with_grant("a", 2, 500, 1_200).with_release("a", 2, 0, 1_300);
    fixture.with_grant("a", 3, 510, 600).assert_violated(C4, &["token 3", "token 1"]);
}

#[test]
fn shared_holders_do_not_conflict() {
    let fixture =
        Fixture::default().with_custom_grant("a", 1, 0, 10, set_shared).with_custom_grant("a", 2, 20, 30, set_shared);
    fixture.with_grant("a", 3, 40, 1_020).with_assume_held("a", 1, 31).assert_holds(C4);
}

#[test]
fn exclusive_grant_during_shared_lease_is_detected() {
    let fixture =
        Fixture::default().with_custom_grant("a", 1, 0, 10, set_shared).with_custom_grant("a", 2, 20, 30, set_shared);
    fixture.with_grant("a", 3, 40, 1_019).assert_violated(C4, &["token 3", "token 2 was valid until 1.020000 s"]);
}

#[test]
fn permits_over_limit_are_detected() {
    let fixture = Fixture::default().with_custom_grant("a", 1, 0, 10, set_permits(2)).with_custom_grant(
        "a",
        2,
        20,
        30,
        set_permits(1),
    );
    fixture.with_custom_grant("a", 3, 40, 1_001, set_permits(2)).assert_holds(C4);
    let fixture = Fixture::default().with_custom_grant("a", 1, 0, 10, set_permits(2)).with_custom_grant(
        "a",
        2,
        20,
        30,
        set_permits(1),
    );
    fixture
        .with_custom_grant("a", 3, 40, 50, set_permits(1))
        .assert_violated(C4, &["4 of 3 permits", "token 3", "1, 2"]);
}

#[test]
fn session_grant_is_guaranteed_until_session_expires() {
    let fixture = || {
        Fixture::default()
            .with_session_open(0, 5)
            .with_custom_grant("a", 1, 10, 20, set_session)
            .with_session_renewal(900, 950)
    };
    fixture().with_grant("a", 2, 1_000, 1_900).assert_holds(C4);
    let fragments = ["token 2", "token 1", "1.900000 s", "renewal sent at 0.900000 s"];
    fixture().with_grant("a", 2, 1_000, 1_899).assert_violated(C4, &fragments);
}

#[test]
fn retried_open_session_guarantees_remaining_ttl() {
    let fixture = || Fixture::default().with_session_open(0, 5).with_custom_grant("a", 1, 10, 20, set_session);
    fixture().with_retried_session_open(600, 610, 380).with_grant("a", 2, 700, 1_000).assert_holds(C4);
    let more = fixture().with_retried_session_open(600, 610, 900).with_grant("a", 2, 700, 1_000);
    more.assert_violated(C4, &["token 2", "token 1 was valid until 1.500000 s", "opening of the session"]);
}

#[test]
fn converted_grant_is_guaranteed_under_new_token() {
    let downgrade = |acquire: &mut Acquire| {
        acquire.replaces = Some(1);
        acquire.mode = Mode::Shared;
    };
    let fixture = || Fixture::default().with_grant("a", 1, 0, 10).with_custom_grant("a", 2, 20, 30, downgrade);
    fixture().with_custom_grant("a", 3, 40, 50, set_shared).with_assume_held("a", 2, 60).assert_holds(C4);
    fixture().with_grant("a", 3, 40, 999).assert_violated(C4, &["token 3", "token 2 was valid until 1.000000 s"]);
}

#[test]
fn lock_assumed_held_after_next_grant_is_detected() {
    let fixture =
        Fixture::default().with_grant("a", 1, 0, 10).with_grant("a", 2, 20, 1_100).with_assume_held("a", 1, 1_101);
    fixture.assert_violated(C4, &["C4", "default/a", "token 1", "1.101000 s", "token 2", "1.100000 s"]);
}

#[test]
fn holder_may_assume_lock_held_after_force_release() {
    let fixture =
        Fixture::default().with_grant("a", 1, 0, 10).with_force_release("a", 1, 20, 30).with_grant("a", 2, 25, 35);
    fixture.with_assume_held("a", 1, 36).with_assume_held("a", 1, 19).assert_holds(C4);
}

#[test]
fn conversion_may_be_force_released_under_unobserved_token() {
    let conversion = || Call::Acquire(Acquire { replaces: Some(1), ..default_acquire(2) });
    let fixture =
        || Fixture::default().with_grant("a", 1, 0, 10).with_call("a", 20, None, conversion(), Response::Unknown);
    let lost = fixture().with_force_release("a", 2, 30, 40).with_grant("a", 3, 35, 45);
    lost.with_assume_held("a", 1, 50).with_assume_held("a", 1, 29).assert_holds(C4);
    // A token that another client received cannot be the result of the conversion.
    let another = fixture().with_grant("a", 3, 25, 35).with_force_release("a", 3, 40, 45).with_assume_held("a", 1, 50);
    another.assert_violated(C4, &["relied on token 1", "token 3"]);
}
