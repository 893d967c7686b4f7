//! The rows of tracked locks (M113).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::change_tracker::DirtyState;
use super::keys::{LockKey, RowKey};
use super::schema::Tables;
use crate::codec::tail::{self, tail};
use crate::{LockHistory, Setting, TrackedPattern};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TrackedLock {
    pub(crate) history: LockHistory,
    #[serde(skip)]
    pub(super) dirty_state: DirtyState,
}

tail!(TrackedLock {});

#[derive(Debug, Default)]
pub(crate) struct TrackedLocks {
    pub(crate) rows: BTreeMap<LockKey, TrackedLock>,
    /// Each tracked prefix, with the number of rows under it. Derived from the settings.
    pub(crate) prefixes: Vec<(LockKey, usize)>,
}

impl TrackedLocks {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.prefixes.is_empty()
    }
}

impl Tables {
    pub(crate) fn tracked_patterns(&self) -> impl Iterator<Item = &TrackedPattern> {
        self.header.settings.iter().filter_map(|setting| match setting {
            Setting::Tracked(pattern) => Some(pattern),
            _ => None,
        })
    }

    /// Returns the wall-clock time of the current entry (M115).
    pub(crate) fn unix_ms(&self) -> u64 {
        self.now().0.wrapping_add(self.header.wall_clock_offset_ms)
    }

    /// Must be called after a pattern was changed or a row was removed.
    pub(crate) fn index_tracked_prefixes(&mut self) {
        let with_count = |pattern: &TrackedPattern| {
            let prefix = LockKey::new(&pattern.namespace, pattern.prefix()?);
            let count =
                self.tracked.rows.range(prefix.clone()..).take_while(|(lock, _)| lock.starts_with(&prefix)).count();
            Some((prefix, count))
        };
        self.tracked.prefixes = self.tracked_patterns().filter_map(with_count).collect();
    }

    pub(crate) fn insert_tracked_lock(&mut self, lock: &LockKey) {
        for (prefix, count) in &mut self.tracked.prefixes {
            *count += usize::from(lock.starts_with(prefix));
        }
        let history = LockHistory { since_unix_ms: self.unix_ms(), ..LockHistory::default() };
        let dirty_state = self.tracker.record_insert(RowKey::TrackedLock(lock.clone()));
        let replaced = self.tracked.rows.insert(lock.clone(), TrackedLock { history, dirty_state });
        assert!(replaced.is_none(), "{lock:?} was not tracked before");
    }

    pub(crate) fn remove_tracked_lock(&mut self, lock: LockKey) {
        if let Some(row) = self.tracked.rows.remove(&lock) {
            self.tracker.record_removal(row.dirty_state, || RowKey::TrackedLock(lock), || tail::encode(&row));
        }
    }

    /// Marks the row as changed, and returns its history.
    pub(crate) fn history_mut(&mut self, lock: &LockKey) -> Option<&mut LockHistory> {
        let row = self.tracked.rows.get_mut(lock)?;
        row.dirty_state =
            self.tracker.record_update(row.dirty_state, || RowKey::TrackedLock(lock.clone()), || tail::encode(row));
        Some(&mut row.history)
    }
}
