//! Which leases were given back: one bit for each of the youngest leases.
//!
//! Every lock that is taken without a session and released gives a lease back, so this must cost almost nothing. A row
//! for each lease, found by hash, would be fetched from memory again only to be forgotten. This would take an eighth of
//! the time of `apply`. These leases are numbered as they are made, and mostly end in about that order, so the bits of
//! neighbours share a row. They are kept for at least as many leases as other ends are remembered for.

use std::collections::BTreeMap;

use super::all::Tables;
use super::keys::RowKey;
use super::ledger::{Ledger, Stamp};
use crate::{LeaseId, codec};

/// Numbers whose bits share a row.
const NUMBERS_PER_ROW: u64 = 1_024;

/// A bit for each number of a row.
pub(crate) type Bits = [u64; (NUMBERS_PER_ROW / 64) as usize];

#[derive(Debug, Default)]
pub(crate) struct Row {
    pub(crate) bits: Bits,
    pub(crate) stamp: Stamp,
}

impl Row {
    /// The numbers whose bits are set, in order. `key` is the row that [`place`] gives for them.
    pub(crate) fn numbers(&self, key: u64) -> impl Iterator<Item = u64> + '_ {
        let set = (0..NUMBERS_PER_ROW).filter(|at| self.bits[(at / 64) as usize] >> (at % 64) & 1 == 1);
        set.map(move |at| key * NUMBERS_PER_ROW + at)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Releases(BTreeMap<u64, Row>);

/// The row of a number, the word in it, and the bit.
pub(crate) fn place(number: u64) -> (u64, usize, u64) {
    let within = number % NUMBERS_PER_ROW;
    (number / NUMBERS_PER_ROW, (within / 64) as usize, 1 << (within % 64))
}

/// Whether a row is kept when `next` is the next lease: until `max` leases were made after those of the row.
fn is_kept(row: u64, next: u64, max: usize) -> bool {
    (row + 1).saturating_mul(NUMBERS_PER_ROW).saturating_add(max as u64) > next
}

impl Releases {
    /// Whether the release of a lease is remembered here when `next` is the next lease. Those of sessions are not.
    pub(crate) fn remembers(lease: LeaseId, next: u64, max: usize) -> bool {
        !lease.is_session() && is_kept(place(lease.0 as u64).0, next, max)
    }

    pub(crate) fn contains(&self, lease: LeaseId, next: u64, max: usize) -> bool {
        let (row, word, bit) = place(lease.0 as u64);
        Self::remembers(lease, next, max) && self.0.get(&row).is_some_and(|row| row.bits[word] & bit != 0)
    }

    /// Remembers a release, and forgets the rows that are too old.
    pub(crate) fn insert(&mut self, lease: LeaseId, next: u64, max: usize, ledger: &mut Ledger) {
        while let Some(oldest) = self.0.first_entry()
            && !is_kept(*oldest.key(), next, max)
        {
            let (key, row) = oldest.remove_entry();
            ledger.note_removed(row.stamp, || RowKey::Released(key), || codec::encode(&row.bits));
        }
        let (key, word, bit) = place(lease.0 as u64);
        let new = || Row { bits: Bits::default(), stamp: ledger.note_added(RowKey::Released(key)) };
        let Row { bits, stamp } = self.0.entry(key).or_insert_with(new);
        *stamp = ledger.note_change(*stamp, || RowKey::Released(key), || codec::encode(bits));
        bits[word] |= bit;
    }

    pub(crate) fn row(&self, key: u64) -> Option<&Row> {
        self.0.get(&key)
    }

    pub(crate) fn row_mut(&mut self, key: u64) -> Option<&mut Row> {
        self.0.get_mut(&key)
    }

    /// All rows in order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.keys().copied()
    }

    /// All remembered leases in order.
    pub(crate) fn leases(&self) -> impl Iterator<Item = LeaseId> + '_ {
        self.0.iter().flat_map(|(key, row)| row.numbers(*key)).map(|number| LeaseId(u128::from(number)))
    }

    /// Adds a row that was read back.
    pub(crate) fn restore(&mut self, key: u64, bits: Bits) {
        self.0.insert(key, Row { bits, stamp: Stamp::default() });
    }
}

impl Tables {
    /// Remembers that a lease was given back, if [`Releases::remembers`] says that it belongs here.
    pub(crate) fn put_release(&mut self, lease: LeaseId, max: usize) {
        self.releases.insert(lease, self.header.next_lease, max, &mut self.ledger);
    }
}
