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

use super::flusher::Synced;
use super::format::{BLOCK_BYTES, Header, Record, damaged};
use super::record::{StoredLogId, StoredPayload, StoredVote};
use super::replay;
use super::wal::{Fetch, StoredEntries, Wal, WalState};
use super::writer::{Job, Part, Writer};
use crate::storage::descriptors;

/// Bytes of payloads that are kept in memory, at most.
const CACHE_BYTES: usize = 32 << 20;

/// What tests make small.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    /// A file is left for the next once it has more.
    pub(super) file_bytes: u64,
    /// Entries whose payload is kept in memory, at most.
    pub(super) cached_entries: usize,
    /// Records that wait for the disk, at most.
    pub(super) unwritten_bytes_max: u64,
}

/// The file of a number.
pub(super) fn path_of(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016}.wal"))
}

/// Where a record lies.
#[derive(Debug, Clone, Copy)]
struct Location {
    file: u64,
    offset: u64,
    length: usize,
    /// The checksum that its own goes on from.
    follows: u32,
}

#[derive(Debug)]
struct Entry {
    id: StoredLogId,
    location: Location,
    /// How much will have been written once this is.
    written: u64,
    /// None: it has to be read.
    payload: Option<StoredPayload>,
}

/// The entries of the log. Those of which the payload is not in memory come first.
#[derive(Debug)]
struct Entries {
    all: VecDeque<Entry>,
    cold: usize,
    cached_bytes: usize,
    cached_max: usize,
}

impl Entries {
    fn first(&self) -> Option<u64> {
        self.all.front().map(|entry| entry.id.index())
    }

