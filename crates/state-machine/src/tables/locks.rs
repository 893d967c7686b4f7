//! Locks by name. They are found by hash and listed in order.
//!
//! Most locks are held for a moment, and few are ever listed. So names are sorted only now and then, and a lock that
//! comes and goes in between is never sorted. A listing also looks through the names that are not sorted yet.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::keys::LockKey;
use super::queue::Lock;
use crate::containers::slots::SlotId;
use crate::containers::table::Table;

/// How many new or removed names may wait to be sorted. A listing looks at each of them. To sort half a million at once
/// stops a node for half a second, and the cluster elects another leader.
const UNORDERED_MAX: usize = 4_096;

#[derive(Debug, Default)]
struct NamedLock {
    lock: Lock,
    /// Its name is sorted.
    listed: bool,
}

/// See the documentation of this module.
#[derive(Debug, Default)]
pub(crate) struct Locks {
    found: Table<LockKey, NamedLock>,
    /// The sorted names: those of all locks that are `listed`, and those in `gone`.
    order: BTreeSet<LockKey>,
    /// The names of all other locks are among these.
    came: Vec<LockKey>,
    gone: Vec<LockKey>,
}

impl Locks {
    pub(crate) fn find(&self, name: &LockKey) -> Option<SlotId> {
        self.found.find(name)
    }

    pub(crate) fn len(&self) -> usize {
        self.found.len()
    }

    pub(crate) fn is_known(&self, namespace: &str, name: &str) -> bool {
        LockKey::with_text(namespace, name, |text| self.found.find(text).is_some())
    }

    pub(crate) fn at(&self, at: SlotId) -> &Lock {
        &self.found.at(at).lock
    }

    pub(crate) fn get(&self, name: &LockKey) -> Option<&Lock> {
        self.find(name).map(|at| self.at(at))
    }

    /// For changes after which the lock is not idle.
    pub(super) fn get_mut(&mut self, name: &LockKey) -> Option<&mut Lock> {
        self.found.get_mut(name).map(|named| &mut named.lock)
    }

    pub(crate) fn name(&self, at: SlotId) -> &LockKey {
        &self.found.row(at).key
    }

    /// The name in the allocation that this table has for it.
    pub(super) fn known_name(&self, name: &LockKey) -> Option<&LockKey> {
        self.find(name).map(|at| self.name(at))
    }

    /// Changes a lock. If there is none of this name, a new one is added. It must not be idle afterwards.
    pub(super) fn change_or_add(&mut self, name: &LockKey, change: impl FnOnce(&mut Lock)) -> SlotId {
        let came = &mut self.came;
        let at = self.found.find_or_add(name, || {
            came.push(name.clone());
            NamedLock::default()
        });
        change(&mut self.found.row_mut(at).value.lock);
        self.keep_in_order();
        at
    }

    /// Changes a lock, and removes it if it is idle afterwards.
    pub(super) fn change(&mut self, at: SlotId, change: impl FnOnce(&mut Lock)) {
        let lock = &mut self.found.row_mut(at).value.lock;
        change(lock);
        if !lock.is_idle() {
            return;
        }
        let row = self.found.take(at);
        if row.value.listed {
            self.gone.push(row.key);
        }
        self.keep_in_order();
    }

    /// Sorts the names as soon as there are [`UNORDERED_MAX`], whether they come or go.
    fn keep_in_order(&mut self) {
        if self.came.len().max(self.gone.len()) > UNORDERED_MAX {
            self.put_in_order();
        }
    }

    fn put_in_order(&mut self) {
        for name in self.gone.drain(..) {
            match self.found.get_mut(&name) {
                // The lock came again.
                Some(named) => named.listed = true,
                None => drop(self.order.remove(&name)),
            }
        }
        for name in self.came.drain(..) {
            if let Some(named) = self.found.get_mut(&name)
                && !named.listed
            {
                named.listed = true;
                self.order.insert(name);
            }
        }
    }

    /// The locks whose names begin with `prefix`, in order. `from` does not lie before the prefix.
    pub(crate) fn range<'a>(
        &'a self,
        from: Bound<&'a LockKey>,
        prefix: &'a LockKey,
    ) -> impl Iterator<Item = (&'a LockKey, &'a Lock)> {
        let here = move |name: &LockKey| name.text().starts_with(prefix.text());
        let after = move |name: &LockKey| match from {
            Bound::Included(first) => name >= first,
            Bound::Excluded(last) => name > last,
            Bound::Unbounded => true,
        };
        let mut came: Vec<&LockKey> = self.came.iter().filter(|name| here(name) && after(name)).collect();
        came.sort_unstable();
        came.dedup();
        let mut came =
            came.into_iter().filter(|name| self.found.get(name).is_some_and(|named| !named.listed)).peekable();
        let ordered = self.order.range::<LockKey, _>((from, Bound::Unbounded)).take_while(move |name| here(name));
        let mut ordered = ordered.filter(|name| self.found.get(name).is_some_and(|named| named.listed)).peekable();
        std::iter::from_fn(move || match (came.peek(), ordered.peek()) {
            (Some(one), Some(other)) if *one < *other => came.next(),
            (Some(_), None) => came.next(),
            _ => ordered.next(),
        })
        .filter_map(|name| self.get(name).map(|lock| (name, lock)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Locks come and go at random. A listing contains all of them in order, whatever is sorted yet.
    #[test]
    fn listings_are_complete_and_in_order() {
        let mut locks = Locks::default();
        let mut there = BTreeSet::new();
        let mut number = 7_u64;
        for step in 0..60_000_u64 {
            number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let name = LockKey::new("n", &format!("{:03}", (number >> 33) % 700));
            if there.remove(&name) {
                let at = locks.find(&name).expect("it is there");
                locks.change(at, |lock| lock.set_delayed(false));
            } else {
                locks.change_or_add(&name, |lock| lock.set_delayed(true));
                there.insert(name.clone());
            }
            if step % 499 == 0 {
                let prefix = LockKey::new("n", if step % 2 == 0 { "" } else { "3" });
                let from =
                    if step % 3 == 0 && name >= prefix { Bound::Excluded(&name) } else { Bound::Included(&prefix) };
                let listed: Vec<_> = locks.range(from, &prefix).map(|(name, _)| name.clone()).collect();
                let expected = there
                    .range::<LockKey, _>((from, Bound::Unbounded))
                    .filter(|name| name.text().starts_with(prefix.text()));
                assert!(listed.iter().eq(expected), "step {step}");
            }
        }
        assert!(locks.order.len() > 100 && locks.came.len() <= UNORDERED_MAX + 1);
    }

    #[test]
    fn names_are_put_in_order_while_none_goes() {
        let mut locks = Locks::default();
        for number in 0..3 * UNORDERED_MAX {
            locks.change_or_add(&LockKey::new("n", &number.to_string()), |lock| lock.set_delayed(true));
            assert!(locks.came.len() <= UNORDERED_MAX, "{} names at once", locks.came.len());
        }
    }
}
