//! Encoding of commands, and of the command batches that log entries contain.

use bytes::Bytes;

use super::tail;
use super::value::{DecodeError, VERSION, strip_version};
use crate::{Batch, Command, LeaderStamp, LeaseId, LogTime, Operation};

/// Maximum encoded size of a batch, in bytes. The proposer keeps batches well below this limit.
pub const BATCH_BYTES_MAX: usize = 8 << 20;

/// Encodes a command. This happens only once, on the node that received the request.
#[must_use]
pub fn encode_command(command: &Command) -> Bytes {
    Bytes::from(tail::encode(command))
}

pub fn decode_command(bytes: &[u8]) -> Result<Command, DecodeError> {
    tail::decode(bytes)
}

/// Returns the lease id if the encoded command is a `CloseLease`. Skips decoding if the command is too long to be one.
#[must_use]
pub fn peek_close_lease(command: &[u8]) -> Option<LeaseId> {
    // The summed sizes of the version, principal flag, deadline, operation tag and lease id.
    const CLOSE_LEASE_BYTES_MAX: usize = 1 + 1 + 10 + 1 + 17;
    // If the flag is set, a length-prefixed principal follows.
    let principal = if command.get(1) == Some(&1) { 1 + usize::from(*command.get(2)?) } else { 0 };
    if command.len() > CLOSE_LEASE_BYTES_MAX + principal {
        return None;
    }
    match decode_command(command).ok()?.operation {
        Operation::CloseLease(close) => Some(close.lease),
        _ => None,
    }
}

// Batch layout: version byte; log time, leader term and leader node (little-endian u64 each); command count (u32); then
// for each command its length (u32) and the output of `encode_command`.
const BATCH_HEADER_BYTES: usize = 1 + 8 + 8 + 8 + 4;

/// Builds the payload of a log entry from already encoded commands.
#[must_use]
pub fn encode_batch(at: LogTime, stamped_by: LeaderStamp, commands: &[Bytes]) -> Bytes {
    let size = BATCH_HEADER_BYTES + commands.iter().map(|c| 4 + c.len()).sum::<usize>();
    assert!(size <= BATCH_BYTES_MAX, "a batch of {size} bytes exceeds {BATCH_BYTES_MAX}");
    let mut out = Vec::with_capacity(size);
    out.push(VERSION);
    out.extend_from_slice(&at.0.to_le_bytes());
    out.extend_from_slice(&stamped_by.term.to_le_bytes());
    out.extend_from_slice(&stamped_by.node.to_le_bytes());
    out.extend_from_slice(&(commands.len() as u32).to_le_bytes());
    for command in commands {
        out.extend_from_slice(&(command.len() as u32).to_le_bytes());
        out.extend_from_slice(command);
    }
    Bytes::from(out)
}

/// Decodes the payload of a log entry.
pub fn decode_batch(bytes: &[u8]) -> Result<Batch, DecodeError> {
    let mut input = ByteReader(strip_version(bytes, BATCH_BYTES_MAX)?);
    let time = LogTime(input.read_u64()?);
    let stamped_by = LeaderStamp { term: input.read_u64()?, node: input.read_u64()? };
    let count = input.read_u32()? as usize;
    let mut commands = Vec::with_capacity(count.min(4096));
    for _ in 0..count {
        let length = input.read_u32()? as usize;
        commands.push(decode_command(input.take(length)?)?);
    }
    if !input.0.is_empty() {
        return Err(DecodeError::TrailingBytes(input.0.len()));
    }
    Ok(Batch { time, stamped_by, commands })
}

struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        if self.0.len() < length {
            return Err(DecodeError::Malformed(format!("{length} bytes expected, {} left", self.0.len())));
        }
        let (head, tail) = self.0.split_at(length);
        self.0 = tail;
        Ok(head)
    }

    fn read_u64(&mut self) -> Result<u64, DecodeError> {
        self.take(8)?.try_into().map(u64::from_le_bytes).map_err(|_| DecodeError::Empty)
    }

    fn read_u32(&mut self) -> Result<u32, DecodeError> {
        self.take(4)?.try_into().map(u32::from_le_bytes).map_err(|_| DecodeError::Empty)
    }
}