    /// Those with these indexes, up to `bytes_max` of records but at least one.
    fn between(&self, from: u64, to: u64, bytes_max: usize) -> impl Iterator<Item = &Entry> {
        let skip = from.saturating_sub(self.first().unwrap_or(0));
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
    fn push(&mut self, id: StoredLogId, payload: StoredPayload, location: Location, end: u64, written: u64) {
        self.cached_bytes += payload.len();
        self.all.push_back(Entry { id, location, written: end, payload: Some(payload) });
        while self.all.len() - self.cold > self.cached_max || self.cached_bytes > CACHE_BYTES {
            let Some(oldest) = self.all.get_mut(self.cold).filter(|entry| entry.written <= written) else { return };
            self.cached_bytes -= oldest.payload.take().map_or(0, |payload| payload.len());
            self.cold += 1;
        }
    }

    /// Removes those after this one, or all.
    fn cut_back(&mut self, last: Option<StoredLogId>) {
        let next = last.map_or(0, |last| last.index() + 1);
        while self.all.back().is_some_and(|entry| entry.id.index() >= next) {
            self.forget(VecDeque::pop_back);
        }
        self.cold = self.cold.min(self.all.len());
    }

    fn purge(&mut self, through: StoredLogId) {
        while self.first().is_some_and(|first| first <= through.index()) {
            self.forget(VecDeque::pop_front);
            self.cold = self.cold.saturating_sub(1);
        }
    }

    fn forget(&mut self, pop: impl FnOnce(&mut VecDeque<Entry>) -> Option<Entry>) {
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
pub(super) struct Content {
    pub(super) state: WalState,
    entries: Entries,
    /// From the oldest on.
    pub(super) segments: VecDeque<Segment>,
    /// Where the records of the last one end.
    pub(super) offset: u64,
    /// The checksum of the last record.
    pub(super) checksum: u32,
}

impl Content {
    pub(super) fn new(cached_entries: usize) -> Self {
        let entries = Entries { all: VecDeque::new(), cold: 0, cached_bytes: 0, cached_max: cached_entries };
        Self { state: WalState::default(), entries, segments: VecDeque::new(), offset: 0, checksum: 0 }
    }

    /// Goes on in another file, whose header has this checksum.
    pub(super) fn begin_file(&mut self, number: u64, checksum: u32) {
        self.segments.push_back(Segment { number, last: None });
        (self.offset, self.checksum) = (BLOCK_BYTES as u64, checksum);
    }

    /// Takes in the next record. It can be read from the files once `end` bytes are written. `written` bytes are
    /// written now.
    pub(super) fn add(&mut self, record: Record, length: usize, checksum: u32, end: u64, written: u64) {
        let segment = self.segments.back_mut().expect("records lie in a file");
        let location = Location { file: segment.number, offset: self.offset, length, follows: self.checksum };
        (self.offset, self.checksum) = (self.offset + length as u64, checksum);
        match record {
            Record::Entry(id, payload) => {
                segment.last = segment.last.max(Some(id.index()));
                self.state.last = Some(id);
                self.entries.push(id, payload, location, end, written);
            }
            Record::CutBack(last) => {
                self.entries.cut_back(last);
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
    pub(super) fn is_whole(&self, before: Option<StoredLogId>) -> bool {
        match self.state.purged {
            None => before.is_none(),
            purged => purged == self.state.last || self.entries.first().is_some_and(|first| follows(purged, first)),
        }
    }
}

/// The log in files, as described above.
pub(super) struct Segments {
    dir: PathBuf,
    file_bytes: u64,
    content: Content,
    /// Bytes of all records since this was opened.
    recorded: u64,
    unwritten_bytes_max: u64,
    /// What the next sync writes.
    pending: Vec<Part>,
    /// Files that it frees.
    freed: Vec<u64>,
    writer: Writer,
}

impl Segments {
    /// Reads the log in this folder, or begins one. The data folder is this process's alone.
    pub(super) fn open(dir: &Path, sizes: Sizes) -> io::Result<Self> {
        let (content, unused) = replay::read(dir, Content::new(sizes.cached_entries))?;
        let writer = Writer::start(dir, unused, sizes.file_bytes)?;
        let mut log = Self {
            dir: dir.to_path_buf(),
            file_bytes: sizes.file_bytes,
            content,
            recorded: 0,
            unwritten_bytes_max: sizes.unwritten_bytes_max,
            pending: Vec::new(),
            freed: Vec::new(),
            writer,
        };
        // A new file, because nothing may be written after what a crash left.
        log.begin_file();
        Ok(log)
    }

    fn begin_file(&mut self) {
        let Content { state, segments, checksum, .. } = &self.content;
        let number = segments.back().map_or(1, |last| last.number + 1);
        let header = Header { number, follows: *checksum, state: *state }.encode();
        self.content.begin_file(number, header.checksum);
        self.pending.push(Part { file: number, begins: true, bytes: header.bytes });
    }

    fn write(&mut self, record: Record) -> io::Result<()> {
        if self.content.offset >= self.file_bytes {
            self.begin_file();
        }
        if self.pending.is_empty() {
            let file = self.content.segments.back().expect("there is a file to write to").number;
            self.pending.push(Part { file, begins: false, bytes: Vec::new() });
        }
        let bytes = &mut self.pending.last_mut().expect("it was put there just now").bytes;
        let before = bytes.len();
        let checksum = record.encode(self.content.checksum, bytes)?;
        let length = bytes.len() - before;
        self.recorded += length as u64;
        self.content.add(record, length, checksum, self.recorded, self.writer.written());
        Ok(())
    }
}

/// Reads the entry that lies there. `open` is the file of the one before it.
fn read_entry(
    dir: &Path,
    entry: StoredLogId,
    location: Location,
    open: &mut Option<(u64, File)>,
) -> io::Result<StoredPayload> {
    let Location { file: number, offset, length, follows } = location;
    let file = match open {
        Some((opened, file)) if *opened == number => file,
        _ => &open.insert((number, descriptors::wait_for_one(|| File::open(path_of(dir, number)))?)).1,
    };
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, offset)?;
    match Record::decode(&bytes, follows)? {
        Some((Record::Entry(id, payload), ..)) if id == entry => Ok(payload),
        _ => Err(damaged(format!("entry {} in {}", entry.index(), path_of(dir, number).display()))),
    }
}

/// Whether this index comes next. A log may begin anywhere.
pub(super) fn follows(last: Option<StoredLogId>, index: u64) -> bool {
    last.is_none_or(|last| last.index() + 1 == index)
}

fn refused<T>(what: String) -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::InvalidInput, what))
}

impl Wal for Segments {
    fn state(&self) -> WalState {
        self.content.state
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<StoredEntries> {
        if let Some(fetch) = self.fetch(from, to, bytes_max) {
            return fetch();
        }
        let kept = |entry: &Entry| Some((entry.id, entry.payload.clone()?));
        Ok(self.content.entries.between(from, to, bytes_max).filter_map(kept).collect())
    }

    fn fetch(&self, from: u64, to: u64, bytes_max: usize) -> Option<Fetch> {
        let mut entries = self.content.entries.between(from, to, bytes_max).peekable();
        // Those that are not in memory come first.
        if entries.peek()?.payload.is_some() {
            return None;
        }
        let (dir, mut open) = (self.dir.clone(), None);
        let found: Vec<_> = entries.map(|entry| (entry.id, entry.location, entry.payload.clone())).collect();
        let read = move |(id, location, payload): (StoredLogId, Location, Option<StoredPayload>)| {
            Ok((id, payload.map_or_else(|| read_entry(&dir, id, location, &mut open), Ok)?))
        };
        Some(Box::new(move || found.into_iter().map(read).collect()))
    }

    fn last_beyond(&self, bytes: u64) -> Option<u64> {
        let segments = &self.content.segments;
        let kept = usize::try_from(bytes / self.file_bytes).unwrap_or(usize::MAX).max(1);
        segments.iter().take(segments.len().saturating_sub(kept)).filter_map(|segment| segment.last).max()
    }

    /// Fails if the disk is too far behind. A leader with such a disk goes on leading, because the others commit
    /// without it. Without this bound it would run out of memory.
    fn append(&mut self, entries: &mut dyn Iterator<Item = (StoredLogId, StoredPayload)>) -> io::Result<()> {
        let unwritten = self.recorded - self.writer.written();
        if unwritten > self.unwritten_bytes_max {
            let problem = format!("the disk cannot keep up: {unwritten} bytes of the log are waiting to be written");
            return Err(io::Error::new(io::ErrorKind::TimedOut, problem));
        }
        for (id, payload) in entries {
            let last = self.content.state.last;
            if !follows(last, id.index()) || last > Some(id) {
                let (index, last) = (id.index(), super::entry(last));
                return refused(format!("cannot append entry {index} after {last}: its index or term is out of order"));
            }
            self.write(Record::Entry(id, payload))?;
        }
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        let Content { state, entries, .. } = &self.content;
        let before = entries.first().and_then(|first| usize::try_from(from.checked_sub(first + 1)?).ok());
        let last = match before.and_then(|at| entries.all.get(at)) {
            Some(entry) => Some(entry.id),
            None if entries.first() == Some(from) => state.purged,
            None => {
                return refused(format!(
                    "cannot truncate the log at entry {from}: no such entry (purged: {}, last: {})",
                    super::entry(state.purged),
                    super::entry(state.last)
                ));
            }
        };
        self.write(Record::CutBack(last))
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

    fn sync(&mut self, done: Synced) -> io::Result<()> {
        let (parts, freed) = (std::mem::take(&mut self.pending), std::mem::take(&mut self.freed));
        self.writer.write(Job { parts, freed, written: self.recorded, done })
    }
}
