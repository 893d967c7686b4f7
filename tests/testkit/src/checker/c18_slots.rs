//! C18: a slot has one holder. It is not granted again while a client assumes that it holds the slot, or during that
//! grant's minimum hold. Clients receive the slot that the reference model assigns.

use std::collections::BTreeMap;

use leasehold_state_machine::Mode;

use super::facts::{Facts, TokenHistory};
use super::report::{Invariant::C18, Report};
use crate::clock::Moment;
use crate::history::{Call, Response};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    // For each lock and slot, the latest time at which an earlier grant occupied it, and that grant's token.
    let mut slots: BTreeMap<(&str, u32), (Moment, u64)> = BTreeMap::new();
    for (token, record) in facts.acquires() {
        let (Call::Acquire(acquire), &Response::Granted { slot, .. }, Some(granted_by)) =
            (&record.call, &record.response, record.completed_at)
        else {
            continue;
        };
        let lock = &*record.lock;
        let replayed = facts.replay.as_ref().and_then(|replay| replay.grant(token));
        if let Some(expected) = replayed.map(|grant| grant.slot).filter(|expected| expected.or(slot).is_some()) {
            report.check(C18, slot == expected, || {
                format!("{lock}: token {token} was returned with slot {slot:?}, but has {expected:?} in the log")
            });
        }
        let Some(slot) = slot else { continue };
        report.check(C18, matches!(acquire.mode, Mode::Permits { permits: 1, limit } if slot < limit), || {
            format!("{lock}: slot {slot} of token {token} is invalid for {:?}", acquire.mode)
        });
        for (_, (_, other)) in slots.range((lock, 0)..(lock, slot)).filter(|(_, (until, _))| granted_by < *until) {
            let is_reserved = facts.tokens[other].was_released_before(record.sent_at());
            report.record_case(if is_reserved { "reserved-slot-skipped" } else { "held-slot-skipped" });
        }
        let previous = slots.get(&(lock, slot)).copied();
        if let Some((until, other)) = previous {
            report.record_case("slot-reused");
            report.check(C18, granted_by >= until, || {
                format!("{lock}: token {token} got slot {slot} by {granted_by}, but token {other} had it until {until}")
            });
        }
        if let Some(latest) = previous.max(occupied_until(&facts.tokens[&token]).map(|until| (until, token))) {
            slots.insert((lock, slot), latest);
        }
    }
}

/// Returns the latest time at which the grant is known to have occupied its slot.
fn occupied_until(history: &TokenHistory<'_>) -> Option<Moment> {
    let last_use = history.assume_held_records.iter().map(|record| record.invoked_at).max();
    last_use.filter(|_| !history.may_be_forced_or_cancelled()).max(history.earliest_min_hold_end())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_state_machine::{LeaseId, Outcome};

    use super::super::fixture::{Fixture, acquire_op_with, granted_outcome_with};
    use super::*;

    const PERMIT: Mode = Mode::Permits { permits: 1, limit: 2 };

    /// Adds a grant that completes at `token` × 100 ms.
    fn with_permit(fixture: Fixture, token: u64, slot: Option<u32>, min_hold_ms: u64) -> Fixture {
        let fixture = fixture.with_custom_grant("a", token, 0, token * 100, |acquire| {
            (acquire.mode, acquire.min_hold_ms) = (PERMIT, min_hold_ms);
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
        let Outcome::Granted(mut granted) = granted_outcome_with("a", 1, PERMIT, LeaseId(1), 1_000) else {
            unreachable!()
        };
        Arc::make_mut(&mut granted.grants)[0].slot = Some(0);
        let log =
            Fixture::default().log_bootstrap().log_entry(10, acquire, Outcome::Granted(granted)).finish_node_log(1);
        with_permit(log.clone(), 1, Some(0), 0).assert_holds_with_valid_log(C18);
        with_permit(log, 1, None, 0).assert_violated(C18, &["slot None", "Some(0) in the log"]);
    }
}
