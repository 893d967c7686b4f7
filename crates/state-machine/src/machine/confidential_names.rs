//! Keeps the names of locks that were tracked without metrics out of `/metrics` when patterns change (RULES.md, M116).

use super::state::StateMachine;
use super::tracking::applicable_pattern;
use crate::tables::keys::LockKey;
use crate::{ChangeSetting, Setting};

impl StateMachine {
    /// Returns the confidential locks that a change would move to a prefix with metrics. Removing a name counts as a
    /// move, because the prefix tracks the lock again from its next grant. `is_delegated` describes the sender.
    #[must_use]
    pub(super) fn names_exposed_by(&self, change: &ChangeSetting, is_delegated: bool) -> Vec<String> {
        let (changed, added) = match change {
            ChangeSetting::Set(Setting::Tracked(pattern)) => (pattern, Some((pattern, is_delegated))),
            ChangeSetting::Remove(Setting::Tracked(pattern)) => (pattern, None),
            _ => return Vec::new(),
        };
        let rows = self.tables.tracked().rows.iter().filter(|(lock, _)| changed.matches(lock.namespace(), lock.name()));
        let exposed = rows.filter(|(lock, row)| {
            let was_hidden = self.pattern_of(lock).is_some_and(|pattern| pattern.without_metrics);
            let loses_mark = row.history.is_confidential && changed.prefix().is_none();
            let unchanged = self.patterns_with_delegation().filter(|(other, _)| other.pattern != changed.pattern);
            (was_hidden || loses_mark)
                && applicable_pattern(unchanged.chain(added), lock)
                    .is_some_and(|next| next.prefix().is_some() && !next.without_metrics)
        });
        exposed.map(|(lock, _)| lock.name().to_owned()).collect()
    }

    /// Marks the `exposed` locks as confidential, after the change was made. A removal also deletes their history.
    pub(super) fn keep_confidential(&mut self, change: &ChangeSetting, exposed: &[String]) {
        let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = change;
        let Setting::Tracked(pattern) = setting else { return };
        for lock in exposed.iter().map(|name| LockKey::new(&pattern.namespace, name)) {
            let row = self.tables.tracked().find(&lock).unwrap_or_else(|| self.tables.insert_tracked_lock(&lock));
            if matches!(change, ChangeSetting::Remove(_)) {
                *self.tables.history_mut(row) = self.tables.empty_history();
            }
            self.tables.history_mut(row).is_confidential = true;
        }
    }

    /// Removes the mark of a lock that now has a pattern of its own. The caller must index the tracked prefixes.
    pub(super) fn unmark_confidential(&mut self, lock: &LockKey) {
        let Some(row) = self.tables.tracked().find(lock) else { return };
        let history = &self.tables.tracked().rows.value_at(row).history;
        if history.is_tombstone() {
            self.tables.remove_tracked_lock(lock.clone());
        } else if history.is_confidential {
            self.tables.history_mut(row).is_confidential = false;
        }
    }
}
