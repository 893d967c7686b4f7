//! C18 in the log: clients receive the slot that the reference model assigns.

use super::facts::Facts;
use super::report::{Invariant::C18, Report};
use crate::history::Response;

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    for (token, record) in facts.acquires() {
        let (lock, &Response::Granted { slot, .. }) = (&record.lock, &record.response) else { continue };
        let replayed = facts.replay.as_ref().and_then(|replay| replay.grant(token));
        if let Some(expected) = replayed.map(|grant| grant.slot).filter(|expected| expected.or(slot).is_some()) {
            report.check(C18, slot == expected, || {
                format!("{lock}: token {token} was returned with slot {slot:?}, but has {expected:?} in the log")
            });
        }
    }
}
