//! Restricts the patterns that the admin of a namespace sets (RULES.md, M127).

use std::collections::BTreeSet;

use super::state::StateMachine;
use crate::validate::{invalid_field, limit_reached};
use crate::{
    ChangeSetting, DELEGATED_PATTERNS_MAX, Rejection, Setting, TRACKED_PATTERNS_PER_NAMESPACE_MAX, TrackedPattern,
};

impl StateMachine {
    /// Rejects setting or removing a pattern that a cluster admin's pattern covers. Setting it would have no effect, and
    /// removing a name would delete its history.
    pub(super) fn check_delegated_change(&self, change: &ChangeSetting) -> Result<(), Rejection> {
        let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = change;
        let Setting::Tracked(TrackedPattern { namespace, pattern, .. }) = setting else { return Ok(()) };
        // A prefix also matches the text of itself and of every narrower prefix.
        let mut patterns = self.patterns_with_delegation();
        let Some((covering, _)) =
            patterns.find(|(other, is_delegated)| !is_delegated && other.matches(namespace, pattern))
        else {
            return Ok(());
        };
        let problem = format!(
            "{pattern:?} is covered by {:?}, which a cluster admin tracks: ask a cluster admin to make this change",
            covering.pattern
        );
        Err(invalid_field("pattern", problem))
    }

    pub(super) fn check_tracking_quota(&self, pattern: &TrackedPattern, is_new: bool) -> Result<(), Rejection> {
        let own_count = self.tables.header().delegated_patterns.get(&pattern.namespace).map_or(0, BTreeSet::len);
        let exhausted = if is_new && own_count >= TRACKED_PATTERNS_PER_NAMESPACE_MAX {
            Some(("tracked_patterns_per_namespace_max", TRACKED_PATTERNS_PER_NAMESPACE_MAX))
        } else if is_new && self.tables.tracked_patterns().count() >= DELEGATED_PATTERNS_MAX {
            Some(("delegated_patterns_max", DELEGATED_PATTERNS_MAX))
        } else if pattern.prefix().is_none() && self.lock_history(&pattern.namespace, &pattern.pattern).is_none() {
            self.exhausted_lock_quota(self.tables.tracked().count_in(&pattern.namespace))
        } else {
            None
        };
        exhausted.map_or(Ok(()), |(limit, max)| Err(limit_reached(limit, max as u64)))
    }

    /// Returns the name and value of the limit that keeps delegated patterns from tracking a further lock, if any.
    pub(super) fn exhausted_lock_quota(&self, namespace_lock_count: usize) -> Option<(&'static str, usize)> {
        if namespace_lock_count >= self.bounds.tracked_locks_per_namespace_max {
            return Some(("tracked_locks_per_namespace_max", self.bounds.tracked_locks_per_namespace_max));
        }
        let max = self.bounds.delegated_locks_max;
        (self.tables.tracked().rows.len() >= max).then_some(("delegated_locks_max", max))
    }
}
