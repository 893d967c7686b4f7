//! Randomized crash tests for the log. After each crash, either all acknowledged data is present, or opening the log
//! fails with an error that names its path.
//!
//! The tests use the real log and real files. Crashes are simulated by modifying a copy of the directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use leasehold_state_machine::storage::{Checkpoint, CheckpointError};
use openraft::entry::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt as _;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::segments::WalLimits;
use super::{FORMAT_FILE, LogStore, MARKER_FILE, MarkerStorage, Wal, open_marker, wal};
use crate::storage::{Backend, Storage};
use crate::types::{BatchBytes, Entry, LeaderId, LogId, RaftId, Term, TypeConfig, Vote};

/// Small enough that each run fills several segments and reads entries back from disk.
const LIMITS: WalLimits = WalLimits { segment_bytes: 8 << 10, cached_entries: 5, unwritten_bytes_max: 1 << 20 };
const RUNS: u64 = 24;
const STEPS_PER_RUN: usize = 40;
const PAYLOAD_BYTES_MAX: usize = 300;
/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
/// Number of crashes simulated after each step that is selected for crashing.
const CRASHES_PER_STEP: usize = 4;

/// The file backend with small segments.
pub(crate) struct SmallSegmentBackend;

impl Backend for SmallSegmentBackend {
    fn open_log(&self, dir: &Path) -> io::Result<Box<dyn Wal>> {
        wal::open_with_limits(dir, LIMITS)
    }

    fn open_marker(&self, path: &Path) -> io::Result<Box<dyn MarkerStorage>> {
        open_marker(path)
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Checkpoint, CheckpointError> {
        Checkpoint::open(dir)
    }

    fn discard_checkpoint(&self, dir: &Path) -> io::Result<()> {
        Checkpoint::discard(dir)
    }
}

fn open_log(dir: &Path) -> Result<LogStore, super::LogError> {
    LogStore::open(dir, &Storage::new(Arc::new(SmallSegmentBackend)))
}

/// The data that a recovered log must contain, and the data that it may contain.
#[derive(Clone, Default)]
struct ExpectedLog {
    /// Entries that were acknowledged and have not been truncated or purged since.
    acked_entries: BTreeMap<u64, Entry>,
    /// Every entry ever written at each index.
    written_entries: BTreeMap<u64, Vec<Entry>>,
    acked_vote: Option<Vote>,
    written_votes: Vec<Vote>,
    /// The highest index that may have been purged.
    purged_index: Option<u64>,
}

/// A kind of simulated crash.
#[derive(Debug, Clone, Copy)]
enum Crash {
    /// `kill -9`: everything that was written survives.
    Kill,
    /// A power failure during a write. An arbitrary subset of its sectors reaches the disk, and the durability marker
    /// is not updated.
    PowerCut,
    /// The newest segment is truncated at a random offset.
    Truncation,
    /// One bit is flipped in a random file.
    BitFlip,
}

struct CrashRun {
    rng: StdRng,
    seed: u64,
    dir: TempDir,
    log: LogStore,
    entries: BTreeMap<u64, Entry>,
    next_index: u64,
    term: u64,
    /// The commit index. Committed entries are never truncated.
    commit_index: Option<u64>,
    expected: ExpectedLog,
}

impl CrashRun {
    fn new(seed: u64) -> Self {
        let dir = TempDir::new().unwrap();
        let log = open_log(dir.path()).unwrap();
        let rng = StdRng::seed_from_u64(seed);
        let (entries, expected) = (BTreeMap::new(), ExpectedLog::default());
        Self { rng, seed, dir, log, entries, next_index: 0, term: 1, commit_index: None, expected }
    }

    fn leader(&self) -> LeaderId {
        LeaderId { term: Term(self.term), node_id: RaftId(1 + self.term % 3) }
    }

    async fn step(&mut self) {
        match self.rng.random_range(0..20) {
            0..=9 => self.append().await,
            10..=12 => self.vote().await,
            13..=14 => self.truncate().await,
            15..=16 => self.purge().await,
            17 => self.commit().await,
            _ => self.reopen().await,
        }
    }

