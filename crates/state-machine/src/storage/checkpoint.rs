//! The latest checkpoint of the state, stored in sled.
//!
//! The checkpoint is never the only copy: a node can rebuild it from its snapshot and log. However, a failed write
//! loses its changed rows, and the next checkpoint would not include them. A snapshot built from that checkpoint would
//! be wrong, and the log would then be purged. A node that cannot write its checkpoint must therefore stop.
//!
//! A write of more than [`ATOMIC_WRITE_ROWS_MAX`] rows is split into small batches. For each row or page, sled needs 10
//! to 14 µs, and about 5 KB of memory until the batch completes. Memory use is 2.0 GB with batches of 300,000 rows and
//! 0.4 GB with batches of 3,000. A crash between two batches leaves no checkpoint, so the node loads its snapshot, if
//! any, and replays its log. Log entries are purged only once a snapshot covers them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_failpoints::failpoint;

use super::backlog::{Backlog, BaseSnapshot};
use super::bounded_batch::BoundedBatch;
use super::merged_rows::MergedRows;
use super::pages::{Page, PageIter};
use super::pin_lock::PinLock;
use super::sled_store::{SledStore, io_error};
use super::snapshot_format::{StoredSnapshotHeader, assert_row_size};
use super::{CheckpointError, RowScan, RowStore, SnapshotError, SnapshotFile};
use crate::{
    Changes, EntryId, HEADER_KEY, RestoreError, Revision, StateHeader, StateMachine, codec, decode_header,
    page_position,
};

/// Maximum number of rows that are written atomically.
pub(super) const ATOMIC_WRITE_ROWS_MAX: usize = 50_000;
/// Format version of the data in sled.
const VERSION: u8 = 3;
// All data is in one tree. Keys of rows and pages start with `ROW_PREFIX`, and this module's metadata keys sort before
// them.
const ROW_PREFIX: u8 = b'r';
const VERSION_KEY: &[u8] = b"m/version";
/// Present while the checkpoint is being replaced, or while a write is split into batches. The stored rows are then a
/// mix of the old and the new state.
const REPLACE_MARKER_KEY: &[u8] = b"m/replacing";
/// Key that stores the revision of the newest event, together with the last applied entry at the time of writing. Older
/// builds update the rows without updating this key, so the revision is valid only if that entry matches the rows.
const NEWEST_EVENT_KEY: &[u8] = b"m/newest-event";

/// An encoded key and value.
type RawRow = (Vec<u8>, Vec<u8>);

/// A handle to the checkpoint's sled directory. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    inner: Arc<CheckpointInner>,
}

#[derive(Debug)]
struct CheckpointInner {
    dir: PathBuf,
    store: Box<dyn RowStore>,
    pin_lock: PinLock,
    backlog: Backlog,
    /// Whether [`REPLACE_MARKER_KEY`] exists.
    is_replacing: AtomicBool,
}

impl Checkpoint {
    /// Opens or creates the checkpoint in `dir`. If the error is [discardable](CheckpointError::is_discardable), the
    /// caller should call [`Self::discard`]. Never panics.
    pub fn open(dir: &Path) -> Result<Self, CheckpointError> {
        Self::with_store(Box::new(SledStore::open(dir)?), dir)
    }

    /// Like `open`, but uses the given row store. `dir` appears only in errors and logs.
    pub fn with_store(store: Box<dyn RowStore>, dir: &Path) -> Result<Self, CheckpointError> {
        let _marker = store.create_open_marker()?;
        if store.is_empty()? {
            store.insert(VERSION_KEY, &[VERSION])?;
        }
        let version = store.get(VERSION_KEY)?;
        match version.as_deref() {
            Some([VERSION]) => {}
            Some([found]) => {
                return Err(CheckpointError::UnsupportedVersion {
                    path: dir.to_owned(),
                    found: *found,
                    supported: VERSION,
                });
            }
            _ => {
                let source = RestoreError::Inconsistent("the format version is missing".to_owned());
                return Err(CheckpointError::InvalidState { path: dir.to_owned(), source });
            }
        }
        let replacing = store.get(REPLACE_MARKER_KEY)?.is_some();
        Ok(Self {
            inner: Arc::new(CheckpointInner {
                dir: dir.to_owned(),
                store,
                pin_lock: PinLock::default(),
                backlog: Backlog::default(),
                is_replacing: AtomicBool::new(replacing),
            }),
        })
    }

