//! Which rows changed, and the state hash over all rows.
//!
//! The hash is the sum of the hashes of all rows, each as it was when it was last counted. The first change after that
//! puts the row on a list. If it is also the first change since the checkpoint, the ledger notes the hash of the row as
//! it was. Settling replaces the old hashes of the listed rows in the sum, and keeps the encoded rows for the
//! checkpoint.
//!
//! Each row carries a [`Stamp`], which says what the ledger knows of it. So most changes look nothing up. A row that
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
pub(crate) fn salted_hash(mut body: Vec<u8>, caller: Option<u64>) -> BodyHash {
    caller.into_iter().for_each(|caller| body.extend_from_slice(&caller.to_le_bytes()));
    body_hash(&body)
}

/// What the ledger knows of a row. By default the row is as it is in the checkpoint. Otherwise this is [`LISTED`] with
/// a place, or the number of the checkpoint after which the row was counted again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Stamp(u32);

/// The row changed since it was counted. The low bits are its place on the list of such rows.
const LISTED: u32 = 1 << 31;
/// The row is listed, and was never counted.
const NEW: u32 = 1 << 30;

impl Stamp {
    pub(super) fn is_listed(self) -> bool {
        self.0 & LISTED != 0
    }

    fn is_new(self) -> bool {
        self.is_listed() && self.0 & NEW != 0
    }

    fn place(self) -> u32 {
        self.0 & (NEW - 1)
    }
}

/// For so many places, a list keeps its memory when it is settled.
const LISTED_KEPT_MAX: usize = 4_096;

/// What a row adds to the sums over all rows.
#[derive(Debug, Clone, Copy, Default)]
struct Counted {
    hash: u128,
    bytes: u64,
}

impl Counted {
    fn of(key: &[u8], value: &[u8]) -> Self {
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
struct Change {
    /// The checkpoint contains the row.
    in_checkpoint: bool,
    /// What the row adds to the sum. Nothing if there is no such row.
    counted: Counted,
    /// The row as it was last counted. None: it was removed.
    encoded: Option<Vec<u8>>,
}

/// See the documentation of this module.
#[derive(Debug)]
pub(crate) struct Ledger {
    sum: Counted,
    /// The number of the last checkpoint.
    checkpoint: u32,
    /// Rows that were counted once and changed since the last checkpoint.
    changes: Table<RowKey, Change>,
    /// Rows that changed since they were counted. None: the row was removed before it was ever counted.
    listed: Vec<Option<RowKey>>,
    /// Free places on that list, which are used again.
    vacant: Vec<u32>,
    /// How many rows were never counted.
    new: usize,
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            sum: Counted::default(),
            checkpoint: 1,
            changes: Table::default(),
            listed: Vec::new(),
            vacant: Vec::new(),
            new: 0,
        }
    }
}

/// What settling finds for a row on the list.
pub(crate) enum Found {
    Gone,
    /// It was settled already, because it is on the list twice.
    Settled,
    /// The row as it is now.
    Changed(Vec<u8>),
}

impl Ledger {
    /// Notes a new row. Returns the stamp that it is to carry.
    #[must_use]
    pub(super) fn note_added(&mut self, key: RowKey) -> Stamp {
        self.new += 1;
        Stamp(LISTED | NEW | self.list(key))
    }

    fn list(&mut self, key: RowKey) -> u32 {
        if let Some(place) = self.vacant.pop() {
            self.listed[place as usize] = Some(key);
            return place;
        }
        let place = u32::try_from(self.listed.len()).ok().filter(|place| *place < NEW);
        self.listed.push(Some(key));
        place.expect("the list is settled long before")
    }

    /// Notes that a row changes. Returns the stamp that it is to carry. `before` encodes the row as it was, and is
    /// called only at the first change since the checkpoint.
    #[must_use]
    pub(super) fn note_change(
        &mut self,
        stamp: Stamp,
        key: impl FnOnce() -> RowKey,
        before: impl FnOnce() -> Vec<u8>,
    ) -> Stamp {
        if stamp.is_listed() {
            return stamp;
        }
        let key = key();
        if stamp.0 != self.checkpoint {
            self.note_first_change(&key, &before());
        }
        Stamp(LISTED | self.list(key))
    }

