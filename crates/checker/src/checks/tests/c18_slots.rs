use super::Fixture;
use crate::checks::Invariant::C18;
use crate::history::Mode;

const PERMIT: Mode = Mode::Permits { permits: 1, limit: 2 };

/// Adds a grant that completes at `token` × 100 ms.
fn with_permit(fixture: Fixture, token: u64, slot: Option<u32>, min_hold_ms: u64) -> Fixture {
    let fixture = fixture.with_custom_grant("a", token, 0, token * 100, |acquire| {
        acquire.mode = PERMIT;
        acquire.min_hold_ms = min_hold_ms;
    });
    fixture.replace_last_slot_and_min_hold(slot, min_hold_ms)
}

#[test]
fn two_holders_of_one_slot_are_detected() {
    let used_until = |at| with_permit(Fixture::default(), 1, Some(0), 0).with_assume_held("a", 1, at);
    with_permit(used_until(199), 2, Some(0), 0).assert_holds(C18);
    with_permit(used_until(201), 2, Some(1), 0).assert_holds(C18);
    with_permit(used_until(201), 2, Some(0), 0).assert_violated(C18, &["token 2 got slot 0", "token 1"]);
}

#[test]
fn reuse_of_reserved_slot_is_detected() {
    let reserved = with_permit(Fixture::default(), 1, Some(0), 500).with_release("a", 1, 110, 120);
    with_permit(reserved, 2, Some(0), 0).assert_violated(C18, &["until 0.5"]);
}

#[test]
fn slot_beyond_limit_is_detected() {
    with_permit(Fixture::default(), 1, Some(2), 0).assert_violated(C18, &["slot 2", "invalid"]);
}
