//! The lock table, with hashed lookup and ordered listing.
//!
//! Most locks are held briefly and few are ever listed. Names are therefore sorted in occasional batches, and a lock
//! that is created and removed between batches is never sorted. A listing also scans the unsorted names.

pub(crate) mod search;

use std::collections::{BTreeMap, BTreeSet};

use super::keys::LockKey;
use super::queue::Lock;
use super::semaphores::Semaphore;
use crate::containers::slab::SlotId;
use crate::containers::table::Table;

/// Maximum number of added or removed names waiting to be sorted. A listing scans all of them. Sorting half a million
/// names in one go would stall a node for half a second and trigger a leader election.
const UNSORTED_NAMES_MAX: usize = 4_096;

#[derive(Debug, Default)]
struct LockEntry {
    lock: Lock,
    /// Whether the name is in `sorted_names`.
    in_sorted_names: bool,
}

#[derive(Debug, Default)]
pub(crate) struct LockTable {
    by_name: Table<LockKey, LockEntry>,
    /// The names of all locks with `in_sorted_names` set, plus those in `removed_names`.
    sorted_names: BTreeSet<LockKey>,
    /// Includes the name of every lock that is not sorted yet.
    added_names: Vec<LockKey>,
    removed_names: Vec<LockKey>,
    /// The stored limits. They outlast the use of their locks, and a lock gets its own when it is inserted.
    pub(super) semaphores: BTreeMap<LockKey, Semaphore>,
}

impl LockTable {
    pub(crate) fn find(&self, name: &LockKey) -> Option<SlotId> {
        self.by_name.find(name)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn contains(&self, namespace: &str, name: &str) -> bool {
        LockKey::with_key_str(namespace, name, |text| self.by_name.find(text).is_some())
    }

    pub(crate) fn lock_at(&self, slot: SlotId) -> &Lock {
        &self.by_name.value_at(slot).lock
    }

    pub(crate) fn get(&self, name: &LockKey) -> Option<&Lock> {
        self.find(name).map(|slot| self.lock_at(slot))
    }

    /// Returns a lock for modification. The caller must not leave it idle (no holder, waiter or lock delay), because
    /// only `update` removes idle locks.
    pub(super) fn get_mut(&mut self, name: &LockKey) -> Option<&mut Lock> {
        self.by_name.get_mut(name).map(|entry| &mut entry.lock)
    }

    pub(crate) fn name_at(&self, slot: SlotId) -> &LockKey {
        &self.by_name.row(slot).key
    }

    /// Updates a lock, inserting it first if necessary. `update` must not leave the lock idle.
    pub(super) fn update_or_insert(&mut self, name: &LockKey, update: impl FnOnce(&mut Lock)) -> SlotId {
        let (added_names, semaphores) = (&mut self.added_names, &self.semaphores);
        let slot = self.by_name.find_or_insert_with(name, || {
            added_names.push(name.clone());
            let mut entry = LockEntry::default();
            if let Some(semaphore) = semaphores.get(name) {
                entry.lock.set_pool(semaphore.pool());
            }
            entry
        });
        update(&mut self.by_name.row_mut(slot).value.lock);
        self.sort_if_needed();
        slot
    }

    /// Updates a lock and removes it if it becomes idle.
    pub(super) fn update(&mut self, slot: SlotId, update: impl FnOnce(&mut Lock)) {
        let lock = &mut self.by_name.row_mut(slot).value.lock;
        update(lock);
        if !lock.is_idle() {
            return;
        }
        let row = self.by_name.remove_at(slot);
        if row.value.in_sorted_names {
            self.removed_names.push(row.key);
        }
        self.sort_if_needed();
    }

    /// Sorts the pending names once more than [`UNSORTED_NAMES_MAX`] have been added or removed.
    fn sort_if_needed(&mut self) {
        if self.added_names.len().max(self.removed_names.len()) > UNSORTED_NAMES_MAX {
            self.sort_pending_names();
        }
    }

    fn sort_pending_names(&mut self) {
        for name in self.removed_names.drain(..) {
            match self.by_name.get_mut(&name) {
                // The lock was re-created.
                Some(entry) => entry.in_sorted_names = true,
                None => drop(self.sorted_names.remove(&name)),
            }
        }
        for name in self.added_names.drain(..) {
            if let Some(entry) = self.by_name.get_mut(&name)
                && !entry.in_sorted_names
            {
                entry.in_sorted_names = true;
                self.sorted_names.insert(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::search::KeyFilter;
    use super::*;

    /// Adds and removes locks at random. Listings must be complete and ordered regardless of which names have been
    /// sorted.
    #[test]
    fn searches_return_all_locks_in_order() {
        let mut locks = LockTable::default();
        let mut expected_names = BTreeSet::new();
        let mut number = 7_u64;
        for step in 0..60_000_u64 {
            number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let name = LockKey::new("n", &format!("{:03}", (number >> 33) % 700));
            if expected_names.remove(&name) {
                let slot = locks.find(&name).expect("the lock exists");
                locks.update(slot, |lock| lock.set_delayed(false));
            } else {
                locks.update_or_insert(&name, |lock| lock.set_delayed(true));
                expected_names.insert(name.clone());
            }
            if step % 499 == 0 {
                let prefix = LockKey::new("n", if step % 2 == 0 { "" } else { "3" });
                let expected: Vec<_> = expected_names.iter().filter(|name| name.starts_with(&prefix)).collect();
                for max in [0, 1, 10, 100, usize::MAX] {
                    let first = &expected[..max.min(expected.len())];
                    assert_eq!(locks.first_keys(&prefix, max), first, "step {step}, max {max}");
                }
                let filter = KeyFilter { key_prefixes: &[prefix.as_str().to_owned()], name_prefix: "" };
                let following: Vec<_> = expected.into_iter().filter(|other| **other > name).collect();
                assert_eq!(locks.search(filter, Some(&name), usize::MAX).keys, following, "step {step}");
            }
        }
        assert!(locks.sorted_names.len() > 100 && locks.added_names.len() <= UNSORTED_NAMES_MAX + 1);
    }

    #[test]
    fn unsorted_names_stay_bounded_without_removals() {
        let mut locks = LockTable::default();
        for number in 0..3 * UNSORTED_NAMES_MAX {
            locks.update_or_insert(&LockKey::new("n", &number.to_string()), |lock| lock.set_delayed(true));
            assert!(locks.added_names.len() <= UNSORTED_NAMES_MAX, "{} names at once", locks.added_names.len());
        }
    }
}
