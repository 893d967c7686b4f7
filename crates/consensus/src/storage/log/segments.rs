//! A write-ahead log of entries and votes, stored in preallocated segment files.
//!
//! When a file grows, each fsync must also write its new length. An fsync through the page cache is also slower than a
//! direct write. Segments are therefore longer than their contents, and [`super::writer`] overwrites whole blocks in
//! place. No Raft log library that we know of does this, which is why we have our own implementation.
//!
//! Each record's checksum is chained from the previous one. The contents of a segment end at the first record whose
//! checksum does not match.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::flusher::SyncCompletion;
use super::format::{BLOCK_BYTES, Record, SegmentHeader, corruption_error};
use super::record::{StoredLogId, StoredPayload, StoredVote};
use super::replay;
use super::wal::{DiskRead, StoredEntries, Wal, WalState};
use super::writer::{SegmentWrite, WalWriter, WriteJob};
use crate::storage::descriptors;

/// Maximum total size of the payloads cached in memory.
const CACHE_BYTES: usize = 32 << 20;

/// Size limits of the log. Tests use smaller values.
#[derive(Debug, Clone, Copy)]
pub(super) struct WalLimits {
    /// A new segment is started once the current one reaches this size.
    pub(super) segment_bytes: u64,
    /// Maximum number of entries whose payload is cached in memory.
    pub(super) cached_entries: usize,
    /// Maximum total size of the records waiting to be written.
    pub(super) unwritten_bytes_max: u64,
}

pub(super) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016}.wal"))
}

#[derive(Debug, Clone, Copy)]
struct RecordLocation {
    segment: u64,
    offset: u64,
    length: usize,
    /// The checksum of the previous record, which seeds this record's checksum.
    prev_checksum: u32,
}

#[derive(Debug)]
struct IndexedEntry {
    id: StoredLogId,
    location: RecordLocation,
    /// The value of `appended_bytes` just after this entry. The entry can be read from disk once the writer has written
    /// this many bytes.
    end_position: u64,
    /// `None` if the payload has been evicted and must be read from disk.
    payload: Option<StoredPayload>,
}

/// An in-memory index of the log's entries. Those with evicted payloads form a prefix.
#[derive(Debug)]
struct EntryIndex {
    entries: VecDeque<IndexedEntry>,
    evicted_count: usize,
    cached_bytes: usize,
    cached_entries_max: usize,
}

impl EntryIndex {
    fn first_index(&self) -> Option<u64> {
        self.entries.front().map(|entry| entry.id.index())
    }

    /// Returns the entries in `from..to`, limited to `bytes_max` of records but at least one.
    fn range(&self, from: u64, to: u64, bytes_max: usize) -> impl Iterator<Item = &IndexedEntry> {
        let skip = from.saturating_sub(self.first_index().unwrap_or(0));
        let mut bytes = 0_usize;
        let entries = self.entries.iter().skip(usize::try_from(skip).unwrap_or(usize::MAX));
        entries.take_while(move |entry| {
            let is_first = bytes == 0;
            bytes = bytes.saturating_add(entry.location.length);
            entry.id.index() < to && (is_first || bytes <= bytes_max)
        })
    }

    /// Appends an entry. If the cache is over its limits, evicts the oldest payloads, but only those within the
    /// `written` bytes that are already on disk.
    fn push(&mut self, id: StoredLogId, payload: StoredPayload, location: RecordLocation, end: u64, written: u64) {
        self.cached_bytes += payload.len();
        self.entries.push_back(IndexedEntry { id, location, end_position: end, payload: Some(payload) });
        while self.entries.len() - self.evicted_count > self.cached_entries_max || self.cached_bytes > CACHE_BYTES {
            let Some(oldest) = self.entries.get_mut(self.evicted_count).filter(|entry| entry.end_position <= written)
            else {
                return;
            };
            self.cached_bytes -= oldest.payload.take().map_or(0, |payload| payload.len());
            self.evicted_count += 1;
        }
    }

