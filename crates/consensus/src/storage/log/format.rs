//! The on-disk format of a log segment: one header block, followed by records.

use std::io;

use leasehold_state_machine::codec;

use super::record::{StoredLogId, StoredPayload, StoredVote};
use super::wal::WalState;

/// The unit of disk writes.
pub(super) const BLOCK_BYTES: usize = 4_096;
const MAGIC: [u8; 8] = *b"LHLOGSEG";
const VERSION: u8 = 1;
/// Size of a record's prefix, which holds the length of the body and the checksum.
pub(super) const RECORD_PREFIX_BYTES: usize = 8;

/// The header of a segment, with the state of the log when the segment was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) number: u64,
    /// The checksum of the last record in the previous segment.
    pub(super) prev_checksum: u32,
    pub(super) state: WalState,
}

pub(super) struct EncodedHeader {
    pub(super) bytes: Vec<u8>,
    /// The header's checksum, which seeds the checksum of the first record.
    pub(super) checksum: u32,
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> EncodedHeader {
        let mut bytes = Vec::with_capacity(BLOCK_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.push(VERSION);
        bytes.extend_from_slice(&self.number.to_le_bytes());
        bytes.extend_from_slice(&self.prev_checksum.to_le_bytes());
        for id in [self.state.last_log_id, self.state.last_purged_id, self.state.committed_id] {
            write_log_id(id, &mut bytes);
        }
        bytes.push(u8::from(self.state.vote.is_some()));
        if let Some(vote) = self.state.vote {
            vote.write_to(&mut bytes);
        }
        let checksum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes.resize(BLOCK_BYTES, 0);
        EncodedHeader { bytes, checksum }
    }

    /// Returns the header and its checksum, which seeds the checksum of the first record. Returns `None` if no header
    /// was ever written.
    pub(super) fn decode(block: &[u8]) -> io::Result<Option<(Self, u32)>> {
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let mut bytes = block;
        if read_array(&mut bytes)? != MAGIC {
            return Err(corruption_error("invalid log file header".to_owned()));
        }
        let [version] = read_array(&mut bytes)?;
        if version != VERSION {
            let problem = format!("unknown format version {version} (this build supports only {VERSION})");
            return Err(corruption_error(problem));
        }
        let number = u64::from_le_bytes(read_array(&mut bytes)?);
        let prev_checksum = u32::from_le_bytes(read_array(&mut bytes)?);
        let (last_log_id, last_purged_id, committed_id) =
            (read_log_id(&mut bytes)?, read_log_id(&mut bytes)?, read_log_id(&mut bytes)?);
        let vote = read_flag(&mut bytes)?.then(|| StoredVote::read_from(&mut bytes)).transpose()?;
        let checksum = crc32fast::hash(&block[..block.len() - bytes.len()]);
        if u32::from_le_bytes(read_array(&mut bytes)?) != checksum || bytes.iter().any(|byte| *byte != 0) {
            return Err(corruption_error("invalid log file header".to_owned()));
        }
        Ok(Some((
            Self { number, prev_checksum, state: WalState { last_log_id, last_purged_id, committed_id, vote } },
            checksum,
        )))
    }
}

/// A record in the write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Record {
    Entry(StoredLogId, StoredPayload),
    /// Removes all entries after the given one.
    Truncate(Option<StoredLogId>),
    Purge(StoredLogId),
    Vote(StoredVote),
    Commit(StoredLogId),
}

impl Record {
    /// Appends the encoded record to `out` and returns its checksum, which is chained from that of the previous record.
    /// Leaves `out` unchanged on error.
    pub(super) fn encode(&self, prev_checksum: u32, out: &mut Vec<u8>) -> io::Result<u32> {
        if let Self::Entry(_, payload) = self
            && payload.len() > codec::VALUE_BYTES_MAX
        {
            let (length, max) = (payload.len(), codec::VALUE_BYTES_MAX);
            let problem = format!("an entry is {length} bytes long, but the maximum is {max}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
        }
        let start = out.len();
        out.extend_from_slice(&[0; RECORD_PREFIX_BYTES]);
        match self {
            Self::Entry(id, payload) => {
                out.push(1);
                id.write_to(out);
                payload.write_to(out);
            }
            Self::Truncate(last) => {
                out.push(2);
                write_log_id(*last, out);
            }
            Self::Purge(through) => {
                out.push(3);
                through.write_to(out);
            }
            Self::Vote(vote) => {
                out.push(4);
                vote.write_to(out);
            }
            Self::Commit(through) => {
                out.push(5);
                through.write_to(out);
            }
        }
        let (prefix, body) = out[start..].split_at_mut(RECORD_PREFIX_BYTES);
        let length = u32::try_from(body.len()).expect("an entry is under 4 GiB").to_le_bytes();
        let checksum = checksum(prev_checksum, length, body);
        prefix[..4].copy_from_slice(&length);
        prefix[4..].copy_from_slice(&checksum.to_le_bytes());
        Ok(checksum)
    }

    /// Decodes the record at the start of `bytes`, and returns it with its length and checksum. Returns `None` if there
    /// is no complete record whose checksum chains from the previous one.
    pub(super) fn decode(bytes: &[u8], prev_checksum: u32) -> io::Result<Option<(Self, usize, u32)>> {
        let Some((length, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
        let Some((sum, rest)) = rest.split_first_chunk::<4>() else { return Ok(None) };
        let Some(mut body) = rest.get(..u32::from_le_bytes(*length) as usize).filter(|body| !body.is_empty()) else {
            return Ok(None);
        };
        let (sum, end) = (u32::from_le_bytes(*sum), RECORD_PREFIX_BYTES + body.len());
        if checksum(prev_checksum, *length, body) != sum {
            return Ok(None);
        }
        let [kind] = read_array(&mut body)?;
        let record = match kind {
            1 => Self::Entry(StoredLogId::read_from(&mut body)?, StoredPayload::read_from(&mut body)?),
            2 => Self::Truncate(read_log_id(&mut body)?),
            3 => Self::Purge(StoredLogId::read_from(&mut body)?),
            4 => Self::Vote(StoredVote::read_from(&mut body)?),
            5 => Self::Commit(StoredLogId::read_from(&mut body)?),
            other => return Err(corruption_error(format!("unknown record kind {other}"))),
        };
        if !body.is_empty() {
            return Err(corruption_error(format!("a record of kind {kind} has {} trailing bytes", body.len())));
        }
        Ok(Some((record, end, sum)))
    }
}

pub(super) fn checksum(prev_checksum: u32, length: [u8; 4], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(prev_checksum);
    hasher.update(&length);
    hasher.update(body);
    hasher.finalize()
}

fn write_log_id(id: Option<StoredLogId>, out: &mut Vec<u8>) {
    out.push(u8::from(id.is_some()));
    if let Some(id) = id {
        id.write_to(out);
    }
}

fn read_log_id(bytes: &mut &[u8]) -> io::Result<Option<StoredLogId>> {
    read_flag(bytes)?.then(|| StoredLogId::read_from(bytes)).transpose()
}

fn read_flag(bytes: &mut &[u8]) -> io::Result<bool> {
    match read_array(bytes)? {
        [0] => Ok(false),
        [1] => Ok(true),
        [other] => Err(corruption_error(format!("invalid flag value {other}"))),
    }
}

/// Consumes the next `N` bytes.
pub(super) fn read_array<const N: usize>(bytes: &mut &[u8]) -> io::Result<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk().ok_or_else(|| corruption_error("truncated record".to_owned()))?;
    *bytes = rest;
    Ok(*taken)
}

pub(super) fn corruption_error(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("corrupt: {message}"))
}
