//! Tracks changed rows and maintains the state hash.
//!
//! The state hash is the sum of all row hashes, each as of the last time the row was hashed. The first change after
//! that puts the row on the dirty list. If it is also the first change since the checkpoint, the tracker records the
//! hash of the old value. Hashing the dirty rows replaces their old hashes in the sum and keeps the encoded rows for
//! the next checkpoint.
//!
//! Each row stores its own [`DirtyState`], so most changes need no lookup. A row that is inserted and removed before it
//! is ever hashed costs only a temporary entry in the dirty list.

use std::hash::Hasher;
use std::num::NonZeroU64;

use siphasher::sip;
use siphasher::sip128::{Hasher128, SipHasher13};

use super::keys::RowKey;
use crate::containers::table::Table;

/// The SipHash keys. They must never change, because the hash has to be identical across builds and platforms.
const HASH_KEYS: (u64, u64) = (0x6c65_6173_6568_6f6c, 0x6420_726f_7720_6831);

pub(super) fn row_hash(key: &[u8], value: &[u8]) -> u128 {
    let mut hasher = SipHasher13::new_with_keys(HASH_KEYS.0, HASH_KEYS.1);
    hasher.write(&(key.len() as u64).to_le_bytes());
    hasher.write(key);
    hasher.write(&(value.len() as u64).to_le_bytes());
    hasher.write(value);
    hasher.finish128().as_u128()
}

/// A hash of a request's content, used to detect a resend that differs. Nonzero so that `Option<BodyHash>` needs no
/// extra space.
pub(crate) type BodyHash = NonZeroU64;

/// Hashes the body of an acquire together with its principal, so that only the same principal can retry the request.
/// The hash is stored in rows, so the algorithm must never change.
pub(crate) fn salted_body_hash(mut body: Vec<u8>, principal_id: Option<u64>) -> BodyHash {
    principal_id.into_iter().for_each(|principal_id| body.extend_from_slice(&principal_id.to_le_bytes()));
    let hash = sip::SipHasher13::new_with_keys(HASH_KEYS.0, HASH_KEYS.1).hash(&body);
    BodyHash::new(hash).unwrap_or(BodyHash::MIN)
}

/// The change-tracking state of a row:
///
/// - 0 (the default): unchanged since the checkpoint.
/// - [`DIRTY_BIT`] plus an index into the dirty list: changed since it was last hashed.
/// - Otherwise: the number of the checkpoint after which the row was last hashed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DirtyState(u32);

/// Set if the row has changed since it was last hashed. The low bits hold its index in the dirty list.
const DIRTY_BIT: u32 = 1 << 31;
/// Set if the row is dirty and has never been hashed.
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

/// Maximum capacity that the dirty list keeps after it is drained.
const DIRTY_LIST_CAPACITY_MAX: usize = 4_096;

/// A row's contribution to the state hash and the total size.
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
    /// Whether the checkpoint contains the row.
    in_checkpoint: bool,
    /// Zero if the row does not exist.
    digest: RowDigest,
    /// The row as it was last hashed, or `None` if it was removed.
    encoded_row: Option<Vec<u8>>,
}

#[derive(Debug)]
pub(crate) struct ChangeTracker {
    total_digest: RowDigest,
    checkpoint_number: u32,
    /// Rows that have been hashed at least once and have changed since the last checkpoint.
    changes: Table<RowKey, TrackedChange>,
    /// Rows that have changed since they were last hashed. `None` marks a row that was removed before it was ever
    /// hashed.
    dirty_keys: Vec<Option<RowKey>>,
    /// Reusable indexes in `dirty_keys`.
    free_indexes: Vec<u32>,
    /// Number of rows that have never been hashed.
    new_row_count: usize,
}

impl Default for ChangeTracker {
    fn default() -> Self {
        Self {
            total_digest: RowDigest::default(),
            checkpoint_number: 1,
            changes: Table::default(),
            dirty_keys: Vec::new(),
            free_indexes: Vec::new(),
            new_row_count: 0,
        }
    }
}

/// The result of looking up a key from the dirty list.
pub(crate) enum DirtyRow {
    Removed,
    /// The key appears in the list twice and has already been handled.
    AlreadyHashed,
    /// The row's current encoding.
    Changed(Vec<u8>),
}

