//! Records why recent leases ended.
//!
//! Each row covers 128 sequence numbers. With one row per record, every release would change two rows, because a new
//! record evicts the oldest. In that layout, checkpoints took 36% of a follower's CPU and `apply` took 32%. Released
//! leases are stored more compactly in [`super::end_records`].
//!
//! These two storage formats, together with longer checkpoint intervals and mimalloc, reduced the CPU cost of an
//! acquire and release through a follower from 155 µs to 69 µs, summed over three nodes.

use std::collections::btree_map::{BTreeMap, Entry};
use std::collections::vec_deque::VecDeque;

use super::change_tracker::{ChangeTracker, DirtyState};
use super::keys::{RowKey, SequenceNumber};
use super::restore_error::{RestoreError, inconsistency_error};
use super::rows::LeaseEnd;
use crate::containers::table::Table;
use crate::{LeaseId, codec};

/// Number of sequence numbers that one chunk covers. Loss records use the same counter, so a chunk holds about half
/// this many lease end records.
const SEQUENCES_PER_CHUNK: u64 = 128;

/// The records that share a row.
#[derive(Debug, Default)]
pub(crate) struct LeaseEndChunk {
    /// Sorted by sequence number.
    pub(crate) records: VecDeque<(LeaseId, LeaseEnd)>,
    pub(crate) dirty_state: DirtyState,
}

#[derive(Debug, Default)]
pub(crate) struct LeaseEndTable {
    sequence_by_lease: Table<LeaseId, SequenceNumber>,
    /// Contains no empty chunks.
    chunks: BTreeMap<u64, LeaseEndChunk>,
}

fn find_index(chunk: &LeaseEndChunk, sequence: SequenceNumber) -> Option<usize> {
    chunk.records.binary_search_by_key(&sequence.0, |(_, end)| end.sequence).ok()
}

impl LeaseEndTable {
    pub(crate) fn len(&self) -> usize {
        self.sequence_by_lease.len()
    }

    pub(crate) fn get(&self, lease: LeaseId) -> Option<LeaseEnd> {
        let sequence = *self.sequence_by_lease.get(&lease)?;
        let chunk = self.chunks.get(&(sequence.0 / SEQUENCES_PER_CHUNK))?;
        Some(chunk.records[find_index(chunk, sequence)?].1)
    }

    pub(crate) fn oldest_lease(&self) -> Option<LeaseId> {
        self.chunks.first_key_value().and_then(|(_, chunk)| chunk.records.front()).map(|(lease, _)| *lease)
    }

    pub(crate) fn newest_sequence(&self) -> Option<u64> {
        self.chunks.last_key_value().and_then(|(_, chunk)| chunk.records.back()).map(|(_, end)| end.sequence)
    }

    /// Adds a record. Its sequence number must be the highest so far, and the lease must not already have a record.
    pub(super) fn insert(&mut self, lease: LeaseId, end: LeaseEnd, tracker: &mut ChangeTracker) {
        self.sequence_by_lease.insert_new(lease, SequenceNumber(end.sequence));
        let key = end.sequence / SEQUENCES_PER_CHUNK;
        let row_key = || RowKey::LeaseEnds(key);
        let new = || LeaseEndChunk { records: VecDeque::new(), dirty_state: tracker.record_insert(row_key()) };
        let LeaseEndChunk { records, dirty_state } = self.chunks.entry(key).or_insert_with(new);
        *dirty_state = tracker.record_update(*dirty_state, row_key, || codec::encode(records));
        records.push_back((lease, end));
    }

    /// Removes the record of a lease, if any.
    pub(super) fn remove(&mut self, lease: LeaseId, tracker: &mut ChangeTracker) {
        let Some(sequence) = self.sequence_by_lease.remove(&lease) else { return };
        let key = sequence.0 / SEQUENCES_PER_CHUNK;
        let Entry::Occupied(mut chunk) = self.chunks.entry(key) else { return };
        let index = find_index(chunk.get(), sequence).expect("an indexed end is in its chunk");
        let LeaseEndChunk { records, dirty_state } = chunk.get_mut();
        if records.len() > 1 {
            *dirty_state = tracker.record_update(*dirty_state, || RowKey::LeaseEnds(key), || codec::encode(records));
            records.remove(index);
        } else {
            tracker.record_removal(*dirty_state, || RowKey::LeaseEnds(key), || codec::encode(records));
            chunk.remove();
        }
    }

    pub(crate) fn chunk(&self, chunk: u64) -> Option<&LeaseEndChunk> {
        self.chunks.get(&chunk)
    }

    pub(super) fn chunk_mut(&mut self, chunk: u64) -> Option<&mut LeaseEndChunk> {
        self.chunks.get_mut(&chunk)
    }

    /// Iterates over the chunk keys in ascending order.
    pub(super) fn chunks(&self) -> impl Iterator<Item = u64> + '_ {
        self.chunks.keys().copied()
    }

    /// Adds a row read from a checkpoint or snapshot.
    pub(super) fn restore(&mut self, chunk: u64, ends: Vec<(LeaseId, LeaseEnd)>) -> Result<(), RestoreError> {
        for (lease, end) in &ends {
            let is_duplicate = self.sequence_by_lease.contains_key(lease)
                || self.newest_sequence().is_some_and(|newest| newest >= end.sequence);
            if is_duplicate || end.sequence / SEQUENCES_PER_CHUNK != chunk {
                return Err(inconsistency_error(format!("end record of lease {lease} is duplicated or misnumbered")));
            }
            self.sequence_by_lease.insert_new(*lease, SequenceNumber(end.sequence));
            self.chunks.entry(chunk).or_default().records.push_back((*lease, *end));
        }
        Ok(())
    }
}
