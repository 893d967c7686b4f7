//! The rows of tracked locks (M113).

use serde::Deserialize;

use super::change_tracker::DirtyState;
use super::keys::{LockKey, RowKey};
use super::schema::Tables;
use crate::codec::GrantRecords;
use crate::codec::tail::tail;
use crate::containers::slab::SlotId;
use crate::containers::table::{Row, Table};
use crate::{LockHistory, Setting, TrackedPattern};

#[derive(Debug, Deserialize)]
pub(crate) struct TrackedLock {
    pub(crate) history: LockHistory<GrantRecords>,
    #[serde(skip)]
    pub(super) dirty_state: DirtyState,
}

tail!(TrackedLock { ..history, });

#[derive(Debug, Default)]
pub(crate) struct TrackedLocks {
    pub(crate) rows: Table<LockKey, TrackedLock>,
    /// Derived from the settings, and in their order.
    pub(crate) prefixes: Vec<TrackedPrefix>,
}

#[derive(Debug)]
pub(crate) struct TrackedPrefix {
    pub(crate) key: LockKey,
    /// The rows under the prefix.
    pub(crate) lock_count: usize,
    /// The rows in its namespace, if the prefix is delegated and therefore subject to the namespace's quota.
    pub(crate) namespace_lock_count: Option<usize>,
}

impl TrackedLocks {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.len() == 0 && self.prefixes.is_empty()
    }

    pub(crate) fn count_under(&self, prefix: &LockKey) -> usize {
        self.rows.iter_unordered().filter(|(lock, _)| lock.starts_with(prefix)).count()
    }

    pub(crate) fn count_in(&self, namespace: &str) -> usize {
        self.count_under(&LockKey::new(namespace, ""))
    }

    #[inline]
    pub(crate) fn find(&self, lock: &LockKey) -> Option<SlotId> {
        if self.rows.len() == 0 { None } else { self.rows.find(lock) }
    }
}

impl Tables {
    pub(crate) fn tracked_patterns(&self) -> impl Iterator<Item = &TrackedPattern> {
        self.header.settings.iter().filter_map(|setting| match setting {
            Setting::Tracked(pattern) => Some(pattern),
            _ => None,
        })
    }

    pub(crate) fn is_delegated(&self, pattern: &TrackedPattern) -> bool {
        self.header.delegated_patterns.get(&pattern.namespace).is_some_and(|own| own.contains(&pattern.pattern))
    }

    /// The caller must index the tracked prefixes.
    pub(crate) fn set_delegated(&mut self, pattern: &TrackedPattern, is_delegated: bool) {
        let by_namespace = &mut self.header_mut().delegated_patterns;
        let own = by_namespace.entry(pattern.namespace.clone()).or_default();
        if is_delegated {
            own.insert(pattern.pattern.clone());
        } else {
            own.remove(&pattern.pattern);
        }
        by_namespace.retain(|_, own| !own.is_empty());
    }

    /// Returns the wall-clock time of the current entry (M115).
    pub(crate) fn unix_ms(&self) -> u64 {
        self.now().0.wrapping_add(self.header.wall_clock_offset_ms)
    }

    /// Must be called after a pattern was changed or a row was removed.
    pub(crate) fn index_tracked_prefixes(&mut self) {
        let with_count = |pattern: &TrackedPattern| {
            let key = LockKey::new(&pattern.namespace, pattern.prefix()?);
            let namespace_lock_count = self.is_delegated(pattern).then(|| self.tracked.count_in(&pattern.namespace));
            Some(TrackedPrefix { lock_count: self.tracked.count_under(&key), key, namespace_lock_count })
        };
        self.tracked.prefixes = self.tracked_patterns().filter_map(with_count).collect();
    }

    pub(crate) fn empty_history(&self) -> LockHistory<GrantRecords> {
        LockHistory { since_unix_ms: self.unix_ms(), ..LockHistory::default() }
    }

    pub(crate) fn insert_tracked_lock(&mut self, lock: &LockKey) -> SlotId {
        for TrackedPrefix { key, lock_count, namespace_lock_count } in &mut self.tracked.prefixes {
            *lock_count += usize::from(lock.starts_with(key));
            if let Some(count) = namespace_lock_count {
                *count += usize::from(lock.namespace() == key.namespace());
            }
        }
        let history = self.empty_history();
        let dirty_state = self.tracker.record_insert(RowKey::TrackedLock(lock.clone()));
        self.tracked.rows.insert_new(lock.clone(), TrackedLock { history, dirty_state })
    }

    pub(crate) fn remove_tracked_lock(&mut self, lock: LockKey) {
        if let Some(row) = self.tracked.rows.remove(&lock) {
            self.tracker.record_removal(row.dirty_state, || RowKey::TrackedLock(lock), || row.history.encode());
        }
    }

    /// Marks the row as changed, and returns its history.
    pub(crate) fn history_mut(&mut self, slot: SlotId) -> &mut LockHistory<GrantRecords> {
        let Row { key: lock, value: row } = self.tracked.rows.row_mut(slot);
        row.dirty_state =
            self.tracker.record_update(row.dirty_state, || RowKey::TrackedLock(lock.clone()), || row.history.encode());
        &mut row.history
    }
}
