//! Sets of numbers at one bit each, for numbers that come in about ascending order. Neighbours share a row.

use std::collections::BTreeMap;

use super::keys::RowKey;
use super::ledger::{Ledger, Stamp};
use crate::codec;

/// Numbers whose bits share a row.
pub(super) const NUMBERS_PER_ROW: u64 = 1_024;

#[derive(Debug, Default)]
pub(super) struct BitRow {
    pub(super) bits: [u64; (NUMBERS_PER_ROW / 64) as usize],
    pub(super) stamp: Stamp,
}

impl BitRow {
    /// The numbers whose bits are set, in order, if this is row number `row`.
    pub(super) fn numbers(&self, row: u64) -> impl Iterator<Item = u64> + '_ {
        let set = (0..NUMBERS_PER_ROW).filter(|at| self.bits[word(*at)] & bit(*at) != 0);
        set.map(move |at| row * NUMBERS_PER_ROW + at)
    }
}

fn word(number: u64) -> usize {
    (number % NUMBERS_PER_ROW / 64) as usize
}

fn bit(number: u64) -> u64 {
    1 << (number % 64)
}

/// The key of a row must determine `number / NUMBERS_PER_ROW`.
#[derive(Debug, Default)]
pub(super) struct BitRows<K>(pub(super) BTreeMap<K, BitRow>);

impl<K: Copy + Ord> BitRows<K> {
    pub(super) fn contains(&self, key: K, number: u64) -> bool {
        self.0.get(&key).is_some_and(|row| row.bits[word(number)] & bit(number) != 0)
    }

    pub(super) fn insert(&mut self, key: K, number: u64, name: impl Fn(K) -> RowKey, ledger: &mut Ledger) {
        let new = || BitRow { stamp: ledger.note_added(name(key)), ..BitRow::default() };
        let BitRow { bits, stamp } = self.0.entry(key).or_insert_with(new);
        *stamp = ledger.note_change(*stamp, || name(key), || codec::encode(bits));
        bits[word(number)] |= bit(number);
    }

    /// Forgets the first rows while they are old, at most `max`.
    pub(super) fn forget(
        &mut self,
        max: usize,
        is_old: impl Fn(K) -> bool,
        name: fn(K) -> RowKey,
        ledger: &mut Ledger,
    ) {
        for _ in 0..max {
            let Some(oldest) = self.0.first_entry().filter(|oldest| is_old(*oldest.key())) else { break };
            let (key, row) = oldest.remove_entry();
            ledger.note_removed(row.stamp, || name(key), || codec::encode(&row.bits));
        }
    }
}
