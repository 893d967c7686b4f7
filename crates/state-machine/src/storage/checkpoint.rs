//! The last checkpoint of the tables, in sled.
//!
//! It is never the only copy: a node can rebuild it from its snapshot and its log. But a failed checkpoint takes its
//! changed rows with it, and the next one would lack them. So a node that cannot write its checkpoint has to stop. A
//! snapshot made from such a checkpoint would be wrong, and the log would be purged behind it.
//!
//! A write of more than [`WRITE_ROWS_MAX`] rows is cut into small batches. sled takes 10 to 14 µs for each row or page,
//! and some 5 KB of memory until the batch is done: 2.0 GB for batches of 300,000 rows, 0.4 GB for batches of 3,000.
//! After a crash between two batches there is no checkpoint, and the node begins with its snapshot, or with nothing,
//! and its log. The log is purged only behind snapshots.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_failpoints::failpoint;

use super::backlog::{Backlog, Base};
use super::bounded_batch::BoundedBatch;
use super::gate::Gate;
use super::merged_rows::MergedRows;
use super::pages::{IntoPages, Page};
use super::snapshot_format::{Head, check_row};
use super::store::{Store, io_error};
use super::{CheckpointError, RowScan, RowStore, SnapshotError, SnapshotFile};
use crate::{Changes, EntryId, HEADER_KEY, RestoreError, Revision, StateHead, StateMachine, codec, decode_head};

/// The most rows of one batch.
pub(super) const WRITE_ROWS_MAX: usize = 50_000;
/// Version of what this module puts into sled.
const VERSION: u8 = 3;
// There is one tree. Its keys begin with ROW for rows and pages. The keys that only this module uses sort before them.
const ROW: u8 = b'r';
const KEY_VERSION: &[u8] = b"m/version";
/// Exists while the whole content is replaced, or while very many rows are written. The rows beside it are then neither
/// the old state nor the new one.
const KEY_REPLACING: &[u8] = b"m/replacing";
/// The newest event, and the last applied entry of the rows that it was written with. Builds that do not know this
/// write other rows beside it, so it counts only for that entry.
const KEY_NEWEST_EVENT: &[u8] = b"m/newest-event";

/// Handle to the sled folder. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    store: Box<dyn RowStore>,
    gate: Gate,
    backlog: Backlog,
    /// Whether [`KEY_REPLACING`] exists.
    replacing: AtomicBool,
}

impl Checkpoint {
    /// Opens the folder, or makes it. If the error is [discardable](CheckpointError::is_discardable), the caller then
    /// calls [`Self::discard`]. Never panics.
    pub fn open(dir: &Path) -> Result<Self, CheckpointError> {
        Self::open_on(Box::new(Store::open(dir)?), dir)
    }

    /// The same on another store of rows. Errors name `dir`.
    pub fn open_on(store: Box<dyn RowStore>, dir: &Path) -> Result<Self, CheckpointError> {
        let _attempt = store.attempt()?;
        if store.is_empty()? {
            store.insert(KEY_VERSION, &[VERSION])?;
        }
        let version = store.get(KEY_VERSION)?;
        match version.as_deref() {
            Some([VERSION]) => {}
            Some([found]) => {
                return Err(CheckpointError::Version { path: dir.to_owned(), found: *found, supported: VERSION });
            }
            _ => {
                let source = RestoreError::Inconsistent("the format version is missing".to_owned());
                return Err(CheckpointError::Restore { path: dir.to_owned(), source });
            }
        }
        let replacing = store.get(KEY_REPLACING)?.is_some();
        Ok(Self {
            inner: Arc::new(Inner {
                dir: dir.to_owned(),
                store,
                gate: Gate::default(),
                backlog: Backlog::default(),
                replacing: AtomicBool::new(replacing),
            }),
        })
    }

    /// Removes a folder that cannot be used, and the mark beside it. All handles to it should be gone.
    pub fn discard(dir: &Path) -> std::io::Result<()> {
        Store::discard(dir)
    }

    /// Lets the folder be opened again after a process [ended](CheckpointError::Interrupted) while it opened it.
    pub fn forget_attempt(dir: &Path) -> std::io::Result<()> {
        Store::forget_attempt(dir)
    }