    /// Removes all entries after `last`, or all entries if it is `None`.
    fn truncate_after(&mut self, last: Option<StoredLogId>) {
        let next = last.map_or(0, |last| last.index() + 1);
        while self.entries.back().is_some_and(|entry| entry.id.index() >= next) {
            self.pop_entry(VecDeque::pop_back);
        }
        self.evicted_count = self.evicted_count.min(self.entries.len());
    }

    fn purge(&mut self, through: StoredLogId) {
        while self.first_index().is_some_and(|first| first <= through.index()) {
            self.pop_entry(VecDeque::pop_front);
            self.evicted_count = self.evicted_count.saturating_sub(1);
        }
    }

    fn pop_entry(&mut self, pop: impl FnOnce(&mut VecDeque<IndexedEntry>) -> Option<IndexedEntry>) {
        self.cached_bytes -= pop(&mut self.entries).and_then(|entry| entry.payload).map_or(0, |payload| payload.len());
    }
}

/// A segment file that is in use.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    pub(super) number: u64,
    /// The highest entry index in this segment, including truncated entries.
    highest_index: Option<u64>,
}

/// The in-memory view of all segments.
#[derive(Debug)]
pub(super) struct LogContents {
    pub(super) state: WalState,
    entries: EntryIndex,
    /// Oldest first.
    pub(super) segments: VecDeque<Segment>,
    /// The offset at which the records of the last segment end.
    pub(super) offset: u64,
    /// The checksum of the last record.
    pub(super) checksum: u32,
}

impl LogContents {
    pub(super) fn new(cached_entries_max: usize) -> Self {
        let entries = EntryIndex { entries: VecDeque::new(), evicted_count: 0, cached_bytes: 0, cached_entries_max };
        Self { state: WalState::default(), entries, segments: VecDeque::new(), offset: 0, checksum: 0 }
    }

    /// Starts a new segment, whose header has the given checksum.
    pub(super) fn start_segment(&mut self, number: u64, checksum: u32) {
        self.segments.push_back(Segment { number, highest_index: None });
        (self.offset, self.checksum) = (BLOCK_BYTES as u64, checksum);
    }

    /// Applies the next record. `end` is the write position after the record, and `written` is the position that the
    /// writer has reached.
    pub(super) fn apply_record(&mut self, record: Record, length: usize, checksum: u32, end: u64, written: u64) {
        let segment = self.segments.back_mut().expect("a record has a segment");
        let location =
            RecordLocation { segment: segment.number, offset: self.offset, length, prev_checksum: self.checksum };
        (self.offset, self.checksum) = (self.offset + length as u64, checksum);
        match record {
            Record::Entry(id, payload) => {
                segment.highest_index = segment.highest_index.max(Some(id.index()));
                self.state.last_log_id = Some(id);
                self.entries.push(id, payload, location, end, written);
            }
            Record::Truncate(last) => {
                self.entries.truncate_after(last);
                self.state.last_log_id = last;
            }
            Record::Purge(through) => {
                self.entries.purge(through);
                self.state.last_purged_id = Some(through);
                if self.state.last_log_id.is_none_or(|last| last.index() < through.index()) {
                    self.state.last_log_id = Some(through);
                }
            }
            Record::Vote(vote) => self.state.vote = Some(vote),
            Record::Commit(through) => self.state.committed_id = Some(through),
        }
    }

    /// Returns whether all unpurged entries are present. `before` is the last entry that precedes the oldest segment.
    pub(super) fn has_all_entries(&self, before: Option<StoredLogId>) -> bool {
        match self.state.last_purged_id {
            None => before.is_none(),
            purged => {
                purged == self.state.last_log_id
                    || self.entries.first_index().is_some_and(|first| is_next_index(purged, first))
            }
        }
    }
}