    /// Notes that a row was removed. `before` is as in [`Self::note_change`].
    pub(super) fn note_removed(
        &mut self,
        stamp: Stamp,
        key: impl FnOnce() -> RowKey,
        before: impl FnOnce() -> Vec<u8>,
    ) {
        if stamp.is_new() {
            self.new -= 1;
            self.listed[stamp.place() as usize] = None;
            self.vacant.push(stamp.place());
            return;
        }
        let key = key();
        if !stamp.is_listed() && stamp.0 != self.checkpoint {
            self.note_first_change(&key, &before());
        } else if let Some(change) = self.changes.find(&key)
            && !self.changes.at(change).in_checkpoint
        {
            // It was added after the checkpoint, so the next one has nothing to write.
            self.sum.remove(self.changes.take(change).value.counted);
            return;
        }
        self.list(key);
    }

    fn note_first_change(&mut self, key: &RowKey, before: &[u8]) {
        let counted = Counted::of(&key.to_bytes(), before);
        let change = Change { in_checkpoint: true, counted, encoded: None };
        self.changes.add(key.clone(), change);
    }

    /// How many rows changed since the last checkpoint.
    pub(crate) fn changed_rows(&self) -> usize {
        self.changes.len() + self.new
    }

    /// Updates the sum. `find` looks up a row on the list, and puts the given stamp on it.
    pub(super) fn settle(&mut self, mut find: impl FnMut(&RowKey, Stamp) -> Found) -> u128 {
        let mut listed = std::mem::take(&mut self.listed);
        for key in listed.drain(..).flatten() {
            let encoded = match find(&key, Stamp(self.checkpoint)) {
                Found::Settled => continue,
                Found::Gone => None,
                Found::Changed(row) => Some(row),
            };
            let counted = encoded.as_ref().map(|row| Counted::of(&key.to_bytes(), row)).unwrap_or_default();
            match self.changes.find(&key) {
                Some(change) => {
                    let change = &mut self.changes.row_mut(change).value;
                    self.sum.remove(change.counted);
                    (change.counted, change.encoded) = (counted, encoded);
                }
                // It came and went.
                None if encoded.is_none() => continue,
                None => drop(self.changes.add(key, Change { in_checkpoint: false, counted, encoded })),
            }
            self.sum.add(counted);
        }
        listed.shrink_to(LISTED_KEPT_MAX);
        self.listed = listed;
        self.vacant.clear();
        self.new = 0;
        self.sum.hash
    }

    /// Keys and values of all rows, in bytes, as they were last counted.
    pub(crate) fn bytes(&self) -> u64 {
        self.sum.bytes
    }

    /// How many changed rows settling would encode.
    pub(super) fn listed_rows(&self) -> usize {
        self.listed.len() - self.vacant.len()
    }

    /// The sum as [`Self::settle`] would update it. `value` encodes a row as it is now.
    pub(super) fn look(&self, value: impl Fn(&RowKey) -> Option<Vec<u8>>) -> u128 {
        let mut listed: Vec<&RowKey> = self.listed.iter().flatten().collect();
        listed.sort_unstable();
        listed.dedup();
        listed.into_iter().fold(self.sum.hash, |sum, key| {
            let counted = self.changes.get(key).map_or(0, |change| change.counted.hash);
            let now = value(key).map_or(0, |value| row_hash(&key.to_bytes(), &value));
            sum.wrapping_sub(counted).wrapping_add(now)
        })
    }

    /// Takes the changes since the last checkpoint. They must be settled.
    pub(super) fn take(&mut self) -> TakenRows {
        assert!(self.listed.is_empty(), "all rows are settled");
        // The numbers begin again after some twenty years of checkpoints.
        self.checkpoint = self.checkpoint % (LISTED - 1) + 1;
        TakenRows(std::mem::take(&mut self.changes))
    }

    /// Counts a row that was read from a checkpoint or a snapshot.
    pub(super) fn count_restored(&mut self, key: &[u8], value: &[u8]) {
        self.sum.add(Counted::of(key, value));
    }
}

/// Changes that were taken from the ledger.
#[derive(Debug)]
pub(crate) struct TakenRows(Table<RowKey, Change>);

impl TakenRows {
    /// `(key, value)` in the order of keys. No value: the row was removed.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
        let rows = self.0.into_sorted().into_iter();
        rows.map(|(key, change)| (key.to_bytes(), change.encoded))
    }
}
