//! Stored limits, oversized waiters and slots (M108, M144 to M147).

use std::collections::BTreeSet;

use leasehold_state_machine::{
    LEVEL_PERMIT_SLOTS, LEVEL_SLOT_LISTS, LISTED_MAX, Mode, NAMESPACE_BYTES_MAX, Outcome, Rejection, SemaphoreView,
    StoredLimit,
};

use crate::rows::{Claim, LockKey};
use crate::validate::{InvalidFields, is_invalid_text};
use crate::{Model, limit_reached};

/// The permits that a waiter requests of a lock, and its ID.
type Size = (u32, u64);

#[derive(Debug, Clone)]
pub(crate) struct Semaphore {
    /// `None` if the limit has been removed, but some waiters still count as oversized.
    pub(crate) limit: Option<StoredLimit>,
    /// The greatest size that does not count as oversized so far.
    largest_size: Size,
}

impl Semaphore {
    fn capacity(&self) -> Option<u32> {
        self.limit.as_ref().map(|limit| limit.slot_count - limit.excluded.len() as u32)
    }

    fn target_size(&self) -> Size {
        (self.capacity().unwrap_or(u32::MAX), u64::MAX)
    }

    pub(crate) fn is_adjusting(&self) -> bool {
        self.largest_size != self.target_size()
    }
}

impl Model {
    pub(crate) fn stored_limit(&self, key: &LockKey) -> Option<&StoredLimit> {
        self.semaphores.get(key)?.limit.as_ref()
    }

    /// Returns `mode` with the limit that counts on this lock.
    pub(crate) fn effective_mode(&self, key: &LockKey, mode: Mode) -> Mode {
        match (mode, self.semaphores.get(key).and_then(Semaphore::capacity)) {
            (Mode::Permits { permits, .. }, Some(limit)) => Mode::Permits { permits, limit },
            _ => mode,
        }
    }

    pub(crate) fn is_oversized(&self, waiter_id: u64, claim: &Claim) -> bool {
        let exceeds = |key: LockKey| match (claim.mode_for(&key.1), self.semaphores.get(&key)) {
            (Mode::Permits { permits, .. }, Some(semaphore)) => (permits, waiter_id) > semaphore.largest_size,
            _ => false,
        };
        !self.semaphores.is_empty() && claim.lock_keys().any(exceeds)
    }

    pub(crate) fn set_stored_limit(&mut self, key: LockKey, limit: &StoredLimit) -> Outcome {
        let mut fields = InvalidFields::default();
        fields.add_if(is_invalid_text(&key.0, NAMESPACE_BYTES_MAX), "namespace");
        fields.add_if(is_invalid_text(&key.1, 512), "name");
        fields.add_if(limit.excluded.len() > 256, "exclude");
        fields.add_if(limit.excluded.iter().any(|slot| *slot >= limit.slot_count), "exclude");
        if let Some(rejection) = self.reject_invalid_fields(&fields) {
            return rejection;
        }
        if !self.semaphores.contains_key(&key) {
            if self.semaphores.keys().filter(|other| other.0 == key.0).count() >= 500 {
                return limit_reached("semaphores_per_namespace_max", 500);
            }
            if self.semaphores.len() >= 2_000 {
                return limit_reached("semaphores_max", 2_000);
            }
        }
        let without_limit = Semaphore { limit: None, largest_size: (u32::MAX, u64::MAX) };
        self.semaphores.entry(key.clone()).or_insert(without_limit).limit = Some(limit.clone());
        self.adjust_waiters(&key);
        Outcome::Done
    }

    pub(crate) fn unset_stored_limit(&mut self, key: LockKey) -> Outcome {
        let mut fields = InvalidFields::default();
        fields.add_if(is_invalid_text(&key.0, usize::MAX), "namespace");
        fields.add_if(is_invalid_text(&key.1, usize::MAX), "name");
        if let Some(rejection) = self.reject_invalid_fields(&fields) {
            return rejection;
        }
        if self.stored_limit(&key).is_none() {
            return Outcome::Done;
        }
        let limits: BTreeSet<u32> = self.requested_limits(&key).collect();
        if let (Some(&lowest), Some(&highest), 2..) = (limits.first(), limits.last(), limits.len()) {
            return Outcome::Rejected(Rejection::MixedPermitLimits { name: key.1, lowest, highest });
        }
        self.semaphores.get_mut(&key).expect("the limit is stored").limit = None;
        self.adjust_waiters(&key);
        Outcome::Done
    }

