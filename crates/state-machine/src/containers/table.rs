//! A hash table whose rows can also be accessed directly by slot.
//!
//! With ordered maps, lookups would account for most of the instructions in `apply`. This table avoids many of them: a
//! grant stores the slots of its lease, request and lock.
//!
//! Ordered iteration sorts by key, so no result depends on where a row is stored. Each process can therefore use its
//! own hash seed, which prevents clients from choosing colliding keys.
//!
//! Rows never move, so a table with a million rows grows without a long pause: rehashing moves only eight bytes per
//! row.

use std::borrow::Borrow;
use std::fmt;
use std::hash::{Hash, Hasher as _};
use std::sync::OnceLock;

use foldhash::SharedSeed;
use foldhash::fast::FoldHasher;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::slab::{Slab, SlotId};

/// The hasher's initial state and its multipliers. If either operand of a multiplication becomes 0, the hash is 0
/// regardless of the other. Both parts must therefore be secret, or clients could find thousands of IDs with the same
/// hash.
type HashSeed = (u64, SharedSeed);

static HASH_SEED: OnceLock<HashSeed> = OnceLock::new();

/// The seed used by tests and simulations.
const DEFAULT_SEED: [u64; 2] = [0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7344];

fn expand_seed([first, multipliers]: [u64; 2]) -> HashSeed {
    (first, SharedSeed::from_u64(multipliers))
}

/// Sets the process-wide hash seed, which should be secret. Has no effect once a key has been hashed. Tests do not need
/// to call this. The seed affects neither the state machine's results nor its stored data.
pub fn set_hash_seed(seed: [u64; 2]) {
    let _already_set = HASH_SEED.set(expand_seed(seed));
}

pub(crate) trait Key: Clone + Ord + Hash + fmt::Debug {}

impl<K: Clone + Ord + Hash + fmt::Debug> Key for K {}

/// Hashes a key with the process-wide seed.
pub(crate) fn hash(key: &(impl Hash + ?Sized)) -> u32 {
    let (first, multipliers) = HASH_SEED.get_or_init(|| expand_seed(DEFAULT_SEED));
    let mut hasher = FoldHasher::with_seed(*first, multipliers);
    key.hash(&mut hasher);
    hasher.finish() as u32
}

#[derive(Debug, Clone, Copy)]
struct IndexEntry {
    hash: u32,
    slot: SlotId,
}

/// Repeats the hash in both halves, because the index selects a bucket by the low bits and filters candidates by the
/// high bits.
fn widen_hash(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

#[derive(Debug)]
pub(crate) struct Row<K, V> {
    pub(crate) key: K,
    pub(crate) value: V,
}

pub(crate) struct Table<K, V> {
    index: HashTable<IndexEntry>,
    rows: Slab<Row<K, V>>,
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { index: HashTable::new(), rows: Slab::default() }
    }
}

