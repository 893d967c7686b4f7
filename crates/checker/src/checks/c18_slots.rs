//! C18: a slot has one holder. It is not granted again while a client assumes that it holds the slot, or during that
//! grant's minimum hold.

use std::collections::BTreeMap;

use super::facts::{Facts, TokenHistory};
use super::report::{Invariant::C18, Report};
use crate::clock::Moment;
use crate::history::{Call, Mode, Response};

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
        let Some(slot) = slot else { continue };
        report.check(C18, matches!(acquire.mode, Mode::Permits { permits: 1, limit } if slot < limit), || {
            let message = format!("{lock}: slot {slot} of token {token} is invalid for {:?}", acquire.mode);
            (message, vec![record])
        });
        for (_, (_, other)) in slots.range((lock, 0)..(lock, slot)).filter(|(_, (until, _))| granted_by < *until) {
            let is_reserved = facts.tokens[other].was_released_before(record.sent_at());
            report.record_case(if is_reserved { "reserved-slot-skipped" } else { "held-slot-skipped" });
        }
        let previous = slots.get(&(lock, slot)).copied();
        if let Some((until, other)) = previous {
            report.record_case("slot-reused");
            report.check(C18, granted_by >= until, || {
                let message = format!(
                    "{lock}: token {token} got slot {slot} at {granted_by}, but token {other} held it until {until}"
                );
                (message, [facts.outline_of_grant(other), vec![record]].concat())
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
