//! The log in files that are written in place: entries and votes, one after the other.
//!
//! With a file that grows, each fsync has to write the length of the file, too. An fsync through the page cache also
//! takes longer than a write that goes straight to the disk. So a file is longer than what it holds, and
//! [`super::writer`] writes whole blocks into it. No library for Raft logs that we know does this. That is why this
//! log is our own.
//!
//! What a file holds ends at the first record that does not fit the one before it: the checksum of each record goes on
//! from the last one.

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

/// Bytes of payloads that are kept in memory, at most.
const CACHE_BYTES: usize = 32 << 20;

/// What tests make small.
#[derive(Debug, Clone, Copy)]
pub(super) struct WalLimits {
    /// A file is left for the next once it has more.
    pub(super) segment_bytes: u64,
    /// Entries whose payload is kept in memory, at most.
    pub(super) cached_entries: usize,
    /// Records that wait for the disk, at most.
    pub(super) unwritten_bytes_max: u64,
}

/// The file of a number.
pub(super) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016}.wal"))
}

/// Where a record lies.
#[derive(Debug, Clone, Copy)]
struct RecordLocation {
    segment: u64,
    offset: u64,
    length: usize,
    /// The checksum that its own goes on from.
    prev_checksum: u32,
}

#[derive(Debug)]
struct IndexedEntry {
    id: StoredLogId,
    location: RecordLocation,
    /// How much will have been written once this is.
    end_position: u64,
    /// None: it has to be read.
    payload: Option<StoredPayload>,
}

/// The entries of the log. Those of which the payload is not in memory come first.
#[derive(Debug)]
struct EntryIndex {
    all: VecDeque<IndexedEntry>,
    evicted_count: usize,
    cached_bytes: usize,
    cached_max: usize,
}

impl EntryIndex {
    fn first_index(&self) -> Option<u64> {
        self.all.front().map(|entry| entry.id.index())
    }

    /// Those with these indexes, up to `bytes_max` of records but at least one.
    fn range(&self, from: u64, to: u64, bytes_max: usize) -> impl Iterator<Item = &IndexedEntry> {
        let skip = from.saturating_sub(self.first_index().unwrap_or(0));
        let mut bytes = 0_usize;
        let entries = self.all.iter().skip(usize::try_from(skip).unwrap_or(usize::MAX));
        entries.take_while(move |entry| {
            let is_first = bytes == 0;
            bytes = bytes.saturating_add(entry.location.length);
            entry.id.index() < to && (is_first || bytes <= bytes_max)
        })
    }

    /// Adds an entry. If there are too many payloads in memory, it forgets the oldest ones that `written` says can be
    /// read from the files.
    fn push(&mut self, id: StoredLogId, payload: StoredPayload, location: RecordLocation, end: u64, written: u64) {
        self.cached_bytes += payload.len();
        self.all.push_back(IndexedEntry { id, location, end_position: end, payload: Some(payload) });
        while self.all.len() - self.evicted_count > self.cached_max || self.cached_bytes > CACHE_BYTES {
            let Some(oldest) = self.all.get_mut(self.evicted_count).filter(|entry| entry.end_position <= written)
            else {
                return;
            };
            self.cached_bytes -= oldest.payload.take().map_or(0, |payload| payload.len());
            self.evicted_count += 1;
        }
    }

    /// Removes those after this one, or all.
    fn truncate_after(&mut self, last: Option<StoredLogId>) {
        let next = last.map_or(0, |last| last.index() + 1);
        while self.all.back().is_some_and(|entry| entry.id.index() >= next) {
            self.remove_with(VecDeque::pop_back);
        }
        self.evicted_count = self.evicted_count.min(self.all.len());
    }

    fn purge(&mut self, through: StoredLogId) {
        while self.first_index().is_some_and(|first| first <= through.index()) {
            self.remove_with(VecDeque::pop_front);
            self.evicted_count = self.evicted_count.saturating_sub(1);
        }
    }

    fn remove_with(&mut self, pop: impl FnOnce(&mut VecDeque<IndexedEntry>) -> Option<IndexedEntry>) {
        self.cached_bytes -= pop(&mut self.all).and_then(|entry| entry.payload).map_or(0, |payload| payload.len());
    }
}

