//! A `RowStore` backed by sled that isolates the node from sled's failures. Panics become errors, and a directory that
//! crashed the process is not opened again.

use std::any::Any;
use std::fs::{File, TryLockError};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use leasehold_failpoints::failpoint;

use super::bounded_batch::BoundedBatch;
use super::compaction::{self, DB_FILE, open_marker_path};
use super::files::{ignore_not_found, sync_parent};
use super::temporary_file::remove_if_exists;
use super::write_buffer::WriteBuffer;
use super::{CheckpointError, RowBatch, RowScan, RowStore, disk_space};

/// Size of sled's page cache. The default of 1 GiB would double a node's memory use to cache state that is already in
/// memory.
const CACHE_BYTES: u64 = 128 << 20;
/// A key that is never written, used for dummy lookups.
const DUMMY_KEY: &[u8] = b"";
/// Number of attempts to acquire sled's file lock. A dropped sled handle keeps the lock until its last background write
/// completes.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// sled reuses free space in its file but rarely shrinks it. The file is compacted once it exceeds this slack plus
/// `COMPACTION_SIZE_FACTOR` times the size of the live rows. During a bulk insert, the file can be twice the size of
/// the rows.
const COMPACTION_SLACK_BYTES: u64 = 64 << 20;
const COMPACTION_SIZE_FACTOR: u64 = 4;
/// Minimum number of writes between compactions.
const COMPACTION_INTERVAL_WRITES: u32 = 100;

pub(super) struct SledStore {
    dir: PathBuf,
    /// `None` only while the directory is being swapped.
    db: RwLock<Option<OpenDb>>,
    write_buffer: Mutex<WriteBuffer>,
    /// Set after a panic or an I/O error in sled. The database is not used again.
    is_poisoned: AtomicBool,
    writes_until_compaction: AtomicU32,
}

struct OpenDb {
    db: sled::Db,
    /// sled's data file. It is opened up front because there may be no free file descriptor later.
    file: File,
}

impl SledStore {
    /// Opens the directory, creating it if necessary.
    pub(super) fn open(dir: &Path) -> Result<Self, CheckpointError> {
        failpoint!("checkpoint::open::before").map_err(|e| io_error(dir, e))?;
        compaction::finish_swap(dir).map_err(|e| io_error(dir, e))?;
        let db = RwLock::new(Some(Self::open_sled(dir)?));
        let (write_buffer, is_poisoned, writes_until_compaction) = Default::default();
        Ok(Self { dir: dir.to_owned(), db, write_buffer, is_poisoned, writes_until_compaction })
    }

    fn open_sled(dir: &Path) -> Result<OpenDb, CheckpointError> {
        std::fs::create_dir_all(dir).map_err(|e| io_error(dir, e))?;
        let _marker = OpenMarker::create(dir)?;
        let mut attempts = 0;
        loop {
            attempts += 1;
            match catch_unwind(|| sled_config(dir).open()) {
                Ok(Ok(db)) => {
                    failpoint!("checkpoint::open::after").map_err(|e| io_error(dir, e))?;
                    let file = File::open(dir.join(DB_FILE)).map_err(|e| io_error(dir, e))?;
                    return Ok(OpenDb { db, file });
                }
                Ok(Err(error)) if is_lock_error(&error) => {
                    if attempts == LOCK_ATTEMPTS {
                        return Err(CheckpointError::InUse { path: dir.to_owned() });
                    }
                    std::thread::sleep(LOCK_RETRY_INTERVAL);
                }
                Ok(Err(source)) => return Err(CheckpointError::Sled { path: dir.to_owned(), source }),
                Err(panic) => return Err(panic_error(dir, panic.as_ref())),
            }
        }
    }

    /// Removes the directory regardless of its contents.
    pub(super) fn discard(dir: &Path) -> io::Result<()> {
        // Remove the marker last, so that an interrupted removal is completed on the next attempt.
        let marker = open_marker_path(dir);
        failpoint!("checkpoint::discard::before")?;
        File::create(&marker)?;
        ignore_not_found(std::fs::remove_dir_all(dir))?;
        sync_parent(dir)?;
        failpoint!("checkpoint::discard::after")?;
        std::fs::remove_file(&marker)?;
        sync_parent(dir)
    }