    /// The state of the last checkpoint, with its hash checked. None: there is none, or its replacement was
    /// interrupted. Then a state that is not empty has to come in by [`Self::install`] or [`Self::replace`] before any
    /// [`Self::write`].
    pub fn load(&self) -> Result<Option<StateMachine>, CheckpointError> {
        let _attempt = self.inner.store.attempt()?;
        if self.is_replacing() {
            tracing::warn!(path = %self.inner.dir.display(), "ignoring a partially replaced checkpoint");
            return Ok(None);
        }
        if self.is_empty()? {
            return Ok(None);
        }
        let mut state = self.state()?;
        // What cannot be read is of another build. Without it, watches resume from fewer revisions.
        let noted = self.inner.store.get(KEY_NEWEST_EVENT)?;
        let noted = noted.and_then(|noted| codec::decode::<(EntryId, Revision)>(&noted).ok());
        if let Some((_, newest)) = noted.filter(|(applied, _)| Some(*applied) == state.applied()) {
            state.set_newest_event(newest);
        }
        Ok(Some(state))
    }

    /// What the header row says. The other rows are not read, because this build may not know their format. None
    /// whenever [`Self::load`] has none.
    pub fn head(&self) -> Result<Option<StateHead>, CheckpointError> {
        let _attempt = self.inner.store.attempt()?;
        self.read_head()
    }

    fn read_head(&self) -> Result<Option<StateHead>, CheckpointError> {
        if self.is_replacing() {
            return Ok(None);
        }
        let Some(row) = self.inner.store.get(&row_key(HEADER_KEY))? else { return Ok(None) };
        let undecodable = |source| self.unusable(RestoreError::Row { key: HEADER_KEY.to_vec(), source });
        decode_head(&row).map(Some).map_err(undecodable)
    }

    /// Writes changed rows, which must be in key order. Waits while a snapshot holds the checkpoint. If there is a
    /// backlog, the rows are appended to it instead.
    ///
    /// Up to 50,000 rows are written atomically. More rows go in by small batches, and a crash between them leaves no
    /// checkpoint.
    ///
    /// A kill can lose the last batches, but no part of one. This batch can be among them although the function has
    /// returned, because small batches wait for each other, and sled buffers the last one. What was written before the last
    /// [`Self::flush`], [`Self::replace`] or [`Self::install`] stays. A power cut can lose all that was written since.
    ///
    /// # Panics
    /// When a key or a value exceeds what a snapshot can hold.
    pub fn write(&self, changes: Changes) -> Result<(), CheckpointError> {
        if self.has_backlog() {
            self.defer(changes);
            return Ok(());
        }
        let _writing = self.inner.gate.write();
        if self.is_replacing() {
            return Err(CheckpointError::Replacing { path: self.inner.dir.clone() });
        }
        let store = &*self.inner.store;
        let in_parts = changes.rows.len() > WRITE_ROWS_MAX;
        let mut batch = if in_parts {
            self.begin_replacing()?;
            BoundedBatch::new(store)
        } else {
            BoundedBatch::whole(store)
        };
        let mut open: Option<(Vec<u8>, Page)> = None;
        for row in changes.rows {
            check_row(&row.key, row.value.as_deref().unwrap_or_default());
            let place = Page::of(&row.key);
            // The rows of a page follow each other, because rows come in key order.
            if let Some((key, page)) = open.take_if(|(key, _)| place.as_ref().is_none_or(|place| *key != place.0)) {
                batch.change(row_key(&key), page.encode())?;
            }
            match place {
                None => batch.change(row_key(&row.key), row.value)?,
                Some((key, place)) => {
                    let (_, page) = match &mut open {
                        Some(open) => open,
                        None => open.insert((key.clone(), self.page(&key)?)),
                    };
                    page.set(place, row.value);
                }
            }
        }
        if let Some((key, page)) = open {
            batch.change(row_key(&key), page.encode())?;
        }
        if let Some(applied) = changes.applied {
            batch.insert(KEY_NEWEST_EVENT.into(), codec::encode(&(applied, changes.newest_event)))?;
        }
        if in_parts { self.end_replacing(batch) } else { batch.apply() }?;
        self.inner.store.compact(changes.stored_bytes)
    }

    /// Appends changed rows to the backlog in memory. Snapshots include them, but the checkpoint on disk stays as it is
    /// until [`Self::catch_up`]. Does not wait for a hold, and must not run concurrently with another change.
    ///
    /// # Panics
    /// When the rows are not in key order, or too large for a snapshot.
    pub fn defer(&self, changes: Changes) {
        self.inner.backlog.push(changes);
    }

    /// Like [`Self::install`], but only starts a backlog on top of the snapshot, which must be durable.
    pub fn defer_install(&self, snapshot: &SnapshotFile) -> Result<(), SnapshotError> {
        let base = Base::open(&snapshot.path)?;
        let _writing = self.inner.gate.write();
        self.inner.backlog.reset(Some(base));
        Ok(())
    }

