//! The restrictions on patterns that the admin of a namespace sets (M127).

use leasehold_state_machine::{Outcome, TrackedPattern};

use crate::rows::LockKey;
use crate::{Model, limit_reached};

impl Model {
    /// Returns whether a pattern of a cluster admin matches every name that `pattern` matches.
    pub(crate) fn is_covered_by_cluster_admin(&self, pattern: &TrackedPattern) -> bool {
        let others = self.tracking.patterns.keys().filter(|key| !self.tracking.delegated.contains(key));
        others.filter(|key| key.0 == pattern.namespace).any(|(_, other)| {
            *other == pattern.pattern || other.strip_suffix('*').is_some_and(|start| pattern.pattern.starts_with(start))
        })
    }

    pub(crate) fn reject_delegated_pattern(&self, key: &LockKey) -> Option<Outcome> {
        if !self.tracking.patterns.contains_key(key) {
            if self.tracking.delegated.iter().filter(|other| other.0 == key.0).count() >= 16 {
                return Some(limit_reached("tracked_patterns_per_namespace_max", 16));
            }
            if self.tracking.patterns.len() >= 96 {
                return Some(limit_reached("delegated_patterns_max", 96));
            }
        }
        let adds_lock = !key.1.ends_with('*') && !self.lock_histories().contains_key(key);
        self.reject_delegated_lock(&key.0).filter(|_| adds_lock)
    }

    pub(crate) fn reject_delegated_lock(&self, namespace: &str) -> Option<Outcome> {
        let locks = self.lock_histories();
        let own_count = locks.keys().filter(|lock| lock.0 == namespace).count();
        let quotas = [
            ("tracked_locks_per_namespace_max", own_count, self.bounds.tracked_locks_per_namespace_max),
            ("delegated_locks_max", locks.len(), self.bounds.delegated_locks_max),
        ];
        quotas.into_iter().find(|(_, count, max)| count >= max).map(|(limit, _, max)| limit_reached(limit, max as u64))
    }
}
