use super::Fixture;
use super::history_fixture::request_id;
use crate::checks::Invariant::C16;
use crate::history::{Api, Call, Response};

fn with_copy(fixture: Fixture, token: u64, sent: u64, completed: u64) -> Fixture {
    fixture.with_grant("a", token, sent, completed).replace_last_request_id(1).through(Api::MutexService)
}

#[test]
fn copy_that_returns_another_token_is_detected() {
    let granted = with_copy(Fixture::default(), 1, 0, 10);
    with_copy(granted.clone(), 1, 5, 20).assert_holds(C16);
    with_copy(granted, 2, 5, 2_000).assert_violated(C16, &["token 1 and token 2"]);
}

#[test]
fn grant_to_a_copy_sent_after_the_release_is_detected() {
    let released = with_copy(Fixture::default(), 1, 0, 10).with_release("a", 1, 20, 30).through(Api::MutexService);
    with_copy(released.clone(), 1, 29, 40).assert_holds(C16);
    with_copy(released, 1, 31, 40).assert_violated(C16, &["0.031000 s", "had ended"]);

    let unlock = |fixture: Fixture, sent| {
        fixture
            .with_call("a", sent, Some(sent + 10), Call::Cancel(request_id(1)), Response::Cancelled)
            .through(Api::Hold)
    };
    with_copy(unlock(unlock(Fixture::default(), 20), 50), 1, 31, 40).assert_violated(C16, &["had ended"]);
}
