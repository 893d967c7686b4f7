//! C17: no conflicting grant is made until a grant's minimum hold has passed, and responses echo the minimum.
//!
//! The check uses only the client history, so the minimum counts from when the acquire was first sent. The replay (C1)
//! checks its exact end in log time.

use std::collections::BTreeMap;

use super::facts::Facts;
use super::report::{Invariant::C17, Report};
use crate::clock::Moment;
use crate::history::{Call, Mode, Response, is_compatible};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    // The modes of each lock's earlier grants, by the end of their minimum hold and their token.
    let mut locks: BTreeMap<&str, BTreeMap<(Moment, u64), Mode>> = BTreeMap::new();
    for (token, record) in facts.acquires() {
        let (Call::Acquire(acquire), Response::Granted { min_hold_ms: echoed_ms, .. }, Some(granted_by)) =
            (&record.call, &record.response, record.completed_at)
        else {
            continue;
        };
        let (lock, requested_ms) = (&*record.lock, acquire.min_hold_ms);
        if requested_ms > 0 || *echoed_ms > 0 {
            report.check(C17, requested_ms == *echoed_ms, || {
                format!("{lock}: token {token} requested a minimum hold of {requested_ms} ms, but got {echoed_ms} ms")
            });
        }
        if let Some(earlier) = locks.get(lock) {
            let active_at = |moment| earlier.range((moment, u64::MAX)..);
            report.check(C17, is_compatible(active_at(granted_by).map(|(_, mode)| *mode), acquire.mode), || {
                let active: Vec<_> =
                    active_at(granted_by).map(|((end, other), _)| format!("token {other} until {end}")).collect();
                format!("{lock}: token {token} was granted by {granted_by}, within the minimum hold of {active:?}")
            });
            let reserved =
                active_at(record.sent_at()).filter(|((end, other), _)| facts.tokens[other].was_released_before(*end));
            if !is_compatible(reserved.map(|(_, mode)| *mode), acquire.mode) {
                report.record_case("waited-for-reservation");
            }
        }
        if let Some(end) = facts.tokens[&token].earliest_min_hold_end() {
            locks.entry(lock).or_default().insert((end, token), acquire.mode);
        }
    }
}