/// A file that holds something.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    pub(super) number: u64,
    /// The greatest index of its entries, of those that were cut back too.
    last: Option<u64>,
}

/// What the files hold.
#[derive(Debug)]
pub(super) struct LogContents {
    pub(super) state: WalState,
    entries: EntryIndex,
    /// From the oldest on.
    pub(super) segments: VecDeque<Segment>,
    /// Where the records of the last one end.
    pub(super) offset: u64,
    /// The checksum of the last record.
    pub(super) checksum: u32,
}

impl LogContents {
    pub(super) fn new(cached_entries: usize) -> Self {
        let entries =
            EntryIndex { all: VecDeque::new(), evicted_count: 0, cached_bytes: 0, cached_max: cached_entries };
        Self { state: WalState::default(), entries, segments: VecDeque::new(), offset: 0, checksum: 0 }
    }

    /// Goes on in another file, whose header has this checksum.
    pub(super) fn start_segment(&mut self, number: u64, checksum: u32) {
        self.segments.push_back(Segment { number, last: None });
        (self.offset, self.checksum) = (BLOCK_BYTES as u64, checksum);
    }

    /// Takes in the next record. It can be read from the files once `end` bytes are written. `written` bytes are
    /// written now.
    pub(super) fn apply_record(&mut self, record: Record, length: usize, checksum: u32, end: u64, written: u64) {
        let segment = self.segments.back_mut().expect("records lie in a file");
        let location =
            RecordLocation { segment: segment.number, offset: self.offset, length, prev_checksum: self.checksum };
        (self.offset, self.checksum) = (self.offset + length as u64, checksum);
        match record {
            Record::Entry(id, payload) => {
                segment.last = segment.last.max(Some(id.index()));
                self.state.last = Some(id);
                self.entries.push(id, payload, location, end, written);
            }
            Record::Truncate(last) => {
                self.entries.truncate_after(last);
                self.state.last = last;
            }
            Record::Purge(through) => {
                self.entries.purge(through);
                self.state.purged = Some(through);
                if self.state.last.is_none_or(|last| last.index() < through.index()) {
                    self.state.last = Some(through);
                }
            }
            Record::Vote(vote) => self.state.vote = Some(vote),
            Record::Commit(through) => self.state.committed = Some(through),
        }
    }

    /// Whether all entries are there that were not purged, when the oldest file began after this one.
    pub(super) fn is_complete(&self, before: Option<StoredLogId>) -> bool {
        match self.state.purged {
            None => before.is_none(),
            purged => {
                purged == self.state.last
                    || self.entries.first_index().is_some_and(|first| is_next_index(purged, first))
            }
        }
    }
}

/// The log in files, as described above.
pub(super) struct SegmentedWal {
    dir: PathBuf,
    segment_bytes: u64,
    content: LogContents,
    /// Bytes of all records since this was opened.
    appended_bytes: u64,
    unwritten_bytes_max: u64,
    /// What the next sync writes.
    pending: Vec<SegmentWrite>,
    /// Files that it frees.
    freed: Vec<u64>,
    writer: WalWriter,
}

impl SegmentedWal {
    /// Reads the log in this folder, or begins one. The data folder is this process's alone.
    pub(super) fn open(dir: &Path, limits: WalLimits) -> io::Result<Self> {
        let (content, unused) = replay::read(dir, LogContents::new(limits.cached_entries))?;
        let writer = WalWriter::start(dir, unused, limits.segment_bytes)?;
        let mut log = Self {
            dir: dir.to_path_buf(),
            segment_bytes: limits.segment_bytes,
            content,
            appended_bytes: 0,
            unwritten_bytes_max: limits.unwritten_bytes_max,
            pending: Vec::new(),
            freed: Vec::new(),
            writer,
        };
        // A new file, because nothing may be written after what a crash left.
        log.start_segment();
        Ok(log)
    }

    fn start_segment(&mut self) {
        let LogContents { state, segments, checksum, .. } = &self.content;
        let number = segments.back().map_or(1, |last| last.number + 1);
        let header = SegmentHeader { number, prev_checksum: *checksum, state: *state }.encode();
        self.content.start_segment(number, header.checksum);
        self.pending.push(SegmentWrite { segment: number, starts_segment: true, bytes: header.bytes });
    }