/// A write-ahead log stored in segment files.
pub(super) struct SegmentedWal {
    dir: PathBuf,
    limits: WalLimits,
    content: LogContents,
    /// Total size of the records appended since the log was opened.
    appended_bytes: u64,
    /// Data to be written by the next sync.
    pending_writes: Vec<SegmentWrite>,
    /// Segments to be freed by the next sync.
    freed_segments: Vec<u64>,
    writer: WalWriter,
}

impl SegmentedWal {
    /// Opens the log in `dir`, or creates one. The caller must have locked the data directory.
    pub(super) fn open(dir: &Path, limits: WalLimits) -> io::Result<Self> {
        let (content, unused) = replay::read_segments(dir, LogContents::new(limits.cached_entries))?;
        let writer = WalWriter::start(dir, unused, limits.segment_bytes)?;
        let mut log = Self {
            dir: dir.to_path_buf(),
            limits,
            content,
            appended_bytes: 0,
            pending_writes: Vec::new(),
            freed_segments: Vec::new(),
            writer,
        };
        // Always start a new segment, because nothing may be appended after a torn write from a crash.
        log.start_segment();
        Ok(log)
    }

    fn start_segment(&mut self) {
        let LogContents { state, segments, checksum, .. } = &self.content;
        let number = segments.back().map_or(1, |last| last.number + 1);
        let header = SegmentHeader { number, prev_checksum: *checksum, state: *state }.encode();
        self.content.start_segment(number, header.checksum);
        self.pending_writes.push(SegmentWrite { segment: number, starts_segment: true, bytes: header.bytes });
    }

    fn write(&mut self, record: Record) -> io::Result<()> {
        if self.content.offset >= self.limits.segment_bytes {
            self.start_segment();
        }
        if self.pending_writes.is_empty() {
            let segment = self.content.segments.back().expect("a segment is open").number;
            self.pending_writes.push(SegmentWrite { segment, starts_segment: false, bytes: Vec::new() });
        }
        let bytes = &mut self.pending_writes.last_mut().expect("it was just pushed").bytes;
        let before = bytes.len();
        let checksum = record.encode(self.content.checksum, bytes)?;
        let length = bytes.len() - before;
        self.appended_bytes += length as u64;
        self.content.apply_record(record, length, checksum, self.appended_bytes, self.writer.written_bytes());
        Ok(())
    }
}

/// Reads an entry's payload from disk. `open` caches the open segment file between calls.
fn read_entry(
    dir: &Path,
    entry: StoredLogId,
    location: RecordLocation,
    open: &mut Option<(u64, File)>,
) -> io::Result<StoredPayload> {
    let RecordLocation { segment: number, offset, length, prev_checksum } = location;
    let file = match open {
        Some((opened, file)) if *opened == number => file,
        _ => &open.insert((number, descriptors::retry_while_exhausted(|| File::open(segment_path(dir, number)))?)).1,
    };
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, offset)?;
    match Record::decode(&bytes, prev_checksum)? {
        Some((Record::Entry(id, payload), ..)) if id == entry => Ok(payload),
        _ => Err(corruption_error(format!("entry {} in {}", entry.index(), segment_path(dir, number).display()))),
    }
}

/// Returns whether `index` directly follows `last`. An empty log may start at any index.
pub(super) fn is_next_index(last: Option<StoredLogId>, index: u64) -> bool {
    last.is_none_or(|last| last.index() + 1 == index)
}

