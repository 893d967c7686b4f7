//! The durability marker, which records the vote and the last acknowledged entry outside the log.
//!
//! Corruption in the newest segment looks like the end of the log, so acknowledged entries or the vote could be lost
//! silently. Both are therefore also recorded here after each fsync of the log. A log that is behind the marker at
//! startup is corrupt, and the node must not vote with it.
//!
//! The marker is not synced on every append. After a power failure it may be older than the log, but never newer. If
//! the log is corrupted at the same time, the loss of entries after the marker goes undetected.
//!
//! Before the log is truncated deliberately, the marker is lowered.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use leasehold_failpoints::failpoint;

use super::record::{StoredLogId, StoredVote};

/// Size of a slot. Two slots are written alternately, so that a torn write leaves one of them intact.
pub(super) const SLOT_BYTES: usize = 64;
const SLOTS: u64 = 2;
/// The size of both slots. Any bytes after them are ignored.
const FILE_BYTES_MAX: usize = SLOT_BYTES * SLOTS as usize;
/// Size of the version, sequence number, presence flags, log id and vote. The CRC follows them.
pub(super) const CONTENT_BYTES: usize = 1 + 8 + 1 + 24 + 24;
const VERSION: u8 = 1;
const HAS_LOG_ID: u8 = 1;
const HAS_VOTE: u8 = 2;

/// The log's last acknowledged state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct DurabilityMarker {
    pub(super) last_log_id: Option<StoredLogId>,
    pub(super) vote: Option<StoredVote>,
}

/// Storage for the durability marker: a file, or a substitute in a simulation.
pub trait MarkerStorage: Send + 'static {
    /// Reads the entire contents.
    fn read(&self) -> io::Result<Vec<u8>>;
    /// Writes `bytes` at `offset`. They become durable with the next [`MarkerStorage::sync`].
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes all previous writes durable.
    fn sync(&mut self) -> io::Result<()>;
}

impl MarkerStorage for File {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.metadata()?.len()).unwrap_or(usize::MAX).min(FILE_BYTES_MAX)];
        self.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Opens or creates the marker file.
pub(crate) fn open(path: &Path) -> io::Result<Box<dyn MarkerStorage>> {
    let file = File::options().create(true).truncate(false).read(true).write(true).open(path)?;
    Ok(Box::new(file))
}

pub(super) struct MarkerFile {
    file: Box<dyn MarkerStorage>,
    sequence: u64,
    marker: DurabilityMarker,
}

impl MarkerFile {
    /// Reads the newest valid slot. A non-empty file without a valid slot is corrupt. `path` is only used in error
    /// messages.
    pub(super) fn open(file: Box<dyn MarkerStorage>, path: &Path) -> io::Result<Self> {
        let bytes = file.read()?;
        let mut newest: Option<(u64, DurabilityMarker)> = None;
        for slot in bytes.as_chunks::<SLOT_BYTES>().0 {
            if let Some((sequence, marker)) = decode(slot)?
                && newest.is_none_or(|(newest_sequence, _)| newest_sequence < sequence)
            {
                newest = Some((sequence, marker));
            }
        }
        match newest {
            Some((sequence, marker)) => Ok(Self { file, sequence, marker }),
            None if bytes.is_empty() => Ok(Self { file, sequence: 0, marker: DurabilityMarker::default() }),
            None => Err(corruption_error(format!("{} is corrupt", path.display()))),
        }
    }

    pub(super) fn get(&self) -> DurabilityMarker {
        self.marker
    }

    /// Records a durable state of the log. This is a single write to the page cache, without a sync.
    pub(super) fn set(&mut self, marker: DurabilityMarker) -> io::Result<()> {
        if marker == self.marker {
            return Ok(());
        }
        self.write(marker)
    }

    /// Writes the current marker again, and syncs it.
    pub(super) fn rewrite(&mut self) -> io::Result<()> {
        self.write(self.marker)?;
        self.file.sync()
    }

    fn write(&mut self, marker: DurabilityMarker) -> io::Result<()> {
        self.sequence += 1;
        let bytes = encode(self.sequence, marker);
        failpoint!("mark::write::before")?;
        self.file.write_at(&bytes, self.sequence % SLOTS * SLOT_BYTES as u64)?;
        self.marker = marker;
        Ok(())
    }

    /// Like `set`, but also syncs the file. Used for votes and before the log is truncated.
    pub(super) fn set_durably(&mut self, marker: DurabilityMarker) -> io::Result<()> {
        if marker == self.marker {
            return Ok(());
        }
        self.set(marker)?;
        if failpoint!("mark::sync::before", step)? {
            self.file.sync()?;
        }
        failpoint!("mark::sync::after")
    }
}

pub(super) fn encode(sequence: u64, marker: DurabilityMarker) -> [u8; SLOT_BYTES] {
    let flags =
        if marker.last_log_id.is_some() { HAS_LOG_ID } else { 0 } | if marker.vote.is_some() { HAS_VOTE } else { 0 };
    let mut content = vec![VERSION];
    content.extend_from_slice(&sequence.to_le_bytes());
    content.push(flags);
    match marker.last_log_id {
        Some(last) => last.write_to(&mut content),
        None => content.extend_from_slice(&[0; 24]),
    }
    match marker.vote {
        Some(vote) => vote.write_to(&mut content),
        None => content.extend_from_slice(&[0; 24]),
    }
    let mut bytes = [0; SLOT_BYTES];
    bytes[..CONTENT_BYTES].copy_from_slice(&content);
    bytes[CONTENT_BYTES..CONTENT_BYTES + 4].copy_from_slice(&crc32fast::hash(&content).to_le_bytes());
    bytes
}

/// Returns `None` if the slot is torn or was never written.
pub(super) fn decode(bytes: &[u8; SLOT_BYTES]) -> io::Result<Option<(u64, DurabilityMarker)>> {
    let (content, rest) = bytes.split_at(CONTENT_BYTES);
    if crc32fast::hash(content).to_le_bytes() != rest[..4] || content[0] == 0 {
        return Ok(None);
    }
    if content[0] != VERSION {
        return Err(corruption_error(format!(
            "the commit marker has format version {}, but this build supports only version {VERSION}",
            content[0]
        )));
    }
    let sequence = u64::from_le_bytes(content[1..9].try_into().map_err(io::Error::other)?);
    let flags = content[9];
    let last_log_id = StoredLogId::read_from(&mut &content[10..34])?;
    let vote = StoredVote::read_from(&mut &content[34..58])?;
    let (last_log_id, vote) =
        ((flags & HAS_LOG_ID != 0).then_some(last_log_id), (flags & HAS_VOTE != 0).then_some(vote));
    Ok(Some((sequence, DurabilityMarker { last_log_id, vote })))
}

fn corruption_error(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}
