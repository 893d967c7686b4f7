//! Changes that are kept in memory instead of being written to the checkpoint.
//!
//! The request ids of holds are random, so each needs a page of its own in sled, which is written and removed again a
//! minute later. Under load that costs several times as much as applying the hold. A backlog avoids it: changes are
//! packed in memory, and each snapshot merges them with the previous snapshot in one sequential pass.
//!
//! Meanwhile the checkpoint on disk stays complete, but is out of date. After a crash the node starts from it or from a
//! newer snapshot, and applies the log (RULES.md, M68).

use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::packed_changes::{MergedChanges, PackedChanges, Packer};
use super::snapshot::io_error;
use super::snapshot_format::check_row;
use super::{SnapshotError, removal};
use crate::Changes;

/// A backlog of this size needs a snapshot, unless the state is more than twice as large. It holds the changes of about
/// 450,000 holds.
const FULL_BYTES_MIN: usize = 64 << 20;

/// The snapshot that the changes of a backlog are relative to. It stays readable if its file is removed.
#[derive(Clone)]
pub(super) struct Base {
    pub(super) path: PathBuf,
    pub(super) file: Arc<File>,
}

impl Base {
    pub(super) fn open(path: &Path) -> Result<Self, SnapshotError> {
        let file = removal::open(path).map_err(io_error(path))?;
        Ok(Self { path: path.to_owned(), file: Arc::new(file) })
    }
}

#[derive(Default)]
pub(super) struct Backlog {
    content: Mutex<Content>,
    /// Locked by the [`Reading`]. Readers would otherwise share the file offset of the base.
    reader: Mutex<()>,
}

#[derive(Default)]
struct Content {
    /// None: the changes are relative to the rows in the checkpoint.
    base: Option<Base>,
    /// Oldest first.
    lists: Vec<PackedChanges>,
    /// How many of the oldest lists are being read.
    in_use: usize,
    /// Size of the state after the newest changes.
    stored_bytes: usize,
    /// Size of the list that the last compaction produced, or 0.
    compacted_bytes: usize,
}

impl Content {
    fn unused_bytes(&self) -> usize {
        self.lists[self.in_use..].iter().map(PackedChanges::bytes).sum()
    }

    fn full_bytes(&self) -> usize {
        FULL_BYTES_MIN.max(self.stored_bytes / 2)
    }
}

impl Backlog {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the checkpoint is up to date.
    pub(super) fn is_empty(&self) -> bool {
        let content = self.content();
        content.base.is_none() && content.lists.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        let content = self.content();
        content.unused_bytes() > content.full_bytes()
    }

    pub(super) fn push(&self, changes: Changes) {
        let mut packer = Packer::default();
        for row in changes.rows {
            check_row(&row.key, row.value.as_deref().unwrap_or_default());
            packer.push(&row.key, row.value.as_deref());
        }
        let mut content = self.content();
        content.lists.push(packer.finish());
        content.stored_bytes = usize::try_from(changes.stored_bytes).unwrap_or(usize::MAX);
        let is_overdue = content.unused_bytes() / 2 > content.full_bytes().max(content.compacted_bytes);
        drop(content);
        if is_overdue {
            self.compact();
        }
    }

    /// Drops superseded changes, unless a snapshot is being written. A lagging peer or a full disk can delay that for
    /// minutes.
    fn compact(&self) {
        let Ok(_exclusive) = self.reader.try_lock() else { return };
        // Async threads lock the content, so it must not stay locked during the merge.
        let lists = self.content().lists.clone();
        let compacted = MergedChanges::new(&lists).pack();
        let mut content = self.content();
        content.compacted_bytes = compacted.bytes();
        content.lists.splice(..lists.len(), [compacted]);
    }

    /// Drops all changes. There must be no [`Reading`].
    pub(super) fn reset(&self, base: Option<Base>) {
        *self.content() = Content { base, ..Content::default() };
    }

    /// Starts to read the changes so far. More can be pushed meanwhile.
    pub(super) fn read(&self) -> (Reading<'_>, Option<Base>, MergedChanges) {
        let exclusive = self.reader.lock().unwrap_or_else(PoisonError::into_inner);
        let mut content = self.content();
        content.in_use = content.lists.len();
        (Reading { backlog: self, _exclusive: exclusive }, content.base.clone(), MergedChanges::new(&content.lists))
    }
}

impl fmt::Debug for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backlog").finish_non_exhaustive()
    }
}

/// A pass over the backlog. If it is dropped without [`Self::rebase`], the backlog keeps all changes.
pub(super) struct Reading<'a> {
    backlog: &'a Backlog,
    _exclusive: MutexGuard<'a, ()>,
}

impl Reading<'_> {
    /// Drops the changes that were read, because `base` contains them. None stands for the checkpoint.
    pub(super) fn rebase(self, base: Option<Base>) {
        let mut content = self.backlog.content();
        let read = std::mem::take(&mut content.in_use);
        content.lists.drain(..read);
        (content.base, content.compacted_bytes) = (base, 0);
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        self.backlog.content().in_use = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RowChange;

    fn push(backlog: &Backlog, fill: u8) {
        let rows = vec![RowChange { key: vec![1], value: Some(vec![fill; FULL_BYTES_MIN / 8]) }];
        backlog.push(Changes { rows, ..Changes::default() });
    }

    fn fills(backlog: &Backlog) -> Vec<u8> {
        let fill = |list: &PackedChanges| MergedChanges::new(std::slice::from_ref(list)).peek().unwrap().1.unwrap()[0];
        backlog.content().lists.iter().map(fill).collect()
    }

    #[test]
    fn an_overdue_backlog_drops_superseded_changes() {
        let backlog = Backlog::default();
        (1..8).for_each(|fill| push(&backlog, fill));
        assert!(!backlog.is_full());
        push(&backlog, 8);
        assert!(backlog.is_full());
        (9..=16).for_each(|fill| push(&backlog, fill));
        assert_eq!(fills(&backlog), [16]);
    }

    #[test]
    fn changes_that_arrive_during_a_snapshot_are_kept() {
        let backlog = Backlog::default();
        push(&backlog, 1);
        let (reading, ..) = backlog.read();
        push(&backlog, 2);
        backlog.compact();
        reading.rebase(None);
        assert_eq!(fills(&backlog), [2]);
    }
}
