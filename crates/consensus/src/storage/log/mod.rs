//! Durable storage for the Raft log and the vote. This is the node's implementation of openraft's log store.
//!
//! Appended entries are readable immediately, and are acknowledged once they are on disk. A failed fsync is never
//! retried: openraft stops the node.

mod archive;
#[cfg(test)]
mod crash_tests;
mod durability_marker;
#[cfg_attr(any(not(target_os = "linux"), feature = "posix-fallbacks"), path = "file_system_posix.rs")]
mod file_system;
mod flusher;
mod format;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod record;
mod replay;
mod segments;
#[cfg(test)]
mod sync_tests;
#[cfg(test)]
mod tests;
mod wal;
mod writer;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use archive::LogArchive;
#[cfg(test)]
pub(crate) use crash_tests::SmallSegmentBackend;
use durability_marker::MarkerFile;
pub use durability_marker::MarkerStorage;
pub(crate) use durability_marker::open as open_marker;
pub(crate) use file_system::allocate;
pub use flusher::SyncCompletion;
use flusher::{Flusher, SyncStatus, SyncWaiter};
use leasehold_failpoints::failpoint;
use leasehold_state_machine::storage::files;
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
pub use record::{StoredLogId, StoredPayload, StoredVote};
use record::{from_stored, to_stored};
use tokio::sync::{oneshot, watch};
pub(crate) use wal::{DiskRead, SEGMENT_BYTES, open as open_wal};
pub use wal::{Wal, WalState};

use crate::storage::{Storage, remedy};
use crate::types::histogram::HistogramSnapshot;
use crate::types::runtime::spawn_blocking;
use crate::types::{Entry, LeaderId, LogId, TypeConfig, Vote};

const FORMAT_FILE: &str = "format";
const WAL_DIR: &str = "wal";
const MARKER_FILE: &str = "mark";
const FORMAT_MAGIC: [u8; 8] = *b"LHRAFTLG";
const FORMAT_VERSION: u8 = 2;
/// Maximum number of bytes per read, except that at least one entry is always returned. This also limits the size of an
/// append request, which must cross a slow link within [`crate::raft::network::APPEND_TIMEOUT`].
const READ_BYTES_MAX: usize = 512 << 10;

/// An error while opening the log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    /// The format file cannot be used.
    #[error("{}", remedy::describe_record_error(.0))]
    Format(#[from] files::RecordError),
    /// A file system error or a corrupt record. A node never votes or serves with a corrupt log, which may have lost a
    /// vote or an acknowledged entry.
    #[error("the Raft log in {path} cannot be used: {source}. {}", remedy::for_io_error(source))]
    Open {
        /// The log directory.
        path: PathBuf,
        source: io::Error,
    },
}

/// The log and the vote of one node. Cheap to clone, and clones serve as openraft's log readers.
#[derive(Clone)]
pub(crate) struct LogStore {
    wal: Arc<Mutex<Box<dyn Wal>>>,
    flusher: Arc<Flusher>,
    appended_index: watch::Sender<u64>,
}

impl LogStore {
    /// Opens the log in `dir`, or creates an empty one. Blocks.
    pub(crate) fn open(dir: &Path, storage: &Storage) -> Result<Self, LogError> {
        let io = |source| LogError::Open { path: dir.to_path_buf(), source };
        let log_dir = dir.join(WAL_DIR);
        let format_path = dir.join(FORMAT_FILE);
        if files::read_record(&format_path, FORMAT_MAGIC, FORMAT_VERSION)?.is_none() {
            // An empty directory is allowed, because a crash while creating the log leaves one behind.
            if !is_empty_dir(&log_dir).map_err(io)? || dir.join(MARKER_FILE).exists() {
                let problem = format!("{} is missing", format_path.display());
                return Err(io(io::Error::new(io::ErrorKind::InvalidData, problem)));
            }
            failpoint!("log::create::before").map_err(io)?;
            std::fs::create_dir_all(&log_dir).map_err(io)?;
            failpoint!("log::create::after").map_err(io)?;
            files::sync_dir(dir).map_err(io)?;
            files::write_record(&format_path, FORMAT_MAGIC, FORMAT_VERSION, &[])?;
        }
        let marker_path = dir.join(MARKER_FILE);
        failpoint!("log::open::before").map_err(io)?;
        let wal = storage.backend().open_log(&log_dir).map_err(io)?;
        failpoint!("log::open::after").map_err(io)?;
        let marker = storage.backend().open_marker(&marker_path).map_err(io)?;
        let marker = MarkerFile::open(marker, &marker_path).map_err(io)?;
        check_against_marker(&wal.state(), &marker).map_err(io)?;
        let wal = Arc::new(Mutex::new(wal));
        Ok(Self { flusher: Flusher::start(&wal, marker), wal, appended_index: watch::Sender::new(0) })
    }