impl ChangeTracker {
    /// Records a new row. Returns the state that the caller must store in the row.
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
        index.expect("the list is drained before it overflows")
    }

    /// Records that a row is about to change. Returns the state that the caller must store in the row. `encode_old`
    /// encodes the old value, and is called only for the first change since the checkpoint.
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

    /// Records that a row was removed. See [`Self::record_update`] for `encode_old`.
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
            // The row was inserted after the last checkpoint, so the next one has nothing to write.
            self.total_digest.remove(self.changes.remove_at(change).value.digest);
            return;
        }
        self.push_dirty(key);
    }

    fn record_first_change(&mut self, key: &RowKey, old_value: &[u8]) {
        let digest = RowDigest::from_row(&key.to_bytes(), old_value);
        let change = TrackedChange { in_checkpoint: true, digest, encoded_row: None };
        self.changes.insert_new(key.clone(), change);
    }

    /// Returns the number of rows changed since the last checkpoint.
    pub(crate) fn changed_row_count(&self) -> usize {
        self.changes.len() + self.new_row_count
    }

    /// Hashes the dirty rows and returns the updated sum. `find` must look up a dirty row and store the given state in
    /// it.
    pub(super) fn hash_dirty_rows(&mut self, mut find: impl FnMut(&RowKey, DirtyState) -> DirtyRow) -> u128 {
        let mut dirty_keys = std::mem::take(&mut self.dirty_keys);
        for key in dirty_keys.drain(..).flatten() {
            let encoded_row = match find(&key, DirtyState(self.checkpoint_number)) {
                DirtyRow::AlreadyHashed => continue,
                DirtyRow::Removed => None,
                DirtyRow::Changed(row) => Some(row),
            };
            let digest = encoded_row.as_ref().map(|row| RowDigest::from_row(&key.to_bytes(), row)).unwrap_or_default();
            match self.changes.find(&key) {
                Some(change) => {
                    let change = &mut self.changes.row_mut(change).value;
                    self.total_digest.remove(change.digest);
                    (change.digest, change.encoded_row) = (digest, encoded_row);
                }
                // The row was inserted and removed before it was ever hashed.
                None if encoded_row.is_none() => continue,
                None => drop(self.changes.insert_new(key, TrackedChange { in_checkpoint: false, digest, encoded_row })),
            }
            self.total_digest.add(digest);
        }
        dirty_keys.shrink_to(DIRTY_LIST_CAPACITY_MAX);
        self.dirty_keys = dirty_keys;
        self.free_indexes.clear();
        self.new_row_count = 0;
        self.total_digest.hash
    }

    /// Returns the total size of all keys and values as of when they were last hashed.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_digest.bytes
    }

    pub(super) fn dirty_row_count(&self) -> usize {
        self.dirty_keys.len() - self.free_indexes.len()
    }

    /// Returns the sum that [`Self::hash_dirty_rows`] would compute, without changing anything. `value` returns a row's
    /// current encoding.
    pub(super) fn peek_hash(&self, value: impl Fn(&RowKey) -> Option<Vec<u8>>) -> u128 {
        let mut dirty_keys: Vec<&RowKey> = self.dirty_keys.iter().flatten().collect();
        dirty_keys.sort_unstable();
        dirty_keys.dedup();
        dirty_keys.into_iter().fold(self.total_digest.hash, |sum, key| {
            let old_hash = self.changes.get(key).map_or(0, |change| change.digest.hash);
            let new_hash = value(key).map_or(0, |value| row_hash(&key.to_bytes(), &value));
            sum.wrapping_sub(old_hash).wrapping_add(new_hash)
        })
    }

    /// Takes the changes since the last checkpoint. All dirty rows must have been hashed.
    pub(super) fn take_changes(&mut self) -> ChangedRows {
        assert!(self.dirty_keys.is_empty(), "unhashed rows remain");
        // The number wraps around after about twenty years of checkpoints.
        self.checkpoint_number = self.checkpoint_number % (DIRTY_BIT - 1) + 1;
        ChangedRows(std::mem::take(&mut self.changes))
    }

    /// Adds a row read from a checkpoint or snapshot to the totals.
    pub(super) fn record_restored_row(&mut self, key: &[u8], value: &[u8]) {
        self.total_digest.add(RowDigest::from_row(key, value));
    }
}

/// The rows that changed between two checkpoints.
#[derive(Debug)]
pub(crate) struct ChangedRows(Table<RowKey, TrackedChange>);

impl ChangedRows {
    /// Returns `(key, value)` pairs in key order. A value of `None` means that the row was removed.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
        let rows = self.0.into_sorted().into_iter();
        rows.map(|(key, change)| (key.to_bytes(), change.encoded_row))
    }
}
