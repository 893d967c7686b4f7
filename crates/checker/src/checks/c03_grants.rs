//! C3: grants are linearizable. For two grants of the same lock, the one with the higher token cannot complete before
//! the other is requested.

use std::collections::BTreeMap;

use super::facts::Facts;
use super::report::{Invariant::C3, Report};
use crate::history::Record;

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let mut locks: BTreeMap<&str, Vec<(u64, &Record)>> = BTreeMap::new();
    for (token, acquire) in facts.acquires() {
        locks.entry(&acquire.lock).or_default().push((token, acquire));
    }
    for (lock, grants) in locks {
        // Iterate in descending token order, tracking the earliest completion among the higher tokens.
        let mut earliest: Option<(u64, &Record)> = None;
        for (token, acquire) in grants.into_iter().rev() {
            let is_too_early = |later: &Record| later.completed_at.is_some_and(|done| done < acquire.invoked_at);
            report.check_no_counterexample(
                C3,
                earliest.filter(|(_, later)| is_too_early(later)),
                |(greater, later)| {
                    let message = format!(
                        "{lock}: token {greater} was granted at {}, before the lower token {token} was requested at {}",
                        later.completed_at.unwrap_or_default(),
                        acquire.invoked_at
                    );
                    (message, vec![later, acquire])
                },
            );
            if earliest.is_none_or(|(_, later)| acquire.completed_at < later.completed_at) {
                earliest = Some((token, acquire));
            }
        }
    }
}