    pub(super) fn remove_open_marker(dir: &Path) -> io::Result<()> {
        remove_if_exists(&open_marker_path(dir))
    }

    fn db(&self) -> RwLockReadGuard<'_, Option<OpenDb>> {
        self.db.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Durably copies all rows to another directory.
    fn copy_to(&self, dir: &Path) -> Result<(), CheckpointError> {
        compaction::remove_sled_dir(dir).map_err(|e| io_error(dir, e))?;
        let copy = Self::open(dir)?;
        let mut batch = BoundedBatch::new(&copy);
        for row in self.scan(&[])? {
            let (key, value) = row?;
            batch.insert(key, value)?;
        }
        batch.apply()?;
        copy.flush()?;
        let opened = copy.db.write().unwrap_or_else(PoisonError::into_inner).take();
        opened.map_or(Ok(()), |opened| copy.close(opened)).map_err(|e| io_error(dir, e))
    }

    /// Closes sled and waits for it to release its file lock.
    fn close(&self, opened: OpenDb) -> io::Result<()> {
        let OpenDb { db, file } = opened;
        if self.is_poisoned.load(Ordering::Acquire) {
            // Leak the handle. Dropping it would flush and wait forever for work that a panic or a failed write left
            // unfinished.
            std::mem::forget(db);
            return Ok(());
        }
        if catch_unwind(AssertUnwindSafe(|| drop(db))).is_err() {
            return Err(io::Error::other("sled panicked while closing"));
        }
        for _ in 0..LOCK_ATTEMPTS {
            match file.try_lock() {
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY_INTERVAL),
                Err(TryLockError::Error(error)) => return Err(error),
                Ok(()) => return Ok(()),
            }
        }
        Err(io::Error::other("timed out waiting for sled to release its file lock"))
    }

    /// Runs `work` on the database and converts panics to errors. Fails immediately after an earlier panic or I/O
    /// error.
    fn with_db<T>(&self, work: impl FnOnce(&sled::Db) -> sled::Result<T>) -> Result<T, CheckpointError> {
        if self.is_poisoned.load(Ordering::Acquire) {
            return Err(CheckpointError::Panicked { path: self.dir.clone(), message: "it failed earlier".to_owned() });
        }
        let opened = self.db();
        let db = &opened.as_ref().expect("the db is open unless being replaced").db;
        let error = match catch_unwind(AssertUnwindSafe(|| work(db))) {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(source)) => CheckpointError::Sled { path: self.dir.clone(), source },
            Err(panic) => panic_error(&self.dir, panic.as_ref()),
        };
        if matches!(error, CheckpointError::Panicked { .. }) || error.as_io_error().is_some() {
            self.is_poisoned.store(true, Ordering::Release);
        }
        Err(error)
    }

    fn write_buffer(&self) -> MutexGuard<'_, WriteBuffer> {
        self.write_buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes all buffered changes to sled.
    fn drain_write_buffer(&self) -> Result<(), CheckpointError> {
        let mut buffer = self.write_buffer();
        buffer.take().map_or(Ok(()), |batch| self.write(batch))
    }

    fn write(&self, batch: RowBatch) -> Result<(), CheckpointError> {
        let rows = batch.len();
        let mut changes = sled::Batch::default();
        for (key, value) in batch {
            match value {
                Some(value) => changes.insert(key, value),
                None => changes.remove(key),
            }
        }
        failpoint!("checkpoint::batch::before").map_err(|e| io_error(&self.dir, e))?;
        self.with_db(|db| {
            db.apply_batch(changes)?;
            // A batch leaves about 5 KB of garbage per row, and sled frees only a little of it on each call. Without
            // other calls, memory grows without bound, to 700 MB after 400,000 rows of 200 bytes. One dummy lookup per
            // row keeps it at 60 MB.
            for _ in 0..rows {
                db.contains_key(DUMMY_KEY)?;
            }
            Ok(())
        })?;
        failpoint!("checkpoint::batch::after").map_err(|e| io_error(&self.dir, e))
    }
}

