//! What the log is known to have had: the vote, and the last entry that was acknowledged.
//!
//! Damage in the newest file of the log looks like the end of the log. The tail vanishes without an error, and with it
//! entries that this node acknowledged, or its vote. So both are also noted here, after each fsync of the log. A log
//! that comes back with less was damaged, and the node does not vote from it.
//!
//! The mark itself is not synced with every append. After a power cut it may be older than the log, but never newer. If
//! the log was damaged as well, the loss of what came after the mark is not noticed.
//!
//! When the log is cut back on purpose, the mark is cut back first.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use leasehold_failpoints::failpoint;

use super::record::{StoredLogId, StoredVote};

/// Two slots are written in turn, so that a torn write leaves the other one.
pub(super) const SLOT_BYTES: usize = 64;
const SLOTS: u64 = 2;
/// What lies behind the slots is not looked at.
const BYTES_MAX: usize = SLOT_BYTES * SLOTS as usize;
/// Version, sequence number, presence flags, log id, vote; the CRC follows.
pub(super) const CONTENT_BYTES: usize = 1 + 8 + 1 + 24 + 24;
const VERSION: u8 = 1;
const HAS_LAST: u8 = 1;
const HAS_VOTE: u8 = 2;

/// The log's last acknowledged state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct DurabilityMarker {
    pub(super) last: Option<StoredLogId>,
    pub(super) vote: Option<StoredVote>,
}

/// The bytes of the mark: a file, or what a simulation puts in its place.
pub trait MarkerStorage: Send + 'static {
    /// All of them.
    fn read(&self) -> io::Result<Vec<u8>>;
    /// Writes at an offset; durable with the next [`MarkerStorage::sync`].
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes them durable.
    fn sync(&mut self) -> io::Result<()>;
}

impl MarkerStorage for File {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.metadata()?.len()).unwrap_or(usize::MAX).min(BYTES_MAX)];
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

/// Opens or makes the real file.
pub(crate) fn open(path: &Path) -> io::Result<Box<dyn MarkerStorage>> {
    let file = File::options().create(true).truncate(false).read(true).write(true).open(path)?;
    Ok(Box::new(file))
}

/// The file that holds the mark.
pub(super) struct MarkerFile {
    file: Box<dyn MarkerStorage>,
    sequence: u64,
    marker: DurabilityMarker,
}

impl MarkerFile {
    /// Reads the mark. A file without a whole slot is an error: it was damaged. `path` is what errors name.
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

    /// Notes a state of the log that is durable. Cheap: one write into the page cache.
    pub(super) fn set(&mut self, marker: DurabilityMarker) -> io::Result<()> {
        if marker == self.marker {
            return Ok(());
        }
        self.sequence += 1;
        let bytes = encode(self.sequence, marker);
        failpoint!("mark::write::before")?;
        self.file.write_at(&bytes, self.sequence % SLOTS * SLOT_BYTES as u64)?;
        self.marker = marker;
        Ok(())
    }

    /// The same, durably: before the log is cut back, and for votes.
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
    let flags = if marker.last.is_some() { HAS_LAST } else { 0 } | if marker.vote.is_some() { HAS_VOTE } else { 0 };
    let mut content = vec![VERSION];
    content.extend_from_slice(&sequence.to_le_bytes());
    content.push(flags);
    match marker.last {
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

/// None for a slot that was never written, or torn.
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
    let last = StoredLogId::read_from(&mut &content[10..34])?;
    let vote = StoredVote::read_from(&mut &content[34..58])?;
    let marker = DurabilityMarker {
        last: (flags & HAS_LAST != 0).then_some(last),
        vote: (flags & HAS_VOTE != 0).then_some(vote),
    };
    Ok(Some((sequence, marker)))
}

fn corruption_error(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}
