//! The stored limits of semaphores (RULES.md, M144 to M147).
//!
//! A waiter that requests more permits than a stored limit allows is **oversized**: it keeps its position, but blocks
//! nobody, on any of its locks. Pausing a pool makes all its waiters oversized, and there can be 100,000 of them with
//! 64 locks each. That is too much for one entry, so the row of a semaphore says which waiters count as oversized so
//! far: those that sort after its `boundary`, by permits and then by number. Each entry moves the boundary past a
//! bounded number of waiters, until it has reached the capacity. The semaphore grants nothing meanwhile, because a
//! waiter that the boundary has not reached yet may be the next in its queue.

use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::change_tracker::DirtyState;
use super::keys::{LockKey, RowKey, WaiterId};
use super::queue::Pool;
use super::restore_error::{RestoreError, inconsistency_error};
use super::rows::{Claim, RequestedLock};
use super::schema::Tables;
use crate::codec::tail::{self, tail};
use crate::{Mode, StoredLimit};

/// The permits that a waiter requests of one lock, and its number.
pub(crate) type SizeKey = (u32, WaiterId);

const LAST_WAITER: WaiterId = WaiterId(u64::MAX);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Semaphore {
    /// `None` from the removal of the limit until no waiter is oversized.
    pub(crate) limit: Option<StoredLimit>,
    /// The waiters that sort after it are oversized.
    boundary: SizeKey,
    #[serde(skip)]
    pub(super) dirty_state: DirtyState,
}

tail!(Semaphore {});

impl Semaphore {
    fn final_boundary(&self) -> SizeKey {
        (self.limit.as_ref().map_or(u32::MAX, StoredLimit::capacity), LAST_WAITER)
    }

    pub(super) fn pool(&self) -> Pool {
        let capacity = self.limit.as_ref().map(StoredLimit::capacity);
        Pool { capacity, is_adjusting: self.boundary != self.final_boundary() }
    }
}

impl Tables {
    pub(crate) fn semaphore(&self, lock: &LockKey) -> Option<&Semaphore> {
        self.locks.semaphores.get(lock)
    }

    pub(crate) fn stored_limit(&self, lock: &LockKey) -> Option<&StoredLimit> {
        self.semaphore(lock)?.limit.as_ref()
    }

    /// Iterates over the semaphores in key order.
    pub(crate) fn semaphores(&self) -> impl ExactSizeIterator<Item = (&LockKey, &Semaphore)> {
        self.locks.semaphores.iter()
    }

    pub(crate) fn semaphore_count_in(&self, namespace: &str) -> usize {
        let prefix = LockKey::new(namespace, "");
        self.locks.semaphores.range(prefix.clone()..).take_while(|(lock, _)| lock.starts_with(&prefix)).count()
    }

    /// Returns whether a lock without holders and waiters can be granted in `mode`.
    #[inline]
    pub(crate) fn unused_lock_admits(&self, RequestedLock { lock, mode }: &RequestedLock) -> bool {
        self.semaphore(lock).is_none_or(|semaphore| semaphore.pool().admits_alone(*mode))
    }

    /// Returns whether the waiter with this number and claim is oversized, or would be.
    #[inline]
    pub(crate) fn is_oversized(&self, id: WaiterId, claim: &Claim) -> bool {
        !self.locks.semaphores.is_empty()
            && claim.locks.iter().any(|RequestedLock { lock, mode }| {
                let Mode::Permits { permits, .. } = *mode else { return false };
                self.semaphore(lock).is_some_and(|semaphore| (permits, id) > semaphore.boundary)
            })
    }

    /// Sets or removes the limit of a lock. [`Self::adjust_waiters`] must follow.
    pub(crate) fn set_stored_limit(&mut self, lock: &LockKey, limit: Option<StoredLimit>) {
        if !self.locks.semaphores.contains_key(lock) {
            let dirty_state = self.tracker.record_insert(RowKey::Semaphore(lock.clone()));
            let semaphore = Semaphore { limit: None, boundary: (u32::MAX, LAST_WAITER), dirty_state };
            self.locks.semaphores.insert(lock.clone(), semaphore);
        }
        self.change_semaphore(lock).limit = limit;
    }