impl RowStore for SledStore {
    fn is_empty(&self) -> Result<bool, CheckpointError> {
        self.drain_write_buffer()?;
        self.with_db(|db| Ok(db.is_empty()))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, CheckpointError> {
        if let Some(change) = self.write_buffer().get(key) {
            return Ok(change.clone());
        }
        Ok(self.with_db(|db| db.get(key))?.map(|value| value.to_vec()))
    }

    fn insert(&self, key: &[u8], value: &[u8]) -> Result<(), CheckpointError> {
        self.drain_write_buffer()?;
        self.with_db(|db| db.insert(key, value)).map(drop)
    }

    /// Small batches are buffered and may not reach sled until a later call.
    fn apply(&self, batch: RowBatch) -> Result<(), CheckpointError> {
        let mut buffer = self.write_buffer();
        buffer.add(batch).try_for_each(|batch| self.write(batch))
    }

    fn scan(&self, prefix: &[u8]) -> Result<RowScan<'_>, CheckpointError> {
        self.drain_write_buffer()?;
        let rows = self.with_db(|db| Ok(db.scan_prefix(prefix)))?;
        Ok(Box::new(SledScan { store: self, rows: Some(rows) }))
    }

    /// Flushes sled and then fsyncs its file, because sled's flush ends with the `sync_file_range` system call, which
    /// is not durable across a power failure. The fsync uses a second file descriptor, and closing that does not
    /// release sled's flock.
    fn flush(&self) -> Result<(), CheckpointError> {
        self.drain_write_buffer()?;
        if failpoint!("checkpoint::flush::before", step).map_err(|e| io_error(&self.dir, e))? {
            self.with_db(|db| db.flush().map(|_| ()))?;
            let opened = self.db();
            opened.iter().try_for_each(|opened| opened.file.sync_all()).map_err(|e| io_error(&self.dir, e))?;
        }
        failpoint!("checkpoint::flush::after").map_err(|e| io_error(&self.dir, e))
    }

    fn create_open_marker(&self) -> Result<Box<dyn Any>, CheckpointError> {
        Ok(Box::new(OpenMarker::create(&self.dir)?))
    }

    fn compact(&self, bytes: u64) -> Result<(), CheckpointError> {
        let writes_left = self.writes_until_compaction.load(Ordering::Relaxed);
        self.writes_until_compaction.store(writes_left.saturating_sub(1), Ordering::Relaxed);
        let is_due = |file: &File| {
            let length = file.metadata().map_or(0, |file| file.len());
            let is_oversized = length > COMPACTION_SLACK_BYTES + COMPACTION_SIZE_FACTOR * bytes;
            (is_oversized && disk_space::has_space_for_copy(file, bytes)).then_some(length)
        };
        let length = self.db().as_ref().and_then(|opened| is_due(&opened.file));
        let Some(length) = length.filter(|_| writes_left == 0) else { return Ok(()) };
        self.writes_until_compaction.store(COMPACTION_INTERVAL_WRITES, Ordering::Relaxed);
        let new = compaction::new_dir_path(&self.dir);
        // Anything that cannot be removed now is removed by the next compaction or on the next start.
        let clean_up = || drop(compaction::finish_swap(&self.dir));
        if let Err(error) = self.copy_to(&new) {
            tracing::warn!(%error, length, "cannot compact the checkpoint: keeping the uncompacted file");
            clean_up();
            return Ok(());
        }
        let mut opened = self.db.write().unwrap_or_else(PoisonError::into_inner);
        let replaced =
            opened.take().map_or(Ok(()), |old| self.close(old)).and_then(|()| compaction::swap_dirs(&self.dir));
        let replaced = replaced.map_err(|e| io_error(&self.dir, e)).and_then(|()| Self::open_sled(&self.dir));
        *opened = Some(replaced.inspect_err(|_| self.is_poisoned.store(true, Ordering::Release))?);
        drop(opened);
        clean_up();
        tracing::info!(length, bytes, "compacted the checkpoint, because most of its file was free space");
        Ok(())
    }
}