    /// Iterates over the permit limits that a lock's holders, reservations and waiters name.
    pub(crate) fn requested_limits(&self, key: &LockKey) -> impl Iterator<Item = u32> {
        let occupants = self.tables.occupants(key).map(|(_, grant)| grant.mode);
        let waiters = self.tables.queue(key).map(|(_, waiter)| waiter.claim.mode_for(&key.1));
        occupants
            .chain(waiters)
            .filter_map(|mode| if let Mode::Permits { limit, .. } = mode { Some(limit) } else { None })
    }

    /// Continues the adjustments that earlier entries have left.
    pub(crate) fn continue_adjustments(&mut self) {
        let adjusting = self.semaphores.iter().filter(|(_, semaphore)| semaphore.is_adjusting());
        for key in adjusting.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            if self.adjustment_budget > 0 {
                self.adjust_waiters(&key);
            }
        }
    }

    /// Changes which waiters count as oversized, as far as the entry's budget allows: from the smallest upward if the
    /// pool has grown, and from the largest downward if it has shrunk.
    fn adjust_waiters(&mut self, key: &LockKey) {
        let (current, target) = (self.semaphores[key].largest_size, self.semaphores[key].target_size());
        let sizes = self.tables.queue(key).filter_map(|(waiter_id, waiter)| match waiter.claim.mode_for(&key.1) {
            Mode::Permits { permits, .. } => Some((permits, waiter_id)),
            Mode::Exclusive | Mode::Shared => None,
        });
        let mut affected: Vec<Size> = sizes.filter(|size| (*size > current) != (*size > target)).collect();
        affected.sort_unstable();
        if current < target {
            affected.reverse();
        }
        let mut reached = current;
        while self.adjustment_budget > 0
            && let Some((permits, waiter_id)) = affected.pop()
        {
            let claim = &self.tables.waiters[&waiter_id].claim;
            self.adjustment_budget = self.adjustment_budget.saturating_sub(claim.locks.len());
            self.tables.locks_to_recheck.extend(claim.lock_keys());
            reached = if current < target { (permits, waiter_id) } else { (permits, waiter_id - 1) };
        }
        let semaphore = self.semaphores.get_mut(key).expect("the semaphore exists");
        semaphore.largest_size = if affected.is_empty() { target } else { reached };
        if semaphore.limit.is_none() && !semaphore.is_adjusting() {
            self.semaphores.remove(key);
        }
        self.tables.locks_to_recheck.insert(key.clone());
    }

    fn used_slots(&self, key: &LockKey) -> BTreeSet<u32> {
        self.tables.occupants(key).flat_map(|(_, grant)| &grant.slots).copied().collect()
    }

    /// Returns the slots of a new grant.
    pub(crate) fn lowest_free_slots(&self, key: &LockKey, mode: Mode) -> Vec<u32> {
        let count = match mode {
            Mode::Permits { permits: 1, .. } if self.level >= LEVEL_PERMIT_SLOTS => 1,
            Mode::Permits { permits: permits @ ..=256, .. } if self.level >= LEVEL_SLOT_LISTS => permits,
            _ => return Vec::new(),
        };
        let mut unavailable = self.used_slots(key);
        unavailable.extend(self.stored_limit(key).into_iter().flat_map(|limit| &limit.excluded));
        (0..u32::MAX).filter(|slot| !unavailable.contains(slot)).take(count as usize).collect()
    }

    pub(crate) fn semaphore_view(&self, key: &LockKey) -> Option<SemaphoreView> {
        let limit = self.stored_limit(key)?.clone();
        let permits = |mode| if let Mode::Permits { permits, .. } = mode { u64::from(permits) } else { 0 };
        let is_out_of_service = |slot: &u32| *slot >= limit.slot_count || limit.excluded.contains(slot);
        Some(SemaphoreView {
            used_permits: self.tables.occupants(key).map(|(_, grant)| permits(grant.mode)).sum(),
            draining_slots: self.used_slots(key).into_iter().filter(is_out_of_service).take(LISTED_MAX).collect(),
            limit,
        })
    }
}