    /// Removes an unusable checkpoint directory and its open marker. All handles to it should have been dropped.
    pub fn discard(dir: &Path) -> std::io::Result<()> {
        SledStore::discard(dir)
    }

    /// Allows the directory to be opened again after a process [exited](CheckpointError::OpenInterrupted) while opening
    /// it.
    pub fn remove_open_marker(dir: &Path) -> std::io::Result<()> {
        SledStore::remove_open_marker(dir)
    }

    /// Loads the state and verifies its hash.
    ///
    /// Returns `None` if there is no checkpoint or its replacement was interrupted. In that case, a non-empty state
    /// must be stored with [`Self::install`] or [`Self::replace`] before any [`Self::write`].
    pub fn load(&self) -> Result<Option<StateMachine>, CheckpointError> {
        let _marker = self.inner.store.create_open_marker()?;
        if self.is_replacing() {
            tracing::warn!(path = %self.inner.dir.display(), "ignoring a partially replaced checkpoint");
            return Ok(None);
        }
        if self.is_empty()? {
            return Ok(None);
        }
        let mut state = self.load_state()?;
        // A value that cannot be decoded was written by another build. Ignoring it only narrows the range of revisions
        // from which watches can resume.
        let hint = self.inner.store.get(NEWEST_EVENT_KEY)?;
        let hint = hint.and_then(|hint| codec::decode::<(EntryId, Revision)>(&hint).ok());
        if let Some((_, newest)) = hint.filter(|(applied, _)| Some(*applied) == state.last_applied()) {
            state.set_event_revision_bound(newest);
        }
        Ok(Some(state))
    }

    /// Reads only the header row, because this build may not support the format of the others. Returns `None` in the
    /// same cases as [`Self::load`].
    pub fn header(&self) -> Result<Option<StateHeader>, CheckpointError> {
        let _marker = self.inner.store.create_open_marker()?;
        self.read_header()
    }

    fn read_header(&self) -> Result<Option<StateHeader>, CheckpointError> {
        if self.is_replacing() {
            return Ok(None);
        }
        let Some(row) = self.inner.store.get(&row_key(HEADER_KEY))? else { return Ok(None) };
        let undecodable = |source| self.restore_error(RestoreError::InvalidRow { key: HEADER_KEY.to_vec(), source });
        decode_header(&row).map(Some).map_err(undecodable)
    }

