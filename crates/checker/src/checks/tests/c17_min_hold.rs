use super::Fixture;
use super::history_fixture::default_acquire;
use crate::checks::Invariant::{C3, C17, Linearizable};
use crate::history::{Call, Response};

fn grant_with_echo(echoed_ms: u64) -> Fixture {
    let fixture = Fixture::default().with_custom_grant("a", 1, 0, 10, |acquire| acquire.min_hold_ms = 500);
    fixture.replace_last_slot_and_min_hold(None, echoed_ms)
}

fn reserved_lock() -> Fixture {
    grant_with_echo(500).with_release("a", 1, 20, 30)
}

#[test]
fn grant_within_minimum_hold_is_detected() {
    reserved_lock().with_grant("a", 2, 40, 500).assert_holds(C17);
    reserved_lock().with_grant("a", 2, 40, 499).assert_violated(C17, &["token 2", "token 1 until 0.5"]);
}

#[test]
fn force_release_overrides_minimum_hold() {
    grant_with_echo(500).with_force_release("a", 1, 20, 30).with_grant("a", 2, 40, 50).assert_holds(C17);
}

#[test]
fn missing_echo_is_detected() {
    grant_with_echo(0).assert_violated(C17, &["500 ms, but got 0 ms"]);
}

#[test]
fn reservation_justifies_denial() {
    let denied = reserved_lock().with_call("a", 40, Some(50), Call::Acquire(default_acquire(2)), Response::Held);
    denied.assert_holds(C3);
    denied.assert_holds(Linearizable);
}
