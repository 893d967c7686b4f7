use std::sync::Arc;

use leasehold_state_machine::{LeaseId, Mode, Outcome};

use super::super::fixture::{Fixture, acquire_op_with, granted_outcome_with};
use crate::checker::Invariant::C18;
use crate::history::observed_mode;

const PERMIT: Mode = Mode::Permits { permits: 1, limit: 2 };

/// Adds a grant that completes at `token` × 100 ms.
fn with_permit(fixture: Fixture, token: u64, slot: Option<u32>, min_hold_ms: u64) -> Fixture {
    let fixture = fixture.with_custom_grant("a", token, 0, token * 100, |acquire| {
        acquire.mode = observed_mode(PERMIT);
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

#[test]
fn slot_missing_from_response_is_detected() {
    let acquire = acquire_op_with("a", 1, 1, None, |acquire| acquire.locks[0].mode = PERMIT);
    let Outcome::Granted(mut granted) = granted_outcome_with("a", 1, PERMIT, LeaseId(1), 1_000) else { unreachable!() };
    Arc::make_mut(&mut granted.grants)[0].slot = Some(0);
    let log = Fixture::default().log_bootstrap().log_entry(10, acquire, Outcome::Granted(granted)).finish_node_log(1);
    let granted = log.with_custom_grant("a", 1, 0, 100, |acquire| acquire.mode = observed_mode(PERMIT));
    granted.clone().replace_last_slot_and_min_hold(Some(0), 0).assert_holds_with_valid_log(C18);
    granted.replace_last_slot_and_min_hold(None, 0).assert_violated(C18, &["slot None", "Some(0) in the log"]);
}
