//! Which rows changed, and the state hash over all rows.
//!
//! The hash is the sum of the hashes of all rows, each as it was when it was last counted. The first change after that
//! puts the row on a list. If it is also the first change since the checkpoint, the ledger notes the hash of the row as
//! it was. Settling replaces the old hashes of the listed rows in the sum, and keeps the encoded rows for the
//! checkpoint.
//!
//! Each row carries a [`DirtyState`], which says what the ledger knows of it. So most changes look nothing up. A row that
//! comes and goes before the next settling costs no more than its place on the list.

use std::hash::Hasher;
use std::num::NonZeroU64;

use siphasher::sip;
use siphasher::sip128::{Hasher128, SipHasher13};

use super::keys::RowKey;
use crate::containers::table::Table;

/// These never change: the hash must be the same in every build and on every platform.
const HASH_KEYS: (u64, u64) = (0x6c65_6173_6568_6f6c, 0x6420_726f_7720_6831);

/// Hash of one row.
pub(super) fn row_hash(key: &[u8], value: &[u8]) -> u128 {
    let mut hasher = SipHasher13::new_with_keys(HASH_KEYS.0, HASH_KEYS.1);
    hasher.write(&(key.len() as u64).to_le_bytes());
    hasher.write(key);
    hasher.write(&(value.len() as u64).to_le_bytes());
    hasher.write(value);
    hasher.finish128().as_u128()
}

/// Never 0, so that an optional hash takes no more room.
pub(crate) type BodyHash = NonZeroU64;

/// Hash of an acquire's body. Rows contain it, so it never changes either.
pub(super) fn body_hash(body: &[u8]) -> BodyHash {
    let hash = sip::SipHasher13::new_with_keys(HASH_KEYS.0, HASH_KEYS.1).hash(body);
    BodyHash::new(hash).unwrap_or(BodyHash::MIN)
}

/// The same for a body that only this caller may send again.
pub(crate) fn salted_body_hash(mut body: Vec<u8>, principal_id: Option<u64>) -> BodyHash {
    principal_id.into_iter().for_each(|principal_id| body.extend_from_slice(&principal_id.to_le_bytes()));
    body_hash(&body)
}

/// What the ledger knows of a row. By default the row is as it is in the checkpoint. Otherwise this is [`DIRTY_BIT`] with
/// a place, or the number of the checkpoint after which the row was counted again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DirtyState(u32);

/// The row changed since it was counted. The low bits are its place on the list of such rows.
const DIRTY_BIT: u32 = 1 << 31;
/// The row is listed, and was never counted.
const NEW_BIT: u32 = 1 << 30;

impl DirtyState {
    pub(super) fn is_dirty(self) -> bool {
        self.0 & DIRTY_BIT != 0
    }

    fn is_new(self) -> bool {
        self.is_dirty() && self.0 & NEW_BIT != 0
    }

    fn dirty_index(self) -> u32 {
        self.0 & (NEW_BIT - 1)
    }
}

/// For so many places, a list keeps its memory when it is settled.
const DIRTY_LIST_CAPACITY_MAX: usize = 4_096;

/// What a row adds to the sums over all rows.
#[derive(Debug, Clone, Copy, Default)]
struct RowDigest {
    hash: u128,
    bytes: u64,
}

impl RowDigest {
    fn from_row(key: &[u8], value: &[u8]) -> Self {
        Self { hash: row_hash(key, value), bytes: (key.len() + value.len()) as u64 }
    }

    fn add(&mut self, row: Self) {
        *self = Self { hash: self.hash.wrapping_add(row.hash), bytes: self.bytes + row.bytes };
    }

    fn remove(&mut self, row: Self) {
        *self = Self { hash: self.hash.wrapping_sub(row.hash), bytes: self.bytes - row.bytes };
    }
}

#[derive(Debug)]
struct TrackedChange {
    /// The checkpoint contains the row.
    in_checkpoint: bool,
    /// What the row adds to the sum. Nothing if there is no such row.
    digest: RowDigest,
    /// The row as it was last counted. None: it was removed.
    encoded: Option<Vec<u8>>,
}

/// See the documentation of this module.
#[derive(Debug)]
pub(crate) struct ChangeTracker {
    total: RowDigest,
    /// The number of the last checkpoint.
    checkpoint_number: u32,
    /// Rows that were counted once and changed since the last checkpoint.
    changes: Table<RowKey, TrackedChange>,
    /// Rows that changed since they were counted. None: the row was removed before it was ever counted.
    dirty_keys: Vec<Option<RowKey>>,
    /// Free places on that list, which are used again.
    free_indexes: Vec<u32>,
    /// How many rows were never counted.
    new_row_count: usize,
}

impl Default for ChangeTracker {
    fn default() -> Self {
        Self {
            total: RowDigest::default(),
            checkpoint_number: 1,
            changes: Table::default(),
            dirty_keys: Vec::new(),
            free_indexes: Vec::new(),
            new_row_count: 0,
        }
    }
}

/// What settling finds for a row on the list.
pub(crate) enum DirtyRow {
    Removed,
    /// It was settled already, because it is on the list twice.
    AlreadyHashed,
    /// The row as it is now.
    Changed(Vec<u8>),
}

impl ChangeTracker {
    /// Notes a new row. Returns the stamp that it is to carry.
    #[must_use]
    pub(super) fn record_insert(&mut self, key: RowKey) -> DirtyState {
        self.new_row_count += 1;
        DirtyState(DIRTY_BIT | NEW_BIT | self.push_dirty(key))
    }