    /// Whether the checkpoint on disk is out of date, because changes or a snapshot were deferred.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        !self.inner.backlog.is_empty()
    }

    /// Whether the backlog is so large that the caller should write a snapshot, which frees its memory.
    #[must_use]
    pub fn is_backlog_full(&self) -> bool {
        self.inner.backlog.is_full()
    }

    /// Writes the backlog to the checkpoint. This reads the whole state, and a crash has the same effect as in
    /// [`Self::replace`]. After an error the backlog is unchanged.
    pub fn catch_up(&self) -> Result<(), SnapshotError> {
        let _writing = self.inner.gate.write();
        if self.has_backlog() {
            let (reading, base, changes) = self.inner.backlog.read();
            self.overwrite(MergedRows::new(self, base, changes)?.into_rows())?;
            reading.rebase(None);
        }
        Ok(())
    }

    pub(super) fn backlog(&self) -> &Backlog {
        &self.inner.backlog
    }

    /// A page as it is now. Empty if there is none.
    fn page(&self, key: &[u8]) -> Result<Page, CheckpointError> {
        let Some(bytes) = self.inner.store.get(&row_key(key))? else { return Ok(Page::default()) };
        Page::decode(&bytes).ok_or_else(|| self.no_page(key))
    }

    fn no_page(&self, key: &[u8]) -> CheckpointError {
        self.unusable(RestoreError::Inconsistent(format!("the value at {key:02x?} is not a page of rows")))
    }

    /// From here on, and until [`Self::end_replacing`], a crash leaves no checkpoint.
    fn begin_replacing(&self) -> Result<(), CheckpointError> {
        let store = &*self.inner.store;
        failpoint!("checkpoint::replace::before").map_err(|e| io_error(&self.inner.dir, e))?;
        self.inner.replacing.store(true, Ordering::Release);
        store.insert(KEY_REPLACING, &[1])?;
        store.flush()?;
        failpoint!("checkpoint::replacing::after").map_err(|e| io_error(&self.inner.dir, e))
    }

    fn end_replacing(&self, mut batch: BoundedBatch<'_>) -> Result<(), CheckpointError> {
        failpoint!("checkpoint::replaced::before").map_err(|e| io_error(&self.inner.dir, e))?;
        batch.remove(KEY_REPLACING.into())?;
        batch.apply()?;
        self.inner.store.flush()?;
        self.inner.replacing.store(false, Ordering::Release);
        failpoint!("checkpoint::replace::after").map_err(|e| io_error(&self.inner.dir, e))
    }

    /// Replaces everything by these rows, which must be in key order. After a crash there is the old checkpoint, the
    /// new one or none. [`Self::install`] needs no copy of the rows, so prefer it if there is a snapshot file.
    ///
    /// # Panics
    /// When the rows are not in key order, or too large for a snapshot.
    pub fn replace<I>(&self, rows: I) -> Result<(), CheckpointError>
    where
        I: IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    {
        self.replace_all(rows.into_iter().map(Ok::<_, CheckpointError>))
    }

    /// Makes durable what was written so far.
    pub fn flush(&self) -> Result<(), CheckpointError> {
        self.inner.store.flush()
    }

    /// Keeps the checkpoint as it is until the returned value is dropped. Writers wait for that. Waits for a writer at
    /// work.
    #[must_use]
    pub fn hold(&self) -> Hold {
        self.inner.gate.hold();
        Hold { checkpoint: self.clone() }
    }

    /// Whether a snapshot holds the checkpoint.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.inner.gate.is_held()
    }

    /// Whether a hold exceeds a bound: more than [`super::HOLD_CHANGED_ROWS_MAX`] rows changed since the last
    /// checkpoint, or a checkpoint waiting for more than [`super::HOLD_MS_MAX`]. The applier then slows down: between
    /// entries it waits in [`Self::wait_released`].
    #[must_use]
    pub fn is_hold_exceeded(&self, changed_rows: usize) -> bool {
        self.inner.gate.is_exceeded(changed_rows)
    }

    /// Waits until the checkpoint is no longer held. False if that took longer than `timeout`.
    #[must_use]
    pub fn wait_released(&self, timeout: Duration) -> bool {
        self.inner.gate.wait_released(timeout)
    }

    /// Whether a replacement, or a write of very many rows, was begun and not finished. Then only a replacement helps.
    #[must_use]
    pub fn is_replacing(&self) -> bool {
        self.inner.replacing.load(Ordering::Acquire)
    }

    fn is_empty(&self) -> Result<bool, CheckpointError> {
        Ok(self.inner.store.scan(&[ROW])?.next().transpose()?.is_none())
    }

    fn state(&self) -> Result<StateMachine, CheckpointError> {
        let mut failed = None;
        let rows = self.load_rows()?.map_while(|row| row.map_err(|error| failed = Some(error)).ok());
        let state = StateMachine::from_rows(rows);
        match failed {
            Some(error) => Err(error),
            None => state.map_err(|source| self.unusable(source)),
        }
    }

    pub(super) fn unusable(&self, source: RestoreError) -> CheckpointError {
        CheckpointError::Restore { path: self.inner.dir.clone(), source }
    }

    pub(super) fn load_rows(&self) -> Result<Rows<'_>, CheckpointError> {
        Ok(Rows { checkpoint: self, stored: self.inner.store.scan(&[ROW])?, page: Vec::new().into_iter() })
    }

    /// Makes the content equal to `rows`, and drops the backlog.
    pub(super) fn replace_all<I, E>(&self, rows: I) -> Result<(), E>
    where
        I: Iterator<Item = Result<(Vec<u8>, Vec<u8>), E>>,
        E: From<CheckpointError>,
    {
        let _writing = self.inner.gate.write();
        self.overwrite(rows)?;
        self.inner.backlog.reset(None);
        Ok(())
    }

    /// The caller must be the gate's writer. Equal rows are not written again: a follower that fell behind has most rows
    /// of the snapshot that it gets.
    fn overwrite<I, E>(&self, rows: I) -> Result<(), E>
    where
        I: Iterator<Item = Result<(Vec<u8>, Vec<u8>), E>>,
        E: From<CheckpointError>,
    {
        let store = &*self.inner.store;
        self.begin_replacing()?;

        let mut previous = None;
        let rows = rows.inspect(|row| {
            let Ok((key, value)) = row else { return };
            check_row(key, value);
            assert!(previous.as_ref().is_none_or(|previous| previous < key), "rows come in key order");
            previous = Some(key.clone());
        });
        let mut old = store.scan(&[ROW])?;
        let mut next_old = old.next().transpose()?;
        let mut batch = BoundedBatch::new(store);
        for stored in IntoPages::new(rows) {
            let (key, value) = stored?;
            let key = row_key(&key);
            while let Some((old_key, _)) = next_old.take_if(|(old_key, _)| *old_key < key) {
                batch.remove(old_key)?;
                next_old = old.next().transpose()?;
            }
            match next_old.take_if(|(old_key, _)| *old_key == key) {
                Some((_, old_value)) => {
                    if old_value != value {
                        batch.insert(key, value)?;
                    }
                    next_old = old.next().transpose()?;
                }
                None => batch.insert(key, value)?,
            }
        }
        while let Some((old_key, _)) = next_old {
            batch.remove(old_key)?;
            next_old = old.next().transpose()?;
        }
        self.end_replacing(batch).map_err(E::from)
    }
}