impl<K: Key, V: fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Key, V> Table<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    pub(crate) fn find<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<SlotId>
    where
        K: Borrow<Q>,
    {
        let hash = hash(key);
        let matches_key = |entry: &IndexEntry| entry.hash == hash && self.rows.get(entry.slot).key.borrow() == key;
        self.index.find(widen_hash(hash), matches_key).map(|entry| entry.slot)
    }

    /// Like `find`, but checks the slot `hint` first.
    pub(crate) fn find_with_hint<Q: Hash + Eq + ?Sized>(&self, hint: SlotId, key: &Q) -> Option<SlotId>
    where
        K: Borrow<Q>,
    {
        let is_hit = self.rows.try_get(hint).is_some_and(|row| row.key.borrow() == key);
        if is_hit { Some(hint) } else { self.find(key) }
    }

    pub(crate) fn value_at(&self, slot: SlotId) -> &V {
        &self.rows.get(slot).value
    }

    pub(crate) fn row(&self, slot: SlotId) -> &Row<K, V> {
        self.rows.get(slot)
    }

    pub(crate) fn row_mut(&mut self, slot: SlotId) -> &mut Row<K, V> {
        self.rows.get_mut(slot)
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_some()
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.find(key).map(|slot| self.value_at(slot))
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.find(key).map(|slot| &mut self.row_mut(slot).value)
    }

    /// Returns the slot for `key`, inserting the result of `default` if the key is absent.
    pub(crate) fn find_or_insert_with(&mut self, key: &K, default: impl FnOnce() -> V) -> SlotId {
        let hash = hash(key);
        let Self { index, rows } = self;
        let matches_key = |entry: &IndexEntry| entry.hash == hash && rows.get(entry.slot).key == *key;
        match index.entry(widen_hash(hash), matches_key, |entry| widen_hash(entry.hash)) {
            Entry::Occupied(entry) => entry.get().slot,
            Entry::Vacant(entry) => {
                let slot = rows.insert(Row { key: key.clone(), value: default() });
                entry.insert(IndexEntry { hash, slot });
                slot
            }
        }
    }

    /// Inserts a row. The key must not be present.
    pub(crate) fn insert_new(&mut self, key: K, value: V) -> SlotId {
        debug_assert!(!self.contains_key(&key), "duplicate key {key:?}");
        let hash = hash(&key);
        let slot = self.rows.insert(Row { key, value });
        self.index.insert_unique(widen_hash(hash), IndexEntry { hash, slot }, |entry| widen_hash(entry.hash));
        slot
    }

    /// Inserts a value and returns the previous one, if any.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        if let Some(slot) = self.find(&key) {
            return Some(std::mem::replace(&mut self.row_mut(slot).value, value));
        }
        self.insert_new(key, value);
        None
    }

    pub(crate) fn remove_at(&mut self, slot: SlotId) -> Row<K, V> {
        let row = self.rows.remove(slot);
        let entry = self.index.find_entry(widen_hash(hash(&row.key)), |entry| entry.slot == slot);
        entry.expect("a row is in the index").remove();
        row
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.find(key).map(|slot| self.remove_at(slot).value)
    }

    /// Returns all rows in key order.
    pub(crate) fn into_sorted(self) -> Vec<(K, V)> {
        let mut rows: Vec<_> = self.rows.into_rows().map(|row| (row.key, row.value)).collect();
        rows.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        rows
    }

    /// Iterates over all rows in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let mut rows: Vec<_> = self.rows.iter().collect();
        rows.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        rows.into_iter().map(|row| (&row.key, &row.value))
    }

    /// Iterates in arbitrary order. The caller's result must not depend on the order.
    pub(crate) fn iter_unordered(&self) -> impl Iterator<Item = (&K, &V)> {
        self.rows.iter().map(|row| (&row.key, &row.value))
    }

    /// Iterates over one chunk of a few hundred rows, in arbitrary order. Returns `None` if `chunk_index` is out of
    /// range.
    pub(crate) fn iter_chunk(&self, chunk_index: usize) -> Option<impl Iterator<Item = (&K, &V)>> {
        self.rows.iter_chunk(chunk_index).map(|rows| rows.map(|row| (&row.key, &row.value)))
    }

    /// Iterates over all keys in ascending order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FencingToken, LeaseId, RequestId};

    /// Clients choose session IDs and the instance part of request IDs.
    #[test]
    fn client_chosen_ids_rarely_collide() {
        const ID_COUNT: u128 = 10_000;
        let distinct = |hashes: Vec<u32>| hashes.into_iter().collect::<std::collections::BTreeSet<_>>().len();
        for shift in [0, 1, 16, 32, 48, 64, 96, 112] {
            let leases = distinct((1..=ID_COUNT).map(|n| hash(&LeaseId(n << shift))).collect());
            // Collisions are rare among 10,000 random 32-bit numbers.
            assert!(leases >= 9_990, "{leases} hashes of 10,000 lease ids, multiples of 2^{shift}");
        }
        for shift in [0, 16, 32, 48] {
            let ids =
                |n: u64| [RequestId { client: n << shift, counter: 0 }, RequestId { client: 0, counter: n << shift }];
            let requests = distinct((1..=ID_COUNT as u64).flat_map(ids).map(|id| hash(&id)).collect());
            assert!(requests >= 19_980, "{requests} hashes of 20,000 request ids, multiples of 2^{shift}");
        }
    }

    #[test]
    fn table_matches_btree_map_under_random_operations() {
        let mut table = Table::default();
        let mut map = std::collections::BTreeMap::new();
        let mut number = 1_u64;
        for step in 0..20_000_u64 {
            number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let key = FencingToken(number >> 54);
            match number % 4 {
                0 => assert_eq!(table.insert(key, step), map.insert(key, step)),
                1 => assert_eq!(table.remove(&key), map.remove(&key)),
                _ => {
                    let slot = table.find_or_insert_with(&key, || step);
                    assert_eq!(
                        (table.row(slot).key, table.value_at(slot)),
                        (key, map.entry(key).or_insert(step) as &u64)
                    );
                }
            }
            assert_eq!((table.len(), table.get(&key)), (map.len(), map.get(&key)));
        }
        assert!(map.len() > 300 && table.iter().eq(map.iter()), "{} rows", map.len());
    }
}
