//! A simulated disk that loses data in a crash. Writes are visible immediately, synced writes survive a crash, and the
//! seed determines how many unsynced writes survive.

mod backend;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use leasehold_client::CancellationToken;
use leasehold_consensus::storage::{Storage, StoredLogId, StoredPayload, StoredVote, Wal, WalState};
use rand::{RngExt, SeedableRng};

use crate::random::SeededRng;

/// The approximate size of an entry's id and framing in an append request.
const ENTRY_HEADER_BYTES: u64 = 32;
const IO_ERROR: &str = "simulated EIO";
const NO_SPACE_ERROR: &str = "simulated ENOSPC";

/// Returns whether an error message names an injected disk fault.
pub(super) fn is_disk_error(message: &str) -> bool {
    message.contains(IO_ERROR) || message.contains(NO_SPACE_ERROR)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DiskSpace {
    Free,
    /// The file system is full, but the log's current segment has room.
    Preallocated,
    Exhausted,
}

/// The latency and durability of a disk.
#[derive(Debug, Clone, Copy)]
pub(super) struct DiskOptions {
    /// Minimum and maximum latency of a sync.
    pub(super) sync_latency: (Duration, Duration),
    /// Whether syncs report success without making anything durable.
    pub(super) drops_syncs: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CrashKind {
    /// The process was killed. Data already passed to the operating system survives.
    ProcessKill,
    /// The machine lost power. Only a prefix of the unsynced data survives, which may be empty.
    PowerLoss,
}

/// One write to the log.
#[derive(Debug, Clone)]
enum WalRecord {
    Append(StoredLogId, StoredPayload),
    Truncate(u64),
    Purge(StoredLogId),
    Vote(StoredVote),
    Commit(StoredLogId),
}

/// The contents of a log after applying its records.
#[derive(Debug, Clone, Default)]
struct SimLog {
    state: WalState,
    entries: BTreeMap<u64, (StoredLogId, StoredPayload)>,
    /// Purged entries, which are hidden from the node but kept for the checker.
    purged_entries: BTreeMap<u64, (StoredLogId, StoredPayload)>,
}

impl SimLog {
    fn apply(&mut self, record: &WalRecord) {
        match record {
            WalRecord::Append(id, payload) => {
                self.entries.insert(id.index(), (*id, payload.clone()));
                self.state.last_log_id = Some(*id);
            }
            WalRecord::Truncate(from) => {
                self.entries.split_off(from);
                let last = self.entries.last_key_value().map(|(_, (id, _))| *id);
                self.state.last_log_id = last.or(self.state.last_purged_id);
            }
            WalRecord::Purge(through) => {
                let rest = self.entries.split_off(&(through.index() + 1));
                let mut purged = std::mem::replace(&mut self.entries, rest);
                purged.split_off(&(self.last_committed_index_in(&purged, *through) + 1));
                self.purged_entries.append(&mut purged);
                self.state.last_purged_id = Some(*through);
                self.state.last_log_id = self.state.last_log_id.max(Some(*through));
            }
            WalRecord::Vote(vote) => self.state.vote = Some(*vote),
            WalRecord::Commit(through) => self.state.committed_id = Some(*through),
        }
    }

    /// Returns the index up to which the purged entries are known to be committed. A snapshot can also purge
    /// uncommitted entries left by an earlier leader.
    fn last_committed_index_in(
        &self,
        purged: &BTreeMap<u64, (StoredLogId, StoredPayload)>,
        through: StoredLogId,
    ) -> u64 {
        let contains = |id: &StoredLogId| purged.get(&id.index()).is_some_and(|(found, _)| found == id);
        let known = [Some(through), self.state.committed_id].into_iter().flatten().filter(contains);
        known.map(StoredLogId::index).max().unwrap_or(0)
    }
}

/// The entire contents of a node's disk.
#[derive(Clone, Default)]
pub(super) struct DiskContents {
    log: SimLog,
    commit_marker: Vec<u8>,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl DiskContents {
    /// Returns whether any log entry was ever written to the disk.
    pub(super) fn has_log(&self) -> bool {
        self.log.state.last_log_id.is_some()
    }
}

/// A batch of row changes, as key and new value. `None` deletes the row.
type RowChanges = Vec<(Vec<u8>, Option<Vec<u8>>)>;

struct DiskState {
    options: DiskOptions,
    random: SeededRng,
    /// The contents as last synced.
    durable: DiskContents,
    /// The contents as last written: `durable` plus `unsynced_records`, `unsynced_rows` and the latest commit marker.
    written: DiskContents,
    unsynced_records: Vec<WalRecord>,
    unsynced_rows: Vec<RowChanges>,
    /// Multiplier for the sync latency.
    slowdown_factor: u32,
    /// Added to the latency of every sync.
    extra_latency: Duration,
    /// Added to the latency of the next sync only.
    spike: Duration,
    /// Whether the sync that began last was delayed by `spike`.
    is_last_sync_spike: bool,
    /// Ends the latency of the sync that is running.
    latency_end: CancellationToken,
    space: DiskSpace,
    /// While set, syncs do not complete.
    is_paused: bool,
    /// While set, syncs fail.
    is_failing: bool,
    /// Set after a failed sync. The writes that it covered never become durable, and neither do later ones, because a
    /// log ends at its first gap.
    has_lost_writes: bool,
    sync_count: u64,
    /// Incremented on every crash, so that syncs started before the crash never complete.
    crash_generation: u64,
}

/// One node's disk. Cheap to clone; outlives the node.
#[derive(Clone)]
pub(super) struct SimDisk(Arc<Mutex<DiskState>>);

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimDisk")
    }
}

impl SimDisk {
    pub(super) fn new(options: DiskOptions, seed: u64) -> Self {
        Self(Arc::new(Mutex::new(DiskState {
            options,
            random: SeededRng::seed_from_u64(seed),
            durable: DiskContents::default(),
            written: DiskContents::default(),
            unsynced_records: Vec::new(),
            unsynced_rows: Vec::new(),
            slowdown_factor: 1,
            extra_latency: Duration::ZERO,
            spike: Duration::ZERO,
            is_last_sync_spike: false,
            latency_end: CancellationToken::new(),
            space: DiskSpace::Free,
            is_paused: false,
            is_failing: false,
            has_lost_writes: false,
            sync_count: 0,
            crash_generation: 0,
        })))
    }

    pub(super) fn storage(&self) -> Storage {
        Storage::new(Arc::new(self.clone()))
    }

    fn lock_state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_slowdown(&self, factor: u32) {
        self.lock_state().slowdown_factor = factor;
    }

    /// Sets the slowdown at which the longest sync takes about `longest`.
    pub(super) fn slow_down_to(&self, longest: Duration) {
        let factor = longest.as_micros() / self.lock_state().options.sync_latency.1.as_micros();
        self.set_slowdown(u32::try_from(factor).unwrap_or(u32::MAX));
    }

    pub(super) fn set_paused(&self, paused: bool) {
        self.lock_state().is_paused = paused;
    }

    pub(super) fn set_failing(&self, failing: bool) {
        self.lock_state().is_failing = failing;
    }

    pub(super) fn set_extra_latency(&self, latency: Duration) {
        self.lock_state().extra_latency = latency;
    }

    /// Lets the running sync complete now, unless the disk is paused.
    pub(super) fn hurry_running_sync(&self) {
        std::mem::take(&mut self.lock_state().latency_end).cancel();
    }

    pub(super) fn delay_next_sync(&self, delay: Duration) {
        self.lock_state().spike = delay;
    }

    /// Returns true from `delay_next_sync` until the sync after the delayed one begins.
    pub(super) fn has_spike(&self) -> bool {
        let inner = self.lock_state();
        !inner.spike.is_zero() || inner.is_last_sync_spike
    }

    /// Syncs of a full disk succeed until `use_up_preallocated_space` is called.
    pub(super) fn set_full(&self, full: bool) {
        self.lock_state().space = if full { DiskSpace::Preallocated } else { DiskSpace::Free };
    }

    pub(super) fn use_up_preallocated_space(&self) {
        let space = &mut self.lock_state().space;
        if *space == DiskSpace::Preallocated {
            *space = DiskSpace::Exhausted;
        }
    }

    /// Returns the indexes of the entries that the log has.
    pub(super) fn log_indexes(&self) -> Range<u64> {
        let WalState { last_purged_id, last_log_id, .. } = self.state();
        let after = |id: Option<StoredLogId>| id.map_or(0, |id| id.index() + 1);
        after(last_purged_id)..after(last_log_id)
    }

    /// Returns roughly how many bytes it takes to send the log from `index` on.
    pub(super) fn replication_bytes_from(&self, index: u64) -> u64 {
        let inner = self.lock_state();
        inner
            .written
            .log
            .entries
            .range(index..)
            .map(|(_, (_, payload))| payload.len() as u64 + ENTRY_HEADER_BYTES)
            .sum()
    }

    pub(super) fn last_log_id_if_synced(&self) -> Option<StoredLogId> {
        let inner = self.lock_state();
        inner.durable.log.state.last_log_id.filter(|id| Some(*id) == inner.written.log.state.last_log_id)
    }

    /// Durably appends blank entries by the leader that wrote the last entry. The node must be down.
    pub(super) fn append_blank_entries(&self, count: u64) {
        let inner = &mut *self.lock_state();
        let Some(mut last) = inner.durable.log.state.last_log_id else { return };
        for _ in 0..count {
            let (id, payload) = last.next_blank_entry();
            inner.durable.log.apply(&WalRecord::Append(id, payload));
            last = id;
        }
        inner.written = inner.durable.clone();
    }

    pub(super) fn sync_count(&self) -> u64 {
        self.lock_state().sync_count
    }

    fn write(&self, record: WalRecord) -> io::Result<()> {
        let mut inner = self.lock_state();
        inner.written.log.apply(&record);
        inner.unsynced_records.push(record);
        Ok(())
    }

    /// Simulates a crash, leaving only the data that the node finds on restart.
    pub(super) fn crash(&self, kind: CrashKind) {
        let inner = &mut *self.lock_state();
        inner.crash_generation += 1;
        inner.slowdown_factor = 1;
        inner.is_failing = false;
        // The log is written by a separate thread, so even a process kill can lose unsynced records.
        let kept = inner.random.random_range(0..=inner.unsynced_records.len());
        let kept = if std::mem::take(&mut inner.has_lost_writes) { 0 } else { kept };
        for record in std::mem::take(&mut inner.unsynced_records).into_iter().take(kept) {
            inner.durable.log.apply(&record);
        }
        let kept = inner.random.random_range(0..=inner.unsynced_rows.len());
        for batch in std::mem::take(&mut inner.unsynced_rows).into_iter().take(kept) {
            write_rows(&mut inner.durable.rows, batch);
        }
        if kind == CrashKind::ProcessKill || inner.random.random() {
            inner.durable.commit_marker = inner.written.commit_marker.clone();
        }
        inner.written = inner.durable.clone();
    }

    /// Replaces the disk with an empty one and returns the old contents. Committed entries are kept for the checker.
    pub(super) fn wipe(&self) -> DiskContents {
        let mut log = self.lock_state().written.log.clone();
        if let Some(committed) = log.state.committed_id {
            log.apply(&WalRecord::Purge(committed));
        }
        let log = SimLog { purged_entries: log.purged_entries, ..SimLog::default() };
        self.replace_contents(DiskContents { log, ..DiskContents::default() })
    }

    /// Returns a copy of the disk's contents. The node must be down.
    pub(super) fn contents(&self) -> DiskContents {
        self.lock_state().written.clone()
    }

    /// Replaces the disk's contents and returns the old ones.
    pub(super) fn replace_contents(&self, new: DiskContents) -> DiskContents {
        let inner = &mut *self.lock_state();
        inner.crash_generation += 1;
        inner.unsynced_records.clear();
        inner.unsynced_rows.clear();
        inner.has_lost_writes = false;
        inner.durable = new.clone();
        std::mem::replace(&mut inner.written, new)
    }

    /// Returns a disk with every entry that this node ever stored and did not truncate, including purged entries. Gaps
    /// are filled from `others`.
    pub(super) fn with_full_log(&self, others: &[Self]) -> Self {
        let mut log = self.lock_state().written.log.clone();
        let purged = log.state.last_purged_id.take().map_or(0, StoredLogId::index);
        let mut entries = std::mem::take(&mut log.purged_entries);
        for other in others {
            let other = &other.lock_state().written.log;
            for (index, entry) in
                other.purged_entries.iter().chain(&other.entries).filter(|(index, _)| **index <= purged)
            {
                entries.entry(*index).or_insert_with(|| entry.clone());
            }
        }
        log.entries.append(&mut entries);
        let archive = Self::new(self.lock_state().options, 0);
        archive.lock_state().written.log = log;
        archive
    }
}

fn write_rows(rows: &mut BTreeMap<Vec<u8>, Vec<u8>>, batch: RowChanges) {
    for (key, value) in batch {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }
}