    async fn append(&mut self) {
        let (count, leader_id) = (self.rng.random_range(1..6), self.leader());
        let mut batch = Vec::new();
        for _ in 0..count {
            let length = self.rng.random_range(0..PAYLOAD_BYTES_MAX);
            // Include all-zero payloads, which look like the padding at the end of a segment.
            let byte = if self.rng.random_bool(0.2) { 0 } else { self.rng.random() };
            let payload = EntryPayload::Normal(BatchBytes(Bytes::from(vec![byte; length])));
            let entry = Entry { log_id: LogId { leader_id, index: self.next_index }, payload };
            self.expected.written_entries.entry(self.next_index).or_default().push(entry.clone());
            self.entries.insert(self.next_index, entry.clone());
            batch.push(entry);
            self.next_index += 1;
        }
        let (done, flushed) = TypeConfig::oneshot();
        self.log.append(batch, IOFlushed::signal(done)).await.unwrap();
        // Leave some appends unawaited. The next acknowledgement covers them too.
        if self.rng.random_bool(0.7) {
            flushed.await.unwrap().unwrap();
            self.acknowledge_all();
        }
    }

    async fn vote(&mut self) {
        self.term += self.rng.random_range(1..3);
        let vote = Vote { leader_id: self.leader(), committed: self.rng.random_bool(0.5) };
        self.expected.written_votes.push(vote);
        self.log.save_vote(&vote).await.unwrap();
        self.expected.acked_vote = Some(vote);
        self.acknowledge_all();
    }

    /// Truncates the log as a follower does for a new leader, which always has a higher term.
    async fn truncate(&mut self) {
        let first = self.expected.purged_index.max(self.commit_index).map_or(0, |index| index + 1);
        if self.next_index <= first {
            return;
        }
        self.vote().await;
        let from = self.rng.random_range(first..self.next_index);
        let last = from.checked_sub(1).map(|index| match self.entries.get(&index) {
            Some(entry) => entry.log_id,
            None => self.log.last_purged_id().unwrap(),
        });
        self.expected.acked_entries.retain(|index, _| *index < from);
        self.log.truncate_after(last).await.unwrap();
        self.entries.retain(|index, _| *index < from);
        self.next_index = from;
    }

    async fn purge(&mut self) {
        let Some((_, through)) = self.entries.iter().nth(self.rng.random_range(0..8)) else { return };
        let id = through.log_id;
        self.expected.acked_entries.retain(|index, _| *index > id.index);
        self.expected.purged_index = Some(id.index);
        self.log.purge(id).await.unwrap();
        self.entries.retain(|index, _| *index > id.index);
    }

    async fn commit(&mut self) {
        let Some((index, entry)) = self.entries.iter().nth(self.rng.random_range(0..4)) else { return };
        self.commit_index = self.commit_index.max(Some(*index));
        self.log.save_committed(Some(entry.log_id)).await.unwrap();
    }

    /// Closes the log cleanly and reopens it.
    async fn reopen(&mut self) {
        self.log.close().await.unwrap();
        self.acknowledge_all();
        // Drop the old store first, so that there are never two writers.
        let other = TempDir::new().unwrap();
        self.log = open_log(other.path()).unwrap();
        self.log = open_log(self.dir.path()).unwrap();
    }

    fn acknowledge_all(&mut self) {
        self.expected.acked_entries.clone_from(&self.entries);
    }

    /// Simulates a crash on a copy of the directory, and checks the recovered log.
    async fn crash(&mut self, crash: Crash) {
        // Make sure that no write is in progress during the copy.
        self.log.close().await.unwrap();
        self.acknowledge_all();
        let copy = TempDir::new().unwrap();
        let (mut expected, mut context) = (self.expected.clone(), String::new());
        match crash {
            Crash::PowerCut => context = self.power_cut(copy.path(), &mut expected).await,
            Crash::Kill => copy_dir(self.dir.path(), copy.path()),
            Crash::Truncation | Crash::BitFlip => {
                copy_dir(self.dir.path(), copy.path());
                context = self.corrupt(crash, copy.path());
            }
        }
        let seed = self.seed;
        match open_log(copy.path()) {
            Ok(mut log) => check_recovered_log(&expected, &mut log, &format!("life {seed}, {crash:?} {context}")).await,
            Err(error) => {
                let may_reject = matches!(crash, Crash::Truncation | Crash::BitFlip);
                assert!(may_reject, "life {seed}, {crash:?} {context}: refused: {error}");
                assert!(error.to_string().contains(&copy.path().display().to_string()), "path missing: {error}");
            }
        }
    }