    fn write(&mut self, record: Record) -> io::Result<()> {
        if self.content.offset >= self.segment_bytes {
            self.start_segment();
        }
        if self.pending.is_empty() {
            let segment = self.content.segments.back().expect("there is a file to write to").number;
            self.pending.push(SegmentWrite { segment, starts_segment: false, bytes: Vec::new() });
        }
        let bytes = &mut self.pending.last_mut().expect("it was put there just now").bytes;
        let before = bytes.len();
        let checksum = record.encode(self.content.checksum, bytes)?;
        let length = bytes.len() - before;
        self.appended_bytes += length as u64;
        self.content.apply_record(record, length, checksum, self.appended_bytes, self.writer.written_bytes());
        Ok(())
    }
}

/// Reads the entry that lies there. `open` is the file of the one before it.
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

/// Whether this index comes next. A log may begin anywhere.
pub(super) fn is_next_index(last: Option<StoredLogId>, index: u64) -> bool {
    last.is_none_or(|last| last.index() + 1 == index)
}

fn invalid_input<T>(what: String) -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::InvalidInput, what))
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
        // Those that are not in memory come first.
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
        let cached = usize::try_from(bytes / self.segment_bytes).unwrap_or(usize::MAX).max(1);
        segments.iter().take(segments.len().saturating_sub(cached)).filter_map(|segment| segment.last).max()
    }

    /// Fails if the disk is too far behind. A leader with such a disk goes on leading, because the others commit
    /// without it. Without this bound it would run out of memory.
    fn append(&mut self, entries: &mut dyn Iterator<Item = (StoredLogId, StoredPayload)>) -> io::Result<()> {
        let unwritten = self.appended_bytes - self.writer.written_bytes();
        if unwritten > self.unwritten_bytes_max {
            let problem = format!("the disk cannot keep up: {unwritten} bytes of the log are waiting to be written");
            return Err(io::Error::new(io::ErrorKind::TimedOut, problem));
        }
        for (id, payload) in entries {
            let last = self.content.state.last;
            if !is_next_index(last, id.index()) || last > Some(id) {
                let (index, last) = (id.index(), super::describe_entry(last));
                return invalid_input(format!(
                    "cannot append entry {index} after {last}: its index or term is out of order"
                ));
            }
            self.write(Record::Entry(id, payload))?;
        }
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        let LogContents { state, entries, .. } = &self.content;
        let before = entries.first_index().and_then(|first| usize::try_from(from.checked_sub(first + 1)?).ok());
        let last = match before.and_then(|at| entries.all.get(at)) {
            Some(entry) => Some(entry.id),
            None if entries.first_index() == Some(from) => state.purged,
            None => {
                return invalid_input(format!(
                    "cannot truncate the log at entry {from}: no such entry (purged: {}, last: {})",
                    super::describe_entry(state.purged),
                    super::describe_entry(state.last)
                ));
            }
        };
        self.write(Record::Truncate(last))
    }

    fn purge(&mut self, through: StoredLogId) -> io::Result<()> {
        if self.content.state.purged.is_some_and(|purged| purged.index() >= through.index()) {
            return Ok(());
        }
        self.write(Record::Purge(through))?;
        let segments = &mut self.content.segments;
        while segments.len() > 1 && segments[0].last.is_none_or(|last| last <= through.index()) {
            self.freed.extend(segments.pop_front().map(|segment| segment.number));
        }
        Ok(())
    }

    fn save_vote(&mut self, vote: StoredVote) -> io::Result<()> {
        self.write(Record::Vote(vote))
    }

    fn commit(&mut self, through: StoredLogId) -> io::Result<()> {
        self.write(Record::Commit(through))
    }

    fn sync(&mut self, done: SyncCompletion) -> io::Result<()> {
        let (writes, freed) = (std::mem::take(&mut self.pending), std::mem::take(&mut self.freed));
        self.writer.write(WriteJob { writes, freed, end_position: self.appended_bytes, done })
    }
}