    /// Subscribes to the index of the last entry that was appended since the log was opened.
    pub(crate) fn watch_appended_index(&self) -> watch::Receiver<u64> {
        self.appended_index.subscribe()
    }

    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.wal.lock().state().last_log_id.map(LogId::from)
    }

    /// Returns the leader that this node has voted for, and the id of the last entry.
    pub(crate) fn vote_and_last_id(&self) -> (Option<LeaderId>, Option<LogId>) {
        let state = self.wal.lock().state();
        (state.vote.map(|vote| Vote::from(vote).leader_id), state.last_log_id.map(LogId::from))
    }

    pub(crate) fn last_purged_id(&self) -> Option<LogId> {
        self.wal.lock().state().last_purged_id.map(LogId::from)
    }

    pub(crate) fn committed_id(&self) -> Option<LogId> {
        self.wal.lock().state().committed_id.map(LogId::from)
    }

    /// Returns the available entries in `from..to`, limited to `bytes_max` but at least one. Blocks if they are not
    /// cached in memory.
    pub(crate) fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let stored = self.wal.lock().read(from, to, bytes_max)?;
        stored.into_iter().map(from_stored).collect()
    }

    /// Like [`Self::read`], but reads from disk on a blocking thread, without holding the log's mutex.
    async fn read_async(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        loop {
            let (fetch, purged) = {
                let log = self.wal.lock();
                let Some(fetch) = log.prepare_disk_read(from, to, bytes_max) else {
                    // The entries stay cached while the log is locked.
                    let stored = log.read(from, to, bytes_max)?;
                    drop(log);
                    return stored.into_iter().map(from_stored).collect();
                };
                (fetch, log.state().last_purged_id)
            };
            let stored = spawn_blocking(fetch).await.map_err(io::Error::other)?;
            if stored.is_err() && self.wal.lock().state().last_purged_id != purged {
                // The log was purged during the read, so the segment may have been recycled.
                continue;
            }
            return stored?.into_iter().map(from_stored).collect();
        }
    }

    pub(crate) fn sync_durations(&self) -> HistogramSnapshot {
        self.flusher.sync_durations.snapshot()
    }

    pub(crate) fn sync_status(&self) -> SyncStatus {
        self.flusher.status()
    }

    /// If the log is larger than `bytes_max`, returns the index to purge through to shrink it to about half of that.
    pub(crate) fn purge_point_for_size(&self, bytes_max: u64) -> Option<u64> {
        let log = self.wal.lock();
        log.purge_point_for_size(bytes_max).and_then(|_| log.purge_point_for_size(bytes_max / 2))
    }

    /// Returns whether the log has a different entry at the index of `id`.
    pub(crate) fn conflicts_with(&self, id: LogId) -> io::Result<bool> {
        let found = self.wal.lock().read(id.index, id.index.saturating_add(1), 1)?;
        Ok(found.first().is_some_and(|(found, _)| LogId::from(*found) != id))
    }

    /// Returns whether the log contains this committed entry or has purged it.
    pub(crate) fn covers(&self, id: LogId) -> io::Result<bool> {
        Ok(self.last_log_id().is_some_and(|last| last.index >= id.index) && !self.conflicts_with(id)?)
    }

    /// Waits until everything written so far is durable.
    async fn sync(&self) -> io::Result<()> {
        self.sync_as(SyncWaiter::Oneshot).await
    }

    /// Writes to the disk without growing the log.
    pub(crate) async fn test_disk(&self) -> io::Result<()> {
        self.sync_as(SyncWaiter::DiskTest).await
    }

    async fn sync_as(&self, waiter: fn(oneshot::Sender<io::Result<()>>) -> SyncWaiter) -> io::Result<()> {
        let (done, synced) = oneshot::channel();
        self.flusher.sync(&mut **self.wal.lock(), waiter(done));
        synced.await.map_err(|_| io::Error::other("the log worker has stopped"))?
    }

    fn purge_unsynced(&self, id: StoredLogId) -> io::Result<()> {
        let mut log = self.wal.lock();
        // The last entry may come from a former leader, with a higher term but a lower index than `id`. The purge then
        // lowers the last log id, as a truncation does, so the durability marker must be lowered first.
        if log.state().last_log_id.is_some_and(|last| last > id && last.index() < id.index()) {
            self.flusher.prepare_truncation(Some(id))?;
        }
        log.purge(id)
    }

    /// Durably purges all entries through `id`, which may be beyond the last entry if the checkpoint is ahead of the
    /// log.
    pub(crate) async fn purge_through(&self, id: LogId) -> io::Result<()> {
        failpoint!("recovery::purge::before")?;
        self.purge_unsynced(id.into())?;
        self.sync().await?;
        failpoint!("recovery::purge::after")
    }

    /// Makes everything durable before shutdown, including the last committed id.
    pub(crate) async fn close(&self) -> io::Result<()> {
        self.sync().await
    }
}