    /// Appends entries, and then reverts some of the written sectors in the copy. The durability marker is reverted
    /// too, because it is updated only after the write.
    async fn power_cut(&mut self, copy: &Path, expected: &mut ExpectedLog) -> String {
        let marker = fs::read(self.dir.path().join(MARKER_FILE)).unwrap();
        let file = newest_segment(self.dir.path());
        let before = fs::read(&file).unwrap();
        self.append().await;
        expected.written_entries.clone_from(&self.expected.written_entries);
        self.log.close().await.unwrap();
        self.acknowledge_all();
        copy_dir(self.dir.path(), copy);
        let newest = newest_segment(copy);
        if newest.file_name() != file.file_name() {
            // The append started a new segment, so the old one was fully synced.
            return String::new();
        }
        fs::write(copy.join(MARKER_FILE), marker).unwrap();
        let mut bytes = fs::read(&newest).unwrap();
        let (mut lost, chance) = (Vec::new(), [0.1, 0.5, 1.0][self.rng.random_range(0..3)]);
        for (number, sector) in bytes.chunks_mut(SECTOR_BYTES).enumerate() {
            let old = before.chunks(SECTOR_BYTES).nth(number).unwrap_or(&[0; SECTOR_BYTES]);
            if sector != old && self.rng.random_bool(chance) {
                sector.copy_from_slice(old);
                lost.push(number);
            }
        }
        fs::write(&newest, bytes).unwrap();
        format!("without the sectors {lost:?} of {}", newest.display())
    }

    fn corrupt(&mut self, crash: Crash, copy: &Path) -> String {
        let newest = newest_segment(copy);
        let length = content_len(&fs::read(&newest).unwrap()) as u64;
        let cut = |to: u64| {
            fs::File::options().write(true).open(&newest).unwrap().set_len(to).unwrap();
            format!("of {} at byte {to} of {length}", newest.display())
        };
        match crash {
            Crash::Kill | Crash::PowerCut => String::new(),
            Crash::Truncation => cut(self.rng.random_range(0..=length)),
            Crash::BitFlip => {
                let files = all_files(copy);
                let path = &files[self.rng.random_range(0..files.len())];
                let mut bytes = fs::read(path).unwrap();
                let content = content_len(&bytes);
                if content == 0 {
                    return String::new();
                }
                let at = self.rng.random_range(0..content);
                bytes[at] ^= 1 << self.rng.random_range(0..8);
                fs::write(path, bytes).unwrap();
                format!("of byte {at} of {}", path.display())
            }
        }
    }
}

async fn check_recovered_log(expected: &ExpectedLog, log: &mut LogStore, context: &str) {
    let vote = log.read_vote().await.unwrap();
    assert!(vote >= expected.acked_vote, "{context}: vote {vote:?} after {:?}", expected.acked_vote);
    assert!(vote.is_none_or(|vote| expected.written_votes.contains(&vote)), "{context}: {vote:?} was never saved");
    let first = log.last_purged_id().map_or(0, |id| id.index + 1);
    assert!(first <= expected.purged_index.map_or(0, |index| index + 1), "{context}: purged up to {first}");
    // Corruption within a record may only be detected when the record is read.
    let Ok(entries) = log.try_get_log_entries(first..u64::MAX).await else { return };
    let found: BTreeMap<u64, Entry> = entries.into_iter().map(|entry| (entry.log_id.index, entry)).collect();
    for (index, entry) in &expected.acked_entries {
        assert_eq!(found.get(index), Some(entry), "{context}: entry {index} was acknowledged");
    }
    assert!(found.keys().copied().eq(first..first + found.len() as u64), "{context}: gaps in {:?}", found.keys());
    for (index, entry) in &found {
        let was_written = expected.written_entries.get(index).is_some_and(|written| written.contains(entry));
        assert!(was_written, "{context}: entry {index} was never written");
    }
}

/// Returns the segment files, in order.
pub(super) fn segment_files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = fs::read_dir(dir.join("wal")).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    files.sort();
    files
}

fn all_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = segment_files(dir);
    files.extend([dir.join(MARKER_FILE), dir.join(FORMAT_FILE)]);
    files
}

pub(super) fn newest_segment(dir: &Path) -> PathBuf {
    segment_files(dir).pop().unwrap()
}

/// Returns the length of a file without its zero padding.
pub(super) fn content_len(file: &[u8]) -> usize {
    file.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Copies the durability marker first, so that it is never newer than the segments.
fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to.join("wal")).unwrap();
    for path in all_files(from).into_iter().rev() {
        fs::copy(&path, to.join(path.strip_prefix(from).unwrap())).unwrap();
    }
}

#[tokio::test]
async fn acknowledged_data_survives_crash_or_open_fails_with_path() {
    for seed in 0..RUNS {
        let mut run = CrashRun::new(seed);
        for _ in 0..STEPS_PER_RUN {
            run.step().await;
            if run.rng.random_bool(0.3) {
                for _ in 0..CRASHES_PER_STEP {
                    let crashes = [Crash::Kill, Crash::PowerCut, Crash::Truncation, Crash::BitFlip];
                    let crash = crashes[run.rng.random_range(0..crashes.len())];
                    run.crash(crash).await;
                }
            }
        }
    }
}