    /// Moves the boundary of a semaphore toward its capacity. Each waiter on the way takes one unit of `budget` for each
    /// of its locks. Passes the locks whose waiters must be woken to `on_change`.
    pub(crate) fn adjust_waiters(&mut self, lock: &LockKey, budget: &mut usize, mut on_change: impl FnMut(&LockKey)) {
        loop {
            let Some((boundary, id)) = self.next_boundary(lock) else {
                let semaphore = self.change_semaphore(lock);
                semaphore.boundary = semaphore.final_boundary();
                break;
            };
            if *budget == 0 {
                break;
            }
            self.change_semaphore(lock).boundary = boundary;
            let claim = &self.waiters.get(&id).expect("a queued waiter exists").claim;
            let is_oversized = self.is_oversized(id, claim);
            *budget = budget.saturating_sub(claim.locks.len());
            for requested in &claim.locks {
                let queued_on = self.locks.get_mut(&requested.lock).expect("a waiter is in the queues of its locks");
                queued_on.set_oversized(claim.queue_key(id), requested.mode, is_oversized);
                on_change(&requested.lock);
            }
        }
        self.index_semaphore(lock);
        on_change(lock);
    }

    /// Returns the next waiter that the boundary must move past, and the boundary after that.
    fn next_boundary(&self, lock: &LockKey) -> Option<(SizeKey, WaiterId)> {
        let semaphore = self.semaphore(lock)?;
        let (from, to) = (semaphore.boundary, semaphore.final_boundary());
        let between = (Bound::Excluded(from.min(to)), Bound::Included(from.max(to)));
        let mut waiters = self.locks.get(lock)?.waiters_by_size()?.range(between).copied();
        if from < to {
            waiters.next().map(|(permits, id)| ((permits, id), id))
        } else {
            waiters.next_back().map(|(permits, id)| ((permits, WaiterId(id.0 - 1)), id))
        }
    }

    /// Updates what is derived from the row of a semaphore, and removes the row if it has no effect.
    fn index_semaphore(&mut self, key: &LockKey) {
        let pool = self.semaphore(key).expect("the semaphore exists").pool();
        if let Some(lock) = self.locks.get_mut(key) {
            lock.set_pool(pool);
        }
        if pool.is_adjusting {
            self.adjusting_semaphores.insert(key.clone());
        } else {
            self.adjusting_semaphores.remove(key);
        }
        if pool == Pool::default()
            && let Some(removed) = self.locks.semaphores.remove(key)
        {
            self.tracker.record_removal(
                removed.dirty_state,
                || RowKey::Semaphore(key.clone()),
                || tail::encode(&removed),
            );
        }
    }

    /// Records that a semaphore is about to change.
    fn change_semaphore(&mut self, lock: &LockKey) -> &mut Semaphore {
        let row = self.locks.semaphores.get_mut(lock).expect("a changed semaphore exists");
        row.dirty_state =
            self.tracker.record_update(row.dirty_state, || RowKey::Semaphore(lock.clone()), || tail::encode(row));
        row
    }

    /// Adds a row read from a checkpoint or snapshot.
    pub(super) fn restore_semaphore(&mut self, lock: LockKey, semaphore: Semaphore) -> Result<(), RestoreError> {
        let has_valid_slots = |limit: &StoredLimit| limit.excluded.last().is_none_or(|last| *last < limit.slot_count);
        if semaphore.pool() == Pool::default() || !semaphore.limit.as_ref().is_none_or(has_valid_slots) {
            return Err(inconsistency_error(format!("the stored limit of {lock:?} is empty or invalid")));
        }
        self.locks.semaphores.insert(lock.clone(), semaphore);
        self.index_semaphore(&lock);
        Ok(())
    }
}