    /// Writes changed rows, which must be in key order. Blocks while a snapshot has the checkpoint pinned. If there is
    /// a backlog, appends the rows to it instead.
    ///
    /// Up to 50,000 rows are written atomically. Larger writes are split into small batches, and a crash between them
    /// invalidates the checkpoint.
    ///
    /// If the process is killed, the most recent writes can be lost, each as a whole. That includes this write, even
    /// after the call has returned, because small writes are coalesced and sled buffers the last one. Data written
    /// before the last [`Self::flush`], [`Self::replace`] or [`Self::install`] is durable. A power failure can lose
    /// everything written since then.
    ///
    /// # Panics
    /// Panics if a key or value is too large for a snapshot.
    pub fn write(&self, changes: Changes) -> Result<(), CheckpointError> {
        if self.has_backlog() {
            self.defer_write(changes);
            return Ok(());
        }
        let _guard = self.inner.pin_lock.write();
        if self.is_replacing() {
            return Err(CheckpointError::ReplaceIncomplete { path: self.inner.dir.clone() });
        }
        let store = &*self.inner.store;
        let is_split = changes.rows.len() > ATOMIC_WRITE_ROWS_MAX;
        let mut batch = if is_split {
            self.begin_replace()?;
            BoundedBatch::new(store)
        } else {
            BoundedBatch::unbounded(store)
        };
        let mut current_page: Option<(Vec<u8>, Page)> = None;
        for row in changes.rows {
            assert_row_size(&row.key, row.value.as_deref().unwrap_or_default());
            let position = page_position(&row.key);
            // Rows arrive in key order, so the rows of a page are consecutive.
            let page_key = position.as_ref().map(|(key, _)| key);
            if let Some((key, page)) = current_page.take_if(|(key, _)| page_key != Some(key)) {
                batch.insert_or_remove(row_key(&key), page.encode())?;
            }
            match position {
                None => batch.insert_or_remove(row_key(&row.key), row.value)?,
                Some((key, position)) => {
                    let (_, page) = match &mut current_page {
                        Some(current_page) => current_page,
                        None => current_page.insert((key.clone(), self.read_page(&key)?)),
                    };
                    page.set(position, row.value);
                }
            }
        }
        if let Some((key, page)) = current_page {
            batch.insert_or_remove(row_key(&key), page.encode())?;
        }
        if let Some(applied) = changes.last_applied {
            batch.insert(NEWEST_EVENT_KEY.into(), codec::encode(&(applied, changes.event_revision_bound)))?;
        }
        if is_split { self.finish_replace(batch) } else { batch.apply() }?;
        self.inner.store.compact(changes.stored_bytes)
    }

    /// Appends changed rows to the in-memory backlog. Snapshots include them, but the checkpoint on disk is not updated
    /// until [`Self::flush_backlog`]. Does not wait for pins, and must not run concurrently with another update.
    ///
    /// # Panics
    /// Panics if the rows are not in key order or are too large for a snapshot.
    pub fn defer_write(&self, changes: Changes) {
        self.inner.backlog.push(changes);
    }

    /// Like [`Self::install`], but leaves the checkpoint on disk unchanged and makes the snapshot the base of an empty
    /// backlog. The snapshot must be durable.
    pub fn defer_install(&self, snapshot: &SnapshotFile) -> Result<(), SnapshotError> {
        let base = BaseSnapshot::open(&snapshot.path)?;
        let _guard = self.inner.pin_lock.write();
        self.inner.backlog.reset(Some(base));
        Ok(())
    }

