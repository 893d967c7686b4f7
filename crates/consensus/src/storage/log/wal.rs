//! What the log store writes to: files, or what a simulation puts in their place.

use std::io;
use std::path::Path;

use super::flusher::SyncCompletion;
use super::record::{StoredLogId, StoredPayload, StoredVote};
use super::segments::{SegmentedWal, WalLimits};

const DEFAULT_LIMITS: WalLimits =
    WalLimits { segment_bytes: 16 << 20, cached_entries: 20_000, unwritten_bytes_max: 256 << 20 };

/// What a log holds, written and perhaps not yet synced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WalState {
    /// The last entry, or what was purged last.
    pub last: Option<StoredLogId>,
    /// The last entry that was purged.
    pub purged: Option<StoredLogId>,
    /// The last entry that was noted as committed.
    pub committed: Option<StoredLogId>,
    /// The last vote.
    pub vote: Option<StoredVote>,
}

/// Entries with their encoded payloads.
pub(super) type StoredEntries = Vec<(StoredLogId, StoredPayload)>;

/// Reads entries from a disk.
pub(super) type DiskRead = Box<dyn FnOnce() -> io::Result<StoredEntries> + Send>;

/// A write-ahead log of entries and votes. What was written is readable at once. It is durable, in the order in which
/// it was written, once a later [`Wal::sync`] was reported.
pub trait Wal: Send + 'static {
    /// What it holds.
    fn state(&self) -> WalState;
    /// The entries with indexes `from..to`, up to `bytes_max` of payload but at least one.
    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<StoredEntries>;
    /// As [`Wal::read`], for entries that have to be read from a disk. None if they are in memory. The log may go on
    /// before the result is called. If it purges the entries meanwhile, the result may be an error.
    fn prepare_disk_read(&self, from: u64, to: u64, bytes_max: usize) -> Option<DiskRead> {
        let _in_memory = (from, to, bytes_max);
        None
    }
    /// The last entry that would have to go so that the others take no more than about `bytes` of the disk. None if
    /// they already take no more.
    fn purge_point_for_size(&self, bytes: u64) -> Option<u64> {
        let _in_memory = bytes;
        None
    }
    /// Adds entries that follow the last one.
    fn append(&mut self, entries: &mut dyn Iterator<Item = (StoredLogId, StoredPayload)>) -> io::Result<()>;
    /// Removes the entries from this index on.
    fn truncate(&mut self, from: u64) -> io::Result<()>;
    /// Removes the entries through this one, which may lie beyond the last.
    fn purge(&mut self, through: StoredLogId) -> io::Result<()>;
    /// Notes a vote.
    fn save_vote(&mut self, vote: StoredVote) -> io::Result<()>;
    /// Notes that the entries through this one are committed.
    fn commit(&mut self, through: StoredLogId) -> io::Result<()>;
    /// Begins to make durable what was written so far, and reports to `done`. The caller has one under way at a time.
    fn sync(&mut self, done: SyncCompletion) -> io::Result<()>;
}

/// Opens the real one, or makes an empty one.
pub(crate) fn open(dir: &Path) -> io::Result<Box<dyn Wal>> {
    open_with(dir, DEFAULT_LIMITS)
}

/// The same, with other sizes.
pub(super) fn open_with(dir: &Path, limits: WalLimits) -> io::Result<Box<dyn Wal>> {
    Ok(Box::new(SegmentedWal::open(dir, limits)?))
}