    fn push_dirty(&mut self, key: RowKey) -> u32 {
        if let Some(index) = self.free_indexes.pop() {
            self.dirty_keys[index as usize] = Some(key);
            return index;
        }
        let index = u32::try_from(self.dirty_keys.len()).ok().filter(|index| *index < NEW_BIT);
        self.dirty_keys.push(Some(key));
        index.expect("the list is settled long before")
    }

    /// Notes that a row changes. Returns the stamp that it is to carry. `before` encodes the row as it was, and is
    /// called only at the first change since the checkpoint.
    #[must_use]
    pub(super) fn record_update(
        &mut self,
        dirty_state: DirtyState,
        key: impl FnOnce() -> RowKey,
        encode_old: impl FnOnce() -> Vec<u8>,
    ) -> DirtyState {
        if dirty_state.is_dirty() {
            return dirty_state;
        }
        let key = key();
        if dirty_state.0 != self.checkpoint_number {
            self.record_first_change(&key, &encode_old());
        }
        DirtyState(DIRTY_BIT | self.push_dirty(key))
    }

    /// Notes that a row was removed. `before` is as in [`Self::record_update`].
    pub(super) fn record_removal(
        &mut self,
        dirty_state: DirtyState,
        key: impl FnOnce() -> RowKey,
        encode_old: impl FnOnce() -> Vec<u8>,
    ) {
        if dirty_state.is_new() {
            self.new_row_count -= 1;
            self.dirty_keys[dirty_state.dirty_index() as usize] = None;
            self.free_indexes.push(dirty_state.dirty_index());
            return;
        }
        let key = key();
        if !dirty_state.is_dirty() && dirty_state.0 != self.checkpoint_number {
            self.record_first_change(&key, &encode_old());
        } else if let Some(change) = self.changes.find(&key)
            && !self.changes.value_at(change).in_checkpoint
        {
            // It was added after the checkpoint, so the next one has nothing to write.
            self.total.remove(self.changes.remove_at(change).value.digest);
            return;
        }
        self.push_dirty(key);
    }

    fn record_first_change(&mut self, key: &RowKey, old_value: &[u8]) {
        let digest = RowDigest::from_row(&key.to_bytes(), old_value);
        let change = TrackedChange { in_checkpoint: true, digest, encoded: None };
        self.changes.insert_new(key.clone(), change);
    }

    /// How many rows changed since the last checkpoint.
    pub(crate) fn changed_row_count(&self) -> usize {
        self.changes.len() + self.new_row_count
    }

    /// Updates the sum. `find` looks up a row on the list, and puts the given stamp on it.
    pub(super) fn hash_dirty_rows(&mut self, mut find: impl FnMut(&RowKey, DirtyState) -> DirtyRow) -> u128 {
        let mut dirty_keys = std::mem::take(&mut self.dirty_keys);
        for key in dirty_keys.drain(..).flatten() {
            let encoded = match find(&key, DirtyState(self.checkpoint_number)) {
                DirtyRow::AlreadyHashed => continue,
                DirtyRow::Removed => None,
                DirtyRow::Changed(row) => Some(row),
            };
            let digest = encoded.as_ref().map(|row| RowDigest::from_row(&key.to_bytes(), row)).unwrap_or_default();
            match self.changes.find(&key) {
                Some(change) => {
                    let change = &mut self.changes.row_mut(change).value;
                    self.total.remove(change.digest);
                    (change.digest, change.encoded) = (digest, encoded);
                }
                // It came and went.
                None if encoded.is_none() => continue,
                None => drop(self.changes.insert_new(key, TrackedChange { in_checkpoint: false, digest, encoded })),
            }
            self.total.add(digest);
        }
        dirty_keys.shrink_to(DIRTY_LIST_CAPACITY_MAX);
        self.dirty_keys = dirty_keys;
        self.free_indexes.clear();
        self.new_row_count = 0;
        self.total.hash
    }

    /// Keys and values of all rows, in bytes, as they were last counted.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total.bytes
    }

    /// How many changed rows settling would encode.
    pub(super) fn dirty_row_count(&self) -> usize {
        self.dirty_keys.len() - self.free_indexes.len()
    }

    /// The sum as [`Self::settle`] would update it. `value` encodes a row as it is now.
    pub(super) fn peek_hash(&self, value: impl Fn(&RowKey) -> Option<Vec<u8>>) -> u128 {
        let mut dirty_keys: Vec<&RowKey> = self.dirty_keys.iter().flatten().collect();
        dirty_keys.sort_unstable();
        dirty_keys.dedup();
        dirty_keys.into_iter().fold(self.total.hash, |sum, key| {
            let digest = self.changes.get(key).map_or(0, |change| change.digest.hash);
            let now = value(key).map_or(0, |value| row_hash(&key.to_bytes(), &value));
            sum.wrapping_sub(digest).wrapping_add(now)
        })
    }

    /// Takes the changes since the last checkpoint. They must be settled.
    pub(super) fn take_changes(&mut self) -> ChangedRows {
        assert!(self.dirty_keys.is_empty(), "all rows are settled");
        // The numbers begin again after some twenty years of checkpoints.
        self.checkpoint_number = self.checkpoint_number % (DIRTY_BIT - 1) + 1;
        ChangedRows(std::mem::take(&mut self.changes))
    }

    /// Counts a row that was read from a checkpoint or a snapshot.
    pub(super) fn record_restored(&mut self, key: &[u8], value: &[u8]) {
        self.total.add(RowDigest::from_row(key, value));
    }
}

/// Changes that were taken from the ledger.
#[derive(Debug)]
pub(crate) struct ChangedRows(Table<RowKey, TrackedChange>);

impl ChangedRows {
    /// `(key, value)` in the order of keys. No value: the row was removed.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
        let rows = self.0.into_sorted().into_iter();
        rows.map(|(key, change)| (key.to_bytes(), change.encoded))
    }
}