    /// Returns whether the checkpoint on disk is out of date because changes or a snapshot were deferred.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        !self.inner.backlog.is_empty()
    }

    /// Returns whether the backlog is large enough that the caller should write a snapshot to free its memory.
    #[must_use]
    pub fn is_backlog_full(&self) -> bool {
        self.inner.backlog.is_full()
    }

    /// Writes the backlog to the checkpoint. This reads the whole state, and a crash has the same effect as in
    /// [`Self::replace`]. On error, the backlog is unchanged.
    pub fn flush_backlog(&self) -> Result<(), SnapshotError> {
        let _guard = self.inner.pin_lock.write();
        if self.has_backlog() {
            let (guard, base, changes) = self.inner.backlog.begin_read();
            self.replace_locked(MergedRows::new(self, base, changes)?.into_rows())?;
            guard.rebase(None);
        }
        Ok(())
    }

    pub(super) fn backlog(&self) -> &Backlog {
        &self.inner.backlog
    }

    /// Returns an empty page if none is stored under `key`.
    fn read_page(&self, key: &[u8]) -> Result<Page, CheckpointError> {
        let Some(bytes) = self.inner.store.get(&row_key(key))? else { return Ok(Page::default()) };
        Page::decode(&bytes).ok_or_else(|| self.invalid_page_error(key))
    }

    fn invalid_page_error(&self, key: &[u8]) -> CheckpointError {
        self.restore_error(RestoreError::Inconsistent(format!("the value at {key:02x?} is not a page of rows")))
    }

    /// Sets the replacement marker. Until [`Self::finish_replace`], a crash leaves no checkpoint.
    fn begin_replace(&self) -> Result<(), CheckpointError> {
        let store = &*self.inner.store;
        failpoint!("checkpoint::replace::before").map_err(|e| io_error(&self.inner.dir, e))?;
        self.inner.is_replacing.store(true, Ordering::Release);
        store.insert(REPLACE_MARKER_KEY, &[1])?;
        store.flush()?;
        failpoint!("checkpoint::replacing::after").map_err(|e| io_error(&self.inner.dir, e))
    }

    fn finish_replace(&self, mut batch: BoundedBatch<'_>) -> Result<(), CheckpointError> {
        failpoint!("checkpoint::replaced::before").map_err(|e| io_error(&self.inner.dir, e))?;
        batch.remove(REPLACE_MARKER_KEY.into())?;
        batch.apply()?;
        self.inner.store.flush()?;
        self.inner.is_replacing.store(false, Ordering::Release);
        failpoint!("checkpoint::replace::after").map_err(|e| io_error(&self.inner.dir, e))
    }

    /// Replaces the checkpoint with `rows`, which must be in key order. A crash leaves the old checkpoint, the new one,
    /// or none. If there is a snapshot file, prefer [`Self::install`], which needs no copy of the rows.
    ///
    /// # Panics
    /// Panics if the rows are not in key order or are too large for a snapshot.
    pub fn replace(&self, rows: impl IntoIterator<Item = RawRow>) -> Result<(), CheckpointError> {
        self.try_replace(rows.into_iter().map(Ok::<_, CheckpointError>))
    }

    /// Makes all previous writes durable.
    pub fn flush(&self) -> Result<(), CheckpointError> {
        self.inner.store.flush()
    }

    /// Blocks writes to the checkpoint until the returned guard is dropped. Waits for a write in progress to finish.
    #[must_use]
    pub fn pin(&self) -> CheckpointPin {
        self.inner.pin_lock.pin();
        CheckpointPin { checkpoint: self.clone() }
    }

    #[must_use]
    pub fn is_pinned(&self) -> bool {
        self.inner.pin_lock.is_pinned()
    }

    /// Returns whether the checkpoint is pinned and either more than [`super::PIN_CHANGED_ROWS_MAX`] rows have changed
    /// since the last checkpoint, or a write has waited longer than [`super::PIN_WAIT_MS_MAX`]. The applier then
    /// throttles itself by calling [`Self::wait_until_unpinned`] between entries.
    #[must_use]
    pub fn is_pin_limit_exceeded(&self, changed_rows: usize) -> bool {
        self.inner.pin_lock.is_pin_limit_exceeded(changed_rows)
    }

    /// Waits until the checkpoint is no longer pinned. Returns false on timeout.
    #[must_use]
    pub fn wait_until_unpinned(&self, timeout: Duration) -> bool {
        self.inner.pin_lock.wait_until_unpinned(timeout)
    }

    /// Returns whether a replacement or a split write was started but not finished. Only a full replacement recovers
    /// from that.
    #[must_use]
    pub fn is_replacing(&self) -> bool {
        self.inner.is_replacing.load(Ordering::Acquire)
    }

    fn is_empty(&self) -> Result<bool, CheckpointError> {
        Ok(self.inner.store.scan(&[ROW_PREFIX])?.next().transpose()?.is_none())
    }

    fn load_state(&self) -> Result<StateMachine, CheckpointError> {
        let mut failed = None;
        let rows = self.load_rows()?.map_while(|row| row.map_err(|error| failed = Some(error)).ok());
        let state = StateMachine::from_rows(rows);
        match failed {
            Some(error) => Err(error),
            None => state.map_err(|source| self.restore_error(source)),
        }
    }

    pub(super) fn restore_error(&self, source: RestoreError) -> CheckpointError {
        CheckpointError::InvalidState { path: self.inner.dir.clone(), source }
    }

    pub(super) fn load_rows(&self) -> Result<CheckpointRows<'_>, CheckpointError> {
        let scan = self.inner.store.scan(&[ROW_PREFIX])?;
        Ok(CheckpointRows { checkpoint: self, scan, page_rows: Vec::new().into_iter() })
    }

    /// Replaces all rows with `rows` and drops the backlog.
    pub(super) fn try_replace<E: From<CheckpointError>>(
        &self,
        rows: impl Iterator<Item = Result<RawRow, E>>,
    ) -> Result<(), E> {
        let _guard = self.inner.pin_lock.write();
        self.replace_locked(rows)?;
        self.inner.backlog.reset(None);
        Ok(())
    }

    /// Replaces all rows. The caller must hold the write guard of `pin_lock`. Unchanged rows are skipped, because a
    /// lagging follower already has most rows of the snapshot it receives.
    fn replace_locked<E: From<CheckpointError>>(&self, rows: impl Iterator<Item = Result<RawRow, E>>) -> Result<(), E> {
        let store = &*self.inner.store;
        self.begin_replace()?;

        let mut previous = None;
        let rows = rows.inspect(|row| {
            let Ok((key, value)) = row else { return };
            assert_row_size(key, value);
            assert!(previous.as_ref().is_none_or(|previous| previous < key), "rows must be sorted");
            previous = Some(key.clone());
        });
        let mut old = store.scan(&[ROW_PREFIX])?;
        let mut next_old = old.next().transpose()?;
        let mut batch = BoundedBatch::new(store);
        for stored in PageIter::new(rows) {
            let (key, value) = stored?;
            let key = row_key(&key);
            while let Some((old_key, _)) = next_old.take_if(|(old_key, _)| *old_key < key) {
                batch.remove(old_key)?;
                next_old = old.next().transpose()?;
            }
            let existing = next_old.take_if(|(old_key, _)| *old_key == key);
            if existing.as_ref().is_none_or(|(_, old_value)| *old_value != value) {
                batch.insert(key, value)?;
            }
            if existing.is_some() {
                next_old = old.next().transpose()?;
            }
        }
        while let Some((old_key, _)) = next_old {
            batch.remove(old_key)?;
            next_old = old.next().transpose()?;
        }
        self.finish_replace(batch).map_err(E::from)
    }
}

