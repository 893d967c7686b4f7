//! The bytes of the log's files: a header in a block of its own, then records.

use std::io;

use leasehold_state_machine::codec;

use super::record::{StoredLogId, StoredPayload, StoredVote};
use super::wal::WalState;

/// What is written at once to a disk.
pub(super) const BLOCK_BYTES: usize = 4_096;
const MAGIC: [u8; 8] = *b"LHLOGSEG";
const VERSION: u8 = 1;
/// Length of what follows, and checksum.
pub(super) const PREFIX_BYTES: usize = 8;

/// How a file begins: what the log held then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) number: u64,
    /// The checksum of the last record of the file before it.
    pub(super) follows: u32,
    pub(super) state: WalState,
}

/// A header as it is written.
pub(super) struct EncodedHeader {
    pub(super) bytes: Vec<u8>,
    /// What the first record goes on from.
    pub(super) checksum: u32,
}

impl Header {
    pub(super) fn encode(&self) -> EncodedHeader {
        let mut bytes = Vec::with_capacity(BLOCK_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.push(VERSION);
        bytes.extend_from_slice(&self.number.to_le_bytes());
        bytes.extend_from_slice(&self.follows.to_le_bytes());
        for id in [self.state.last, self.state.purged, self.state.committed] {
            put_id(id, &mut bytes);
        }
        bytes.push(u8::from(self.state.vote.is_some()));
        if let Some(vote) = self.state.vote {
            vote.put(&mut bytes);
        }
        let checksum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes.resize(BLOCK_BYTES, 0);
        EncodedHeader { bytes, checksum }
    }

    /// Returns the header, and the checksum that the first record goes on from. None if no header was ever written.
    pub(super) fn decode(block: &[u8]) -> io::Result<Option<(Self, u32)>> {
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let whole = block;
        let mut bytes = block;
        if take(&mut bytes)? != MAGIC {
            return Err(damaged("invalid log file header".to_owned()));
        }
        let [version] = take(&mut bytes)?;
        if version != VERSION {
            return Err(damaged(format!("unknown format version {version} (this build supports only {VERSION})")));
        }
        let number = u64::from_le_bytes(take(&mut bytes)?);
        let follows = u32::from_le_bytes(take(&mut bytes)?);
        let (last, purged, committed) = (take_id(&mut bytes)?, take_id(&mut bytes)?, take_id(&mut bytes)?);
        let vote = take_flag(&mut bytes)?.then(|| StoredVote::take(&mut bytes)).transpose()?;
        let checksum = crc32fast::hash(&whole[..whole.len() - bytes.len()]);
        if u32::from_le_bytes(take(&mut bytes)?) != checksum || bytes.iter().any(|byte| *byte != 0) {
            return Err(damaged("invalid log file header".to_owned()));
        }
        Ok(Some((Self { number, follows, state: WalState { last, purged, committed, vote } }, checksum)))
    }
}

/// One thing that was written to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Record {
    Entry(StoredLogId, StoredPayload),
    /// The log ends here: what came after it is removed.
    CutBack(Option<StoredLogId>),
    Purge(StoredLogId),
    Vote(StoredVote),
    Commit(StoredLogId),
}

impl Record {
    /// Adds the record's bytes to `out`, or none on an error. `follows` is the checksum of the record before. Returns
    /// the checksum of this one.
    pub(super) fn encode(&self, follows: u32, out: &mut Vec<u8>) -> io::Result<u32> {
        if let Self::Entry(_, payload) = self
            && payload.len() > codec::VALUE_BYTES_MAX
        {
            let (length, max) = (payload.len(), codec::VALUE_BYTES_MAX);
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("an entry is {length} bytes long, but the maximum is {max}"),
            ));
        }
        let start = out.len();
        out.extend_from_slice(&[0; PREFIX_BYTES]);
        match self {
            Self::Entry(id, payload) => {
                out.push(1);
                id.put(out);
                payload.put(out);
            }
            Self::CutBack(last) => {
                out.push(2);
                put_id(*last, out);
            }
            Self::Purge(through) => {
                out.push(3);
                through.put(out);
            }
            Self::Vote(vote) => {
                out.push(4);
                vote.put(out);
            }
            Self::Commit(through) => {
                out.push(5);
                through.put(out);
            }
        }
        let (prefix, body) = out[start..].split_at_mut(PREFIX_BYTES);
        let length = u32::try_from(body.len()).expect("an entry is much shorter").to_le_bytes();
        let checksum = checksum(follows, length, body);
        prefix[..4].copy_from_slice(&length);
        prefix[4..].copy_from_slice(&checksum.to_le_bytes());
        Ok(checksum)
    }

    /// The record at the start of `bytes`, its length and its checksum. None if there is no record that follows the one
    /// before.
    pub(super) fn decode(bytes: &[u8], follows: u32) -> io::Result<Option<(Self, usize, u32)>> {
        let Some((length, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
        let Some((sum, rest)) = rest.split_first_chunk::<4>() else { return Ok(None) };
        let Some(mut body) = rest.get(..u32::from_le_bytes(*length) as usize).filter(|body| !body.is_empty()) else {
            return Ok(None);
        };
        let (sum, end) = (u32::from_le_bytes(*sum), PREFIX_BYTES + body.len());
        if checksum(follows, *length, body) != sum {
            return Ok(None);
        }
        let [kind] = take(&mut body)?;
        let record = match kind {
            1 => Self::Entry(StoredLogId::take(&mut body)?, StoredPayload::take(&mut body)?),
            2 => Self::CutBack(take_id(&mut body)?),
            3 => Self::Purge(StoredLogId::take(&mut body)?),
            4 => Self::Vote(StoredVote::take(&mut body)?),
            5 => Self::Commit(StoredLogId::take(&mut body)?),
            other => return Err(damaged(format!("unknown record kind {other}"))),
        };
        if !body.is_empty() {
            return Err(damaged(format!("a record of kind {kind} has {} trailing bytes", body.len())));
        }
        Ok(Some((record, end, sum)))
    }
}

pub(super) fn checksum(follows: u32, length: [u8; 4], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(follows);
    hasher.update(&length);
    hasher.update(body);
    hasher.finalize()
}

fn put_id(id: Option<StoredLogId>, out: &mut Vec<u8>) {
    out.push(u8::from(id.is_some()));
    if let Some(id) = id {
        id.put(out);
    }
}

fn take_id(bytes: &mut &[u8]) -> io::Result<Option<StoredLogId>> {
    take_flag(bytes)?.then(|| StoredLogId::take(bytes)).transpose()
}

fn take_flag(bytes: &mut &[u8]) -> io::Result<bool> {
    match take(bytes)? {
        [0] => Ok(false),
        [1] => Ok(true),
        [other] => Err(damaged(format!("invalid flag value {other}"))),
    }
}

/// Takes the next bytes off.
pub(super) fn take<const N: usize>(bytes: &mut &[u8]) -> io::Result<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk().ok_or_else(|| damaged("truncated record".to_owned()))?;
    *bytes = rest;
    Ok(*taken)
}

pub(super) fn damaged(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("corrupt: {what}"))
}
