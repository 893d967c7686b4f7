//! A sparse bitmap for numbers that are inserted in roughly ascending order. Adjacent numbers share a row.

use std::collections::BTreeMap;

use super::change_tracker::{ChangeTracker, DirtyState};
use super::keys::RowKey;
use crate::codec;

pub(super) const BITS_PER_ROW: u64 = 1_024;

#[derive(Debug, Default)]
pub(super) struct BitmapRow {
    pub(super) bits: [u64; (BITS_PER_ROW / 64) as usize],
    pub(super) dirty_state: DirtyState,
}

impl BitmapRow {
    /// Iterates over the numbers whose bits are set, in ascending order. `row` is the index of this row.
    pub(super) fn iter_ones(&self, row: u64) -> impl Iterator<Item = u64> + '_ {
        let set = (0..BITS_PER_ROW).filter(|offset| self.bits[word_index(*offset)] & bit_mask(*offset) != 0);
        set.map(move |offset| row * BITS_PER_ROW + offset)
    }
}

fn word_index(number: u64) -> usize {
    (number % BITS_PER_ROW / 64) as usize
}

fn bit_mask(number: u64) -> u64 {
    1 << (number % 64)
}

/// A set of numbers. The key of a row must determine `number / BITS_PER_ROW`.
#[derive(Debug, Default)]
pub(super) struct Bitmap<K>(pub(super) BTreeMap<K, BitmapRow>);

impl<K: Copy + Ord> Bitmap<K> {
    pub(super) fn contains(&self, key: K, number: u64) -> bool {
        self.0.get(&key).is_some_and(|row| row.bits[word_index(number)] & bit_mask(number) != 0)
    }

    pub(super) fn insert(&mut self, key: K, number: u64, row_key: impl Fn(K) -> RowKey, tracker: &mut ChangeTracker) {
        let new = || BitmapRow { dirty_state: tracker.record_insert(row_key(key)), ..BitmapRow::default() };
        let BitmapRow { bits, dirty_state } = self.0.entry(key).or_insert_with(new);
        *dirty_state = tracker.record_update(*dirty_state, || row_key(key), || codec::encode(bits));
        bits[word_index(number)] |= bit_mask(number);
    }

    /// Removes up to `max` expired rows from the front.
    pub(super) fn prune(
        &mut self,
        max: usize,
        is_expired: impl Fn(K) -> bool,
        row_key: fn(K) -> RowKey,
        tracker: &mut ChangeTracker,
    ) {
        for _ in 0..max {
            let Some(oldest) = self.0.first_entry().filter(|oldest| is_expired(*oldest.key())) else { break };
            let (key, row) = oldest.remove_entry();
            tracker.record_removal(row.dirty_state, || row_key(key), || codec::encode(&row.bits));
        }
    }
}