/// Returns whether the directory is empty or does not exist.
fn is_empty_dir(dir: &Path) -> io::Result<bool> {
    match std::fs::read_dir(dir) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}

fn describe_entry(id: Option<StoredLogId>) -> String {
    id.map_or_else(|| "nothing".to_owned(), |id| format!("entry {}", id.index()))
}

fn describe_log_end(last: Option<StoredLogId>) -> String {
    last.map_or_else(|| "it is empty".to_owned(), |_| format!("it ends at {}", describe_entry(last)))
}

/// Fails if the log is inconsistent, or is missing an entry or a vote that this node acknowledged.
fn check_against_marker(state: &WalState, marker: &MarkerFile) -> io::Result<()> {
    let marker = marker.get();
    let corruption_error = |text: String| Err(io::Error::new(io::ErrorKind::InvalidData, text));
    if state.last_log_id < state.last_purged_id {
        let (end, purged) = (describe_log_end(state.last_log_id), describe_entry(state.last_purged_id));
        return corruption_error(format!("{end}, but was purged through {purged}"));
    }
    if state.last_log_id < marker.last_log_id {
        return corruption_error(format!(
            "{}, but {} was acknowledged: the disk lost data",
            describe_log_end(state.last_log_id),
            describe_entry(marker.last_log_id)
        ));
    }
    if state.vote < marker.vote {
        return corruption_error("it is missing this node's last vote: the disk lost data".to_owned());
    }
    Ok(())
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.read_async(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read_async(start, end, READ_BYTES_MAX).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.wal.lock().state().vote.map(Vote::from))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        Ok(LogState { last_purged_log_id: self.last_purged_id(), last_log_id: self.last_log_id() })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        failpoint!("vote::save::before")?;
        self.wal.lock().save_vote((*vote).into())?;
        failpoint!("vote::sync::before")?;
        self.sync().await?;
        failpoint!("vote::save::after")
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // The commit index is only a hint for the next start, so it is synced with the next append. It must never
        // exceed the last entry.
        let mut log = self.wal.lock();
        if let Some(committed) = committed.map(StoredLogId::from)
            && log.state().last_log_id.is_some_and(|last| last >= committed)
            && log.state().committed_id.is_none_or(|current| current < committed)
        {
            failpoint!("log::commit::before")?;
            log.commit(committed)?;
            failpoint!("log::commit::after")?;
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.committed_id())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut log = self.wal.lock();
        failpoint!("log::append::before")?;
        log.append(&mut entries.into_iter().map(to_stored))?;
        failpoint!("log::append::after")?;
        self.flusher.sync(&mut **log, SyncWaiter::Append(callback));
        self.appended_index.send_replace(log.state().last_log_id.map_or(0, StoredLogId::index));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        // No sync is needed: records are written in order, so the truncation is durable before any later write.
        let mut log = self.wal.lock();
        let state = log.state();
        let from = last.map_or(0, |id| id.index + 1);
        let from = from.max(state.last_purged_id.map_or(0, |id| id.index() + 1));
        if state.last_log_id.is_some_and(|last| last.index() >= from) {
            failpoint!("log::truncate::before")?;
            self.flusher.prepare_truncation(last.map(StoredLogId::from).max(state.last_purged_id))?;
            failpoint!("log::cut::after")?;
            log.truncate(from)?;
            failpoint!("log::truncate::after")?;
        }
        Ok(())
    }

    async fn purge(&mut self, id: LogId) -> Result<(), io::Error> {
        failpoint!("log::purge::before")?;
        self.purge_unsynced(id.into())?;
        failpoint!("log::purge::after")?;
        let (done, _) = oneshot::channel();
        // Start a sync without waiting for it. Segments are freed once the purge is durable.
        self.flusher.sync(&mut **self.wal.lock(), SyncWaiter::Oneshot(done));
        Ok(())
    }
}