/// Keeps the checkpoint as it is: see [`Checkpoint::hold`].
#[derive(Debug)]
pub struct Hold {
    checkpoint: Checkpoint,
}

impl Hold {
    /// The head of a snapshot of this checkpoint. None: there is nothing to make one from.
    pub(super) fn head(&self) -> Result<Option<Head>, CheckpointError> {
        Ok(self.checkpoint.read_head()?.map(Head::from).filter(|head| head.last.is_some()))
    }

    pub(super) fn rows(&self) -> Result<Rows<'_>, CheckpointError> {
        self.checkpoint.load_rows()
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.checkpoint.inner.gate.release();
    }
}

/// Rows of the tables in key order.
pub(super) struct Rows<'a> {
    checkpoint: &'a Checkpoint,
    stored: RowScan<'a>,
    /// What is left of the page that was read last.
    page: std::vec::IntoIter<(Vec<u8>, Vec<u8>)>,
}

impl Iterator for Rows<'_> {
    type Item = Result<(Vec<u8>, Vec<u8>), CheckpointError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(row) = self.page.next() {
                return Some(Ok(row));
            }
            let (mut key, value) = match self.stored.next()? {
                Ok(stored) => stored,
                Err(error) => return Some(Err(error)),
            };
            key.remove(0);
            if Page::of(&key).is_none() {
                return Some(Ok((key, value)));
            }
            match Page::decode(&value).and_then(|page| page.into_rows(&key)) {
                Some(rows) => self.page = rows.into_iter(),
                None => return Some(Err(self.checkpoint.no_page(&key))),
            }
        }
    }
}

fn row_key(key: &[u8]) -> Vec<u8> {
    let mut row = Vec::with_capacity(1 + key.len());
    row.push(ROW);
    row.extend_from_slice(key);
    row
}
