//! Changes that are buffered in memory instead of being written to the checkpoint.
//!
//! Holds have random request IDs, so each needs its own page in sled, which is written and then removed a minute later.
//! Under load, that costs several times as much as applying the hold. The backlog avoids this cost: changes are packed
//! in memory, and each snapshot merges them with the previous snapshot in one sequential pass.
//!
//! Meanwhile, the checkpoint on disk stays complete but out of date. After a crash, the node starts from it or from a
//! newer snapshot and replays the log (RULES.md, M68).

use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::packed_changes::{ChangePacker, MergedChanges, PackedChanges};
use super::snapshot::io_error;
use super::snapshot_format::assert_row_size;
use super::{SnapshotError, file_removal};
use crate::Changes;

/// Backlog size in bytes at which a snapshot is needed. If half the size of the state is more, that is the limit
/// instead. 64 MiB holds the changes of about 450,000 hold requests.
const CAPACITY_BYTES_MIN: usize = 64 << 20;

/// The snapshot that a backlog's changes are relative to. It stays readable if its file is removed.
#[derive(Clone)]
pub(super) struct BaseSnapshot {
    pub(super) path: PathBuf,
    pub(super) file: Arc<File>,
}

impl BaseSnapshot {
    pub(super) fn open(path: &Path) -> Result<Self, SnapshotError> {
        let file = file_removal::open_shared(path).map_err(io_error(path))?;
        Ok(Self { path: path.to_owned(), file: Arc::new(file) })
    }
}

#[derive(Default)]
pub(super) struct Backlog {
    state: Mutex<BacklogState>,
    /// Held by the [`BacklogReadGuard`], because concurrent readers would share the file offset of the base snapshot.
    read_lock: Mutex<()>,
}

#[derive(Default)]
struct BacklogState {
    /// The snapshot that the changes apply to, or `None` if they apply to the rows in the checkpoint.
    base: Option<BaseSnapshot>,
    /// One list of changed rows per push or compaction, oldest first.
    change_lists: Vec<PackedChanges>,
    /// Number of lists, starting with the oldest, that are being read.
    lists_being_read: usize,
    /// Size of the state with all changes applied.
    stored_bytes: usize,
    /// Size of the list that the last compaction produced, or 0.
    compacted_bytes: usize,
}

impl BacklogState {
    fn unread_bytes(&self) -> usize {
        self.change_lists[self.lists_being_read..].iter().map(PackedChanges::size_bytes).sum()
    }

    fn capacity_bytes(&self) -> usize {
        CAPACITY_BYTES_MIN.max(self.stored_bytes / 2)
    }
}

impl Backlog {
    fn state(&self) -> MutexGuard<'_, BacklogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the checkpoint is up to date.
    pub(super) fn is_empty(&self) -> bool {
        let state = self.state();
        state.base.is_none() && state.change_lists.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        let state = self.state();
        state.unread_bytes() > state.capacity_bytes()
    }

    pub(super) fn push(&self, changes: Changes) {
        let mut packer = ChangePacker::default();
        for row in changes.rows {
            assert_row_size(&row.key, row.value.as_deref().unwrap_or_default());
            packer.push(&row.key, row.value.as_deref());
        }
        let mut state = self.state();
        state.change_lists.push(packer.finish());
        state.stored_bytes = usize::try_from(changes.stored_bytes).unwrap_or(usize::MAX);
        let needs_compaction = state.unread_bytes() / 2 > state.capacity_bytes().max(state.compacted_bytes);
        drop(state);
        if needs_compaction {
            self.compact();
        }
    }

    /// Drops superseded changes, unless a snapshot is being written. Compaction is needed because a lagging peer or a
    /// full disk can delay the next snapshot for minutes.
    fn compact(&self) {
        let Ok(_exclusive) = self.read_lock.try_lock() else { return };
        // Async runtime threads lock `state`, so the lock must not be held during the merge.
        let lists = self.state().change_lists.clone();
        let compacted = MergedChanges::new(&lists).pack();
        let mut state = self.state();
        state.compacted_bytes = compacted.size_bytes();
        state.change_lists.splice(..lists.len(), [compacted]);
    }

    /// Drops all changes. Must not be called while a [`BacklogReadGuard`] exists.
    pub(super) fn reset(&self, base: Option<BaseSnapshot>) {
        *self.state() = BacklogState { base, ..BacklogState::default() };
    }

    /// Starts reading the changes pushed so far. More changes can be pushed during the read.
    pub(super) fn begin_read(&self) -> (BacklogReadGuard<'_>, Option<BaseSnapshot>, MergedChanges) {
        let exclusive = self.read_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = self.state();
        state.lists_being_read = state.change_lists.len();
        let guard = BacklogReadGuard { backlog: self, _guard: exclusive };
        (guard, state.base.clone(), MergedChanges::new(&state.change_lists))
    }
}

impl fmt::Debug for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backlog").finish_non_exhaustive()
    }
}

/// A read of the backlog in progress. If it is dropped without calling [`Self::rebase`], the backlog keeps all changes.
pub(super) struct BacklogReadGuard<'a> {
    backlog: &'a Backlog,
    _guard: MutexGuard<'a, ()>,
}

impl BacklogReadGuard<'_> {
    /// Drops the changes that were read, which `base` now contains. `None` means that the checkpoint contains them.
    pub(super) fn rebase(self, base: Option<BaseSnapshot>) {
        let mut state = self.backlog.state();
        let read = std::mem::take(&mut state.lists_being_read);
        state.change_lists.drain(..read);
        (state.base, state.compacted_bytes) = (base, 0);
    }
}

impl Drop for BacklogReadGuard<'_> {
    fn drop(&mut self) {
        self.backlog.state().lists_being_read = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RowChange;

    fn push_filled_row(backlog: &Backlog, fill: u8) {
        let rows = vec![RowChange { key: vec![1], value: Some(vec![fill; CAPACITY_BYTES_MIN / 8]) }];
        backlog.push(Changes { rows, ..Changes::default() });
    }

    fn fill_byte_per_list(backlog: &Backlog) -> Vec<u8> {
        let fill = |list: &PackedChanges| MergedChanges::new(std::slice::from_ref(list)).peek().unwrap().1.unwrap()[0];
        backlog.state().change_lists.iter().map(fill).collect()
    }

    #[test]
    fn oversized_backlog_drops_superseded_changes() {
        let backlog = Backlog::default();
        (1..8).for_each(|fill| push_filled_row(&backlog, fill));
        assert!(!backlog.is_full());
        push_filled_row(&backlog, 8);
        assert!(backlog.is_full());
        (9..=16).for_each(|fill| push_filled_row(&backlog, fill));
        assert_eq!(fill_byte_per_list(&backlog), [16]);
    }

    #[test]
    fn changes_pushed_during_read_survive_rebase() {
        let backlog = Backlog::default();
        push_filled_row(&backlog, 1);
        let (guard, ..) = backlog.begin_read();
        push_filled_row(&backlog, 2);
        backlog.compact();
        guard.rebase(None);
        assert_eq!(fill_byte_per_list(&backlog), [2]);
    }
}
