//! Carries the names of tracked locks and the delegation of patterns through a backup (RULES.md, M128).

use std::collections::BTreeMap;

use super::state::StateMachine;
use super::tracking::PATTERN_BYTES_MAX;
use crate::tables::keys::LockKey;
use crate::{PatternState, TrackedPattern, validate};

impl StateMachine {
    /// Returns the states that differ from that of a pattern which a cluster admin has just set, in settings order.
    #[must_use]
    pub fn pattern_states(&self) -> Vec<PatternState> {
        let mut locks: BTreeMap<&TrackedPattern, BTreeMap<String, bool>> = BTreeMap::new();
        for (lock, row) in self.tables.tracked().rows.iter() {
            let is_confidential = row.history.is_confidential;
            if let Some(pattern) = self.pattern_of(lock).filter(|found| found.prefix().is_some() || is_confidential) {
                locks.entry(pattern).or_default().insert(lock.name().to_owned(), is_confidential);
            }
        }
        let states = self.patterns_with_delegation().map(|(pattern, is_delegated)| PatternState {
            namespace: pattern.namespace.clone(),
            pattern: pattern.pattern.clone(),
            is_delegated,
            locks: locks.remove(pattern).unwrap_or_default(),
        });
        states.filter(|state| state.is_delegated || !state.locks.is_empty()).collect()
    }

    /// Must be called after the settings were restored. Skips invalid items, which must not prevent the restore.
    pub(super) fn restore_pattern_states(&mut self, states: &[PatternState]) {
        for PatternState { namespace, pattern, is_delegated, locks } in states {
            let is_same = |other: &&TrackedPattern| other.namespace == *namespace && other.pattern == *pattern;
            let Some(pattern) = self.tables.tracked_patterns().find(is_same).cloned() else { continue };
            self.tables.set_delegated(&pattern, *is_delegated);
            for (name, is_confidential) in locks {
                if !pattern.matches(namespace, name) || validate::check_text("name", name, PATTERN_BYTES_MAX).is_err() {
                    continue;
                }
                let lock = LockKey::new(namespace, name);
                let row = match self.tables.tracked().find(&lock) {
                    Some(row) => row,
                    None if self.tables.tracked().rows.len() < self.bounds.tracked_locks_max => {
                        self.tables.insert_tracked_lock(&lock)
                    }
                    None => continue,
                };
                self.tables.history_mut(row).is_confidential |= is_confidential;
            }
        }
        self.tables.index_tracked_prefixes();
    }
}
