//! The stored representations of log ids, votes and entry payloads.

use std::io;

use bytes::Bytes;
use leasehold_state_machine::codec::{self, VALUE_BYTES_MAX};
use openraft::entry::EntryPayload;

use super::format::{corruption_error, read_array};
use crate::types::{BatchBytes, Entry, LeaderId, LogId, RaftId, Term, Vote, decode_membership};

/// A log id, consisting of the leader's term, the leader's Raft id and the index. Ordered as in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredLogId {
    term: u64,
    node: u64,
    index: u64,
}

impl StoredLogId {
    #[must_use]
    pub fn index(self) -> u64 {
        self.index
    }

    /// Returns a blank entry by the same leader at the next index. The simulation builds long logs from these.
    #[must_use]
    pub fn next_blank_entry(self) -> (Self, StoredPayload) {
        (Self { index: self.index + 1, ..self }, StoredPayload { kind: PayloadKind::Blank, bytes: Bytes::new() })
    }

    pub(super) fn write_to(self, out: &mut Vec<u8>) {
        write_u64s(out, &[self.term, self.node, self.index]);
    }

    pub(super) fn read_from(bytes: &mut &[u8]) -> io::Result<Self> {
        let [term, node, index] = read_u64s(bytes)?;
        if index == u64::MAX {
            return Err(corruption_error("log index overflow".to_owned()));
        }
        Ok(Self { term, node, index })
    }
}

impl From<LogId> for StoredLogId {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term.0, node: id.leader_id.node_id.0, index: id.index }
    }
}

impl From<StoredLogId> for LogId {
    fn from(id: StoredLogId) -> Self {
        Self { leader_id: LeaderId { term: Term(id.term), node_id: RaftId(id.node) }, index: id.index }
    }
}

/// A vote, consisting of the term, the candidate, and whether a quorum has granted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredVote {
    term: u64,
    node: u64,
    committed: bool,
}

impl From<Vote> for StoredVote {
    fn from(vote: Vote) -> Self {
        Self { term: vote.leader_id.term.0, node: vote.leader_id.node_id.0, committed: vote.committed }
    }
}

impl From<StoredVote> for Vote {
    fn from(vote: StoredVote) -> Self {
        Self { leader_id: LeaderId { term: Term(vote.term), node_id: RaftId(vote.node) }, committed: vote.committed }
    }
}

impl StoredVote {
    pub(super) fn write_to(self, out: &mut Vec<u8>) {
        write_u64s(out, &[self.term, self.node, u64::from(self.committed)]);
    }

    pub(super) fn read_from(bytes: &mut &[u8]) -> io::Result<Self> {
        let [term, node, committed] = read_u64s(bytes)?;
        if committed > 1 {
            return Err(corruption_error(format!("invalid vote flag {committed}")));
        }
        Ok(Self { term, node, committed: committed == 1 })
    }
}

/// The kind and the encoded bytes of an entry's payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredPayload {
    kind: PayloadKind,
    bytes: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PayloadKind {
    Blank = 0,
    Batch = 1,
    Membership = 2,
}

impl StoredPayload {
    pub(super) fn write_to(&self, out: &mut Vec<u8>) {
        let length = u32::try_from(self.bytes.len()).expect("an entry is under 4 GiB");
        out.push(self.kind as u8);
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(&self.bytes);
    }

    pub(super) fn read_from(bytes: &mut &[u8]) -> io::Result<Self> {
        let kind = match read_array(bytes)? {
            [0] => PayloadKind::Blank,
            [1] => PayloadKind::Batch,
            [2] => PayloadKind::Membership,
            [other] => return Err(corruption_error(format!("unknown entry kind {other}"))),
        };
        let length = u32::from_le_bytes(read_array(bytes)?) as usize;
        if length > VALUE_BYTES_MAX {
            return Err(corruption_error(format!("entry too large: {length} bytes (maximum: {VALUE_BYTES_MAX})")));
        }
        let (payload, rest) =
            bytes.split_at_checked(length).ok_or_else(|| corruption_error("truncated entry".to_owned()))?;
        *bytes = rest;
        Ok(Self { kind, bytes: Bytes::copy_from_slice(payload) })
    }

    /// Returns the length of the payload in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

pub(crate) fn to_stored(entry: Entry) -> (StoredLogId, StoredPayload) {
    let (kind, bytes) = match entry.payload {
        EntryPayload::Blank => (PayloadKind::Blank, Bytes::new()),
        EntryPayload::Normal(batch) => (PayloadKind::Batch, batch.0),
        EntryPayload::Membership(membership) => (PayloadKind::Membership, Bytes::from(codec::encode(&membership))),
    };
    (entry.log_id.into(), StoredPayload { kind, bytes })
}

pub(crate) fn from_stored((id, payload): (StoredLogId, StoredPayload)) -> io::Result<Entry> {
    let payload = match payload.kind {
        PayloadKind::Blank => EntryPayload::Blank,
        PayloadKind::Batch => EntryPayload::Normal(BatchBytes(payload.bytes)),
        PayloadKind::Membership => {
            let corrupt = |error| corruption_error(format!("log entry {}: {error}", id.index));
            EntryPayload::Membership(decode_membership(&payload.bytes).map_err(corrupt)?)
        }
    };
    Ok(Entry { log_id: id.into(), payload })
}

fn write_u64s(out: &mut Vec<u8>, values: &[u64]) {
    values.iter().for_each(|word| out.extend_from_slice(&word.to_le_bytes()));
}

fn read_u64s<const N: usize>(bytes: &mut &[u8]) -> io::Result<[u64; N]> {
    let mut values = [0; N];
    for word in &mut values {
        *word = u64::from_le_bytes(read_array(bytes)?);
    }
    Ok(values)
}
