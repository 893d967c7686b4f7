//! Why leases ended, for the youngest ends.
//!
//! The ends of 128 ages share a row. With a row for each, every release would change two rows, because an end pushes
//! the oldest one out. Checkpoints would then take 36 % of a follower's CPU, and `apply` 32 %. Leases that were given
//! back need even less ([`super::ends`]). With both, longer pauses between checkpoints and mimalloc, a lock and its
//! release through a follower take 69 µs of CPU on three nodes together, and 155 µs without.

use std::collections::btree_map::{BTreeMap, Entry};
use std::collections::vec_deque::VecDeque;

use super::keys::{Age, RowKey};
use super::ledger::{Ledger, Stamp};
use super::restore_error::{RestoreError, inconsistent};
use super::rows::LeaseEnd;
use crate::containers::table::Table;
use crate::{LeaseId, codec};

/// Ages that share a row. Losses of locks are numbered together with them, so a row has about half as many ends.
const AGES_PER_CHUNK: u64 = 128;

/// The ends that share a row.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    /// In the order of their ages.
    pub(crate) ends: VecDeque<(LeaseId, LeaseEnd)>,
    pub(crate) stamp: Stamp,
}

#[derive(Debug, Default)]
pub(crate) struct LeaseEnds {
    ages: Table<LeaseId, Age>,
    /// None of them is empty.
    chunks: BTreeMap<u64, Chunk>,
}

fn place(chunk: &Chunk, age: Age) -> Option<usize> {
    chunk.ends.binary_search_by_key(&age.0, |(_, end)| end.number).ok()
}

impl LeaseEnds {
    pub(crate) fn len(&self) -> usize {
        self.ages.len()
    }

    pub(crate) fn get(&self, lease: LeaseId) -> Option<LeaseEnd> {
        let age = *self.ages.get(&lease)?;
        let chunk = self.chunks.get(&(age.0 / AGES_PER_CHUNK))?;
        Some(chunk.ends[place(chunk, age)?].1)
    }

    pub(crate) fn oldest(&self) -> Option<LeaseId> {
        self.chunks.first_key_value().and_then(|(_, chunk)| chunk.ends.front()).map(|(lease, _)| *lease)
    }

    /// The greatest age.
    pub(crate) fn newest(&self) -> Option<u64> {
        self.chunks.last_key_value().and_then(|(_, chunk)| chunk.ends.back()).map(|(_, end)| end.number)
    }

    /// Adds the end of a lease. It must be younger than all others, and the first one of its lease.
    pub(super) fn insert(&mut self, lease: LeaseId, end: LeaseEnd, ledger: &mut Ledger) {
        self.ages.add(lease, Age(end.number));
        let key = end.number / AGES_PER_CHUNK;
        match self.chunks.entry(key) {
            Entry::Vacant(chunk) => {
                chunk.insert(Chunk::of(lease, end)).stamp = ledger.note_added(RowKey::LeaseEnds(key))
            }
            Entry::Occupied(mut chunk) => {
                let Chunk { ends, stamp } = chunk.get_mut();
                *stamp = ledger.note_change(*stamp, || RowKey::LeaseEnds(key), || codec::encode(ends));
                ends.push_back((lease, end));
            }
        }
    }

    /// Forgets the end of a lease, if it is known.
    pub(super) fn remove(&mut self, lease: LeaseId, ledger: &mut Ledger) {
        let Some(age) = self.ages.remove(&lease) else { return };
        let key = age.0 / AGES_PER_CHUNK;
        let Entry::Occupied(mut chunk) = self.chunks.entry(key) else { return };
        let place = place(chunk.get(), age).expect("an end that is known lies in its row");
        let Chunk { ends, stamp } = chunk.get_mut();
        if ends.len() > 1 {
            *stamp = ledger.note_change(*stamp, || RowKey::LeaseEnds(key), || codec::encode(ends));
            ends.remove(place);
        } else {
            ledger.note_removed(*stamp, || RowKey::LeaseEnds(key), || codec::encode(ends));
            chunk.remove();
        }
    }

    pub(crate) fn chunk(&self, chunk: u64) -> Option<&Chunk> {
        self.chunks.get(&chunk)
    }

    pub(super) fn chunk_mut(&mut self, chunk: u64) -> Option<&mut Chunk> {
        self.chunks.get_mut(&chunk)
    }

    /// All rows in order.
    pub(super) fn chunks(&self) -> impl Iterator<Item = u64> + '_ {
        self.chunks.keys().copied()
    }

    /// Adds a row that was read back.
    pub(super) fn restore(&mut self, chunk: u64, ends: Vec<(LeaseId, LeaseEnd)>) -> Result<(), RestoreError> {
        for (lease, end) in &ends {
            let known = self.ages.contains_key(lease) || self.newest().is_some_and(|newest| newest >= end.number);
            if known || end.number / AGES_PER_CHUNK != chunk {
                return Err(inconsistent(format!("end record of lease {lease} is duplicated or misnumbered")));
            }
            self.ages.add(*lease, Age(end.number));
            self.chunks.entry(chunk).or_default().ends.push_back((*lease, *end));
        }
        Ok(())
    }
}

impl Chunk {
    fn of(lease: LeaseId, end: LeaseEnd) -> Self {
        Self { ends: VecDeque::from([(lease, end)]), stamp: Stamp::default() }
    }
}