/// Blocks writes to the checkpoint until dropped. See [`Checkpoint::pin`].
#[derive(Debug)]
pub struct CheckpointPin {
    checkpoint: Checkpoint,
}

impl CheckpointPin {
    /// Returns the header for a snapshot of this checkpoint, or `None` if there is nothing to snapshot.
    pub(super) fn header(&self) -> Result<Option<StoredSnapshotHeader>, CheckpointError> {
        Ok(self.checkpoint.read_header()?.map(StoredSnapshotHeader::from).filter(|header| header.last_entry.is_some()))
    }

    pub(super) fn rows(&self) -> Result<CheckpointRows<'_>, CheckpointError> {
        self.checkpoint.load_rows()
    }
}

impl Drop for CheckpointPin {
    fn drop(&mut self) {
        self.checkpoint.inner.pin_lock.unpin();
    }
}

/// Iterator over the checkpoint's rows in key order.
pub(super) struct CheckpointRows<'a> {
    checkpoint: &'a Checkpoint,
    scan: RowScan<'a>,
    /// Remaining rows of the most recently read page.
    page_rows: std::vec::IntoIter<RawRow>,
}

impl Iterator for CheckpointRows<'_> {
    type Item = Result<RawRow, CheckpointError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(row) = self.page_rows.next() {
                return Some(Ok(row));
            }
            let (mut key, value) = match self.scan.next()? {
                Ok(stored) => stored,
                Err(error) => return Some(Err(error)),
            };
            key.remove(0);
            if page_position(&key).is_none() {
                return Some(Ok((key, value)));
            }
            match Page::decode(&value).and_then(|page| page.into_rows(&key)) {
                Some(rows) => self.page_rows = rows.into_iter(),
                None => return Some(Err(self.checkpoint.invalid_page_error(&key))),
            }
        }
    }
}

fn row_key(key: &[u8]) -> Vec<u8> {
    [[ROW_PREFIX].as_slice(), key].concat()
}
