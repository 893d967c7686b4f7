//! A violation comes with the calls that show it, and without the others. Calls are identified by their start.

use super::Fixture;
use super::history_fixture::default_acquire;
use crate::checks::Invariant::{C2, C3, C4, C12, Linearizable};
use crate::history::{Call, Mode, Response};

/// Returns a history in which tokens 1 to 5 are granted and released, from 10 ms to 53 ms.
fn earlier_calls() -> Fixture {
    (1..=5).fold(Fixture::default(), |fixture, token| {
        fixture.with_grant("a", token, token * 10, token * 10 + 1).with_release(
            "a",
            token,
            token * 10 + 2,
            token * 10 + 3,
        )
    })
}

#[test]
fn second_holder_is_shown_with_first_holder_and_its_last_renewal() {
    let held =
        earlier_calls().with_grant("a", 6, 100, 101).with_renewal("a", 6, 200, 201).with_renewal("a", 6, 300, 301);
    let fixture = held.with_grant("a", 7, 400, 401);
    assert_eq!(fixture.witness(C4), [100, 300, 400]);
    assert_eq!(fixture.witness(Linearizable), [100, 300, 400]);
}

#[test]
fn stale_read_is_shown_with_the_grant_that_had_ended() {
    let fixture = earlier_calls().with_read("a", 100, 101, 9, &[(5, Mode::Exclusive)]);
    assert_eq!(fixture.witness(C12), [50, 52, 100]);
    assert_eq!(fixture.witness(Linearizable), [50, 52, 100]);
    assert_eq!(
        earlier_calls().with_read("b", 100, 101, 9, &[]).with_read("c", 102, 103, 8, &[]).witness(C12),
        [100, 102]
    );
}

#[test]
fn denial_of_free_lock_is_shown_with_the_last_grant() {
    let fixture = earlier_calls().with_call("a", 100, Some(101), Call::Acquire(default_acquire(9)), Response::Held);
    assert_eq!(fixture.witness(C3), [50, 52, 100]);
    assert_eq!(fixture.witness(Linearizable), [50, 52, 100]);
}

#[test]
fn falling_token_is_shown_with_the_higher_one() {
    assert_eq!(earlier_calls().with_grant("b", 9, 100, 101).with_grant("c", 8, 102, 103).witness(C2), [100, 102]);
}