impl Wal for SegmentedWal {
    fn state(&self) -> WalState {
        self.content.state
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<StoredEntries> {
        if let Some(fetch) = self.prepare_disk_read(from, to, bytes_max) {
            return fetch();
        }
        let cached = |entry: &IndexedEntry| Some((entry.id, entry.payload.clone()?));
        Ok(self.content.entries.range(from, to, bytes_max).filter_map(cached).collect())
    }

    fn prepare_disk_read(&self, from: u64, to: u64, bytes_max: usize) -> Option<DiskRead> {
        let mut entries = self.content.entries.range(from, to, bytes_max).peekable();
        // Evicted entries form a prefix, so the whole range is cached if its first entry is.
        if entries.peek()?.payload.is_some() {
            return None;
        }
        let (dir, mut open) = (self.dir.clone(), None);
        let found: Vec<_> = entries.map(|entry| (entry.id, entry.location, entry.payload.clone())).collect();
        let read = move |(id, location, payload): (StoredLogId, RecordLocation, Option<StoredPayload>)| {
            Ok((id, payload.map_or_else(|| read_entry(&dir, id, location, &mut open), Ok)?))
        };
        Some(Box::new(move || found.into_iter().map(read).collect()))
    }

    fn purge_point_for_size(&self, bytes: u64) -> Option<u64> {
        let segments = &self.content.segments;
        let retained_count = usize::try_from(bytes / self.limits.segment_bytes).unwrap_or(usize::MAX).max(1);
        segments
            .iter()
            .take(segments.len().saturating_sub(retained_count))
            .filter_map(|segment| segment.highest_index)
            .max()
    }

    /// Fails if too much data is waiting to be written. A leader with a stalled disk keeps its leadership, because the
    /// followers can commit without it, so it would otherwise run out of memory.
    fn append(&mut self, entries: &mut dyn Iterator<Item = (StoredLogId, StoredPayload)>) -> io::Result<()> {
        let unwritten = self.appended_bytes - self.writer.written_bytes();
        if unwritten > self.limits.unwritten_bytes_max {
            let problem = format!("the disk cannot keep up: {unwritten} bytes of the log are waiting to be written");
            return Err(io::Error::new(io::ErrorKind::TimedOut, problem));
        }
        for (id, payload) in entries {
            let last = self.content.state.last_log_id;
            if !is_next_index(last, id.index()) || last > Some(id) {
                let (index, last) = (id.index(), super::describe_entry(last));
                let problem = format!("cannot append entry {index} after {last}: its index or term is out of order");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
            }
            self.write(Record::Entry(id, payload))?;
        }
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        let LogContents { state, entries, .. } = &self.content;
        let before = entries.first_index().and_then(|first| usize::try_from(from.checked_sub(first + 1)?).ok());
        let last = match before.and_then(|at| entries.entries.get(at)) {
            Some(entry) => Some(entry.id),
            None if entries.first_index() == Some(from) => state.last_purged_id,
            None => {
                let (purged, last) =
                    (super::describe_entry(state.last_purged_id), super::describe_entry(state.last_log_id));
                let problem =
                    format!("cannot truncate the log at entry {from}: no such entry (purged: {purged}, last: {last})");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
            }
        };
        self.write(Record::Truncate(last))
    }

    fn purge(&mut self, through: StoredLogId) -> io::Result<()> {
        if self.content.state.last_purged_id.is_some_and(|purged| purged.index() >= through.index()) {
            return Ok(());
        }
        self.write(Record::Purge(through))?;
        let segments = &mut self.content.segments;
        while segments.len() > 1 && segments[0].highest_index.is_none_or(|last| last <= through.index()) {
            self.freed_segments.extend(segments.pop_front().map(|segment| segment.number));
        }
        Ok(())
    }

    fn save_vote(&mut self, vote: StoredVote) -> io::Result<()> {
        self.write(Record::Vote(vote))
    }

    fn commit(&mut self, through: StoredLogId) -> io::Result<()> {
        self.write(Record::Commit(through))
    }

    fn sync(&mut self, completion: SyncCompletion) -> io::Result<()> {
        let (writes, freed_segments) =
            (std::mem::take(&mut self.pending_writes), std::mem::take(&mut self.freed_segments));
        self.writer.submit(WriteJob { writes, freed_segments, end_position: self.appended_bytes, completion })
    }
}
