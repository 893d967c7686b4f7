//! The write-ahead log interface, implemented by segment files and by simulations.

use std::io;
use std::path::Path;

use super::flusher::SyncCompletion;
use super::record::{StoredLogId, StoredPayload, StoredVote};
use super::segments::{SegmentedWal, WalLimits};

pub(crate) const SEGMENT_BYTES: u64 = 16 << 20;
const DEFAULT_LIMITS: WalLimits =
    WalLimits { segment_bytes: SEGMENT_BYTES, cached_entries: 20_000, unwritten_bytes_max: 256 << 20 };

/// The state of a log, including writes that have not been synced yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WalState {
    /// The last entry, or the last purged entry if none remains.
    pub last_log_id: Option<StoredLogId>,
    /// The last purged entry.
    pub last_purged_id: Option<StoredLogId>,
    /// The last entry recorded as committed.
    pub committed_id: Option<StoredLogId>,
    /// The last vote.
    pub vote: Option<StoredVote>,
}

/// Entries with their encoded payloads.
pub(super) type StoredEntries = Vec<(StoredLogId, StoredPayload)>;

/// A deferred, blocking read of entries from disk.
pub(crate) type DiskRead = Box<dyn FnOnce() -> io::Result<StoredEntries> + Send>;

/// A write-ahead log of entries and votes. Writes are readable immediately. They become durable in order, and are
/// guaranteed to be durable once a subsequent [`Wal::sync`] has completed.
pub trait Wal: Send + 'static {
    /// Returns the current state of the log.
    fn state(&self) -> WalState;
    /// Returns the entries in `from..to`, limited to `bytes_max` but at least one.
    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<StoredEntries>;
    /// Like [`Wal::read`], but returns a closure that reads the entries from disk, or `None` if they are in memory. The
    /// log may be modified before the closure runs. If the entries are purged in the meantime, the closure may fail.
    fn prepare_disk_read(&self, from: u64, to: u64, bytes_max: usize) -> Option<DiskRead> {
        let _in_memory = (from, to, bytes_max);
        None
    }
    /// Returns the index to purge through so that the log uses at most about `bytes` on disk, or `None` if it is
    /// already small enough.
    fn purge_point_for_size(&self, bytes: u64) -> Option<u64> {
        let _in_memory = bytes;
        None
    }
    /// Appends entries, which must directly follow the last one.
    fn append(&mut self, entries: &mut dyn Iterator<Item = (StoredLogId, StoredPayload)>) -> io::Result<()>;
    /// Removes all entries from the index `from` onward.
    fn truncate(&mut self, from: u64) -> io::Result<()>;
    /// Removes all entries up to and including `through`, which may be beyond the last entry.
    fn purge(&mut self, through: StoredLogId) -> io::Result<()>;
    /// Records a vote.
    fn save_vote(&mut self, vote: StoredVote) -> io::Result<()>;
    /// Records that all entries up to and including `through` are committed.
    fn commit(&mut self, through: StoredLogId) -> io::Result<()>;
    /// Starts making all previous writes durable, and reports the result to `done`. The caller runs at most one sync at
    /// a time.
    fn sync(&mut self, done: SyncCompletion) -> io::Result<()>;
}

/// Opens the file-based log in `dir`, or creates an empty one.
pub(crate) fn open(dir: &Path) -> io::Result<Box<dyn Wal>> {
    open_with_limits(dir, DEFAULT_LIMITS)
}

/// Like `open`, but with custom limits.
pub(super) fn open_with_limits(dir: &Path, limits: WalLimits) -> io::Result<Box<dyn Wal>> {
    Ok(Box::new(SegmentedWal::open(dir, limits)?))
}