impl std::fmt::Debug for SledStore {
    // sled's `Debug` implementation prints the whole tree.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl Drop for SledStore {
    fn drop(&mut self) {
        if !self.is_poisoned.load(Ordering::Acquire)
            && let Err(error) = self.drain_write_buffer()
        {
            tracing::warn!(%error, "cannot flush the checkpoint: recent changes remain in the Raft log");
        }
        let opened = self.db.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Err(error)) = opened.map(|opened| self.close(opened)) {
            tracing::warn!(path = %self.dir.display(), %error, "the checkpoint was not closed cleanly");
        }
    }
}

/// Iterator over the rows of a [`SledStore`]. Stops after the first error.
struct SledScan<'a> {
    store: &'a SledStore,
    rows: Option<sled::Iter>,
}

impl Iterator for SledScan<'_> {
    type Item = Result<(Vec<u8>, Vec<u8>), CheckpointError>;

    fn next(&mut self) -> Option<Self::Item> {
        let rows = self.rows.as_mut()?;
        let next = self.store.with_db(|_| rows.next().transpose()).transpose();
        if !matches!(next, Some(Ok(_))) {
            let rows = self.rows.take();
            if self.store.is_poisoned.load(Ordering::Acquire) {
                std::mem::forget(rows);
            }
        }
        next.map(|row| row.map(|(key, value)| (key.to_vec(), value.to_vec())))
    }
}

/// A marker file that exists next to the directory while sled reads it. A corrupt directory can make sled abort, hang
/// or exhaust memory. The marker ensures that this happens once rather than on every start. The owning process holds a
/// lock on the file.
#[derive(Debug)]
struct OpenMarker {
    path: PathBuf,
    _file: File,
}

impl OpenMarker {
    fn create(dir: &Path) -> Result<Self, CheckpointError> {
        let path = open_marker_path(dir);
        let (file, is_stale) = match File::create_new(&path) {
            Ok(file) => (file, false),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                (File::open(&path).map_err(|e| io_error(dir, e))?, true)
            }
            Err(error) => return Err(io_error(dir, error)),
        };
        match file.try_lock() {
            Ok(()) if is_stale => Err(CheckpointError::OpenInterrupted { path: dir.to_owned() }),
            Ok(()) => Ok(Self { path, _file: file }),
            Err(TryLockError::WouldBlock) => Err(CheckpointError::InUse { path: dir.to_owned() }),
            Err(TryLockError::Error(error)) => Err(io_error(dir, error)),
        }
    }
}

impl Drop for OpenMarker {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the marker file; the checkpoint will \
                 be rebuilt");
        }
    }
}

fn sled_config(dir: &Path) -> sled::Config {
    // Disable sled's flusher thread. It is not needed: each batch pushes the previous one out of sled's buffer, and
    // snapshots and clean shutdowns flush explicitly. The thread would add fsyncs that compete with the Raft log's, and
    // if it panicked, closing sled would hang forever.
    sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None)
}

fn is_lock_error(error: &sled::Error) -> bool {
    // sled has no dedicated error for this. Its version is pinned, and no other failure to open has the kind `Other`, which
    // the standard library never uses for an error of the operating system.
    matches!(error, sled::Error::Io(error) if error.kind() == io::ErrorKind::Other)
}

pub(super) fn io_error(dir: &Path, error: io::Error) -> CheckpointError {
    CheckpointError::Sled { path: dir.to_owned(), source: sled::Error::Io(error) }
}

fn panic_error(dir: &Path, panic: &(dyn std::any::Any + Send)) -> CheckpointError {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    let message = text.unwrap_or("a panic without a message").to_owned();
    CheckpointError::Panicked { path: dir.to_owned(), message }
}
