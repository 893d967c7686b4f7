//! Latches (M110). They are numbered in log order, so that neighbours share a checkpoint page.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::change_tracker::DirtyState;
use super::keys::{LockKey, RowKey};
use super::restore_error::{RestoreError, inconsistency_error};
use super::schema::Tables;
use crate::LogTime;
use crate::codec::tail::{self, tail};
use crate::containers::table::Table;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Latch {
    key: LockKey,
    /// `None` once the latch is deleted.
    pub(crate) result: Option<i64>,
    /// Inclusive.
    pub(crate) until: LogTime,
    #[serde(skip)]
    pub(super) dirty_state: DirtyState,
}

tail!(Latch {});

#[derive(Debug, Default)]
pub(crate) struct Latches {
    pub(super) by_number: BTreeMap<u64, Latch>,
    numbers: Table<LockKey, u64>,
}

impl Latches {
    /// Adds a row read from a checkpoint or snapshot.
    pub(super) fn restore(&mut self, number: u64, latch: Latch) -> Result<(), RestoreError> {
        if number > u64::MAX / 2 || self.numbers.insert(latch.key.clone(), number).is_some() {
            return Err(inconsistency_error(format!("latch {number} is duplicated or misnumbered")));
        }
        self.by_number.insert(number, latch);
        Ok(())
    }
}

impl Tables {
    /// Returns a latch that has not expired. It may be deleted.
    pub(crate) fn live_latch(&self, key: &LockKey) -> Option<&Latch> {
        self.latches.by_number.get(self.latches.numbers.get(key)?).filter(|latch| !self.is_due(latch.until))
    }

    /// Adds a latch. It replaces one with the same key or, if there are `max` latches, the oldest.
    pub(crate) fn insert_latch(&mut self, key: LockKey, result: i64, until: LogTime, max: usize) {
        let Latches { by_number, numbers } = &self.latches;
        let number = by_number.keys().next_back().map_or(0, |last| last + 1);
        let evicted = || by_number.keys().next().filter(|_| by_number.len() >= max);
        if let Some(&replaced) = numbers.get(&key).or_else(evicted) {
            self.remove_latch(replaced);
        }
        let dirty_state = self.tracker.record_insert(RowKey::Latch(number));
        self.latches.numbers.insert_new(key.clone(), number);
        self.latches.by_number.insert(number, Latch { key, result: Some(result), until, dirty_state });
    }

    pub(crate) fn mark_latch_deleted(&mut self, key: &LockKey) {
        let Some(&number) = self.latches.numbers.get(key) else { return };
        let latch = self.latches.by_number.get_mut(&number).expect("an indexed latch exists");
        latch.dirty_state =
            self.tracker.record_update(latch.dirty_state, || RowKey::Latch(number), || tail::encode(latch));
        latch.result = None;
    }

    /// Removes up to `max` of the oldest latches, stopping at the first that has not expired.
    pub(crate) fn prune_latches(&mut self, max: usize) {
        for _ in 0..max {
            match self.latches.by_number.first_key_value() {
                Some((&number, latch)) if self.is_due(latch.until) => self.remove_latch(number),
                _ => return,
            }
        }
    }

    fn remove_latch(&mut self, number: u64) {
        let latch = self.latches.by_number.remove(&number).expect("the latch exists");
        self.tracker.record_removal(latch.dirty_state, || RowKey::Latch(number), || tail::encode(&latch));
        self.latches.numbers.remove(&latch.key);
    }
}
