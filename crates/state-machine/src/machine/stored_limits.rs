//! Sets, removes and describes the stored limits of semaphores (RULES.md, M144 to M147), and chooses slots (M108).

use super::state::StateMachine;
use crate::tables::keys::LockKey;
use crate::tables::permit_slots::{PermitSlot, UsedSlots};
use crate::tables::queue::Lock;
use crate::tables::rows::RequestedLock;
use crate::validate::{self, invalid_field, limit_reached};
use crate::{
    EXCLUDED_SLOTS_MAX, LEVEL_PERMIT_SLOTS, LEVEL_SLOT_LISTS, LISTED_MAX, Limits, Mode, Rejection, SEMAPHORES_MAX,
    SEMAPHORES_PER_NAMESPACE_MAX, SLOTS_PER_GRANT_MAX, SemaphoreView, Setting, StoredLimit,
};

impl StateMachine {
    pub(super) fn set_stored_limit(
        &mut self,
        namespace: &str,
        name: &str,
        limit: &StoredLimit,
    ) -> Result<(), Rejection> {
        validate::check_namespace(namespace)?;
        // Not the namespace's own maximum, which may have been lowered since the lock was acquired.
        validate::check_text("name", name, Limits::default().name_bytes_max as usize)?;
        check_excluded(limit)?;
        let lock = LockKey::new(namespace, name);
        if self.tables.semaphore(&lock).is_none() {
            if self.tables.semaphore_count_in(namespace) >= SEMAPHORES_PER_NAMESPACE_MAX {
                return Err(limit_reached("semaphores_per_namespace_max", SEMAPHORES_PER_NAMESPACE_MAX as u64));
            }
            if self.tables.semaphores().len() >= SEMAPHORES_MAX {
                return Err(limit_reached("semaphores_max", SEMAPHORES_MAX as u64));
            }
        }
        self.tables.set_stored_limit(&lock, Some(limit.clone()));
        self.adjust_waiters(&lock);
        Ok(())
    }

    pub(super) fn unset_stored_limit(&mut self, namespace: &str, name: &str) -> Result<(), Rejection> {
        validate::check_existing_lock(namespace, name)?;
        let lock = LockKey::new(namespace, name);
        if self.tables.stored_limit(&lock).is_none() {
            return Ok(());
        }
        if let Some((lowest, highest)) = self.tables.locks().get(&lock).and_then(Lock::requested_limits)
            && lowest != highest
        {
            return Err(Rejection::MixedPermitLimits { name: name.to_owned(), lowest, highest });
        }
        self.tables.set_stored_limit(&lock, None);
        self.adjust_waiters(&lock);
        Ok(())
    }

    /// Continues the work that earlier entries have left, in the order of the locks' keys.
    pub(super) fn continue_adjustments(&mut self) {
        while self.adjustments_left > 0
            && let Some(lock) = self.tables.adjusting_semaphores().first().cloned()
        {
            self.adjust_waiters(&lock);
        }
    }

    fn adjust_waiters(&mut self, lock: &LockKey) {
        self.tables.adjust_waiters(lock, &mut self.adjustments_left, |changed| {
            self.freed_locks.insert(changed.clone());
        });
    }

    /// Returns the slots that a new grant of this lock gets.
    #[inline]
    pub(super) fn next_slots(&self, RequestedLock { lock, mode }: &RequestedLock) -> Vec<u32> {
        let Mode::Permits { permits, limit } = *mode else { return Vec::new() };
        if permits > SLOTS_PER_GRANT_MAX
            || self.level() < if permits == 1 { LEVEL_PERMIT_SLOTS } else { LEVEL_SLOT_LISTS }
        {
            return Vec::new();
        }
        let stored = self.tables.stored_limit(lock);
        let is_in_service = |slot: &u32| stored.is_none_or(|stored| !stored.excluded.contains(slot));
        let slots: Vec<u32> = self.used_slots(lock).free().filter(is_in_service).take(permits as usize).collect();
        // A holder of a slot that is out of service still uses a permit.
        let end = stored.map_or(limit, |stored| stored.slot_count);
        assert!(slots.last().is_some_and(|last| *last < end), "a semaphore has a free slot for each free permit");
        slots
    }

    fn used_slots(&self, lock: &LockKey) -> &UsedSlots {
        self.tables.locks().get(lock).map_or(UsedSlots::none(), Lock::used_slots)
    }

    pub(super) fn semaphore_view(&self, lock: &LockKey) -> Option<SemaphoreView> {
        let (limit, used) = (self.tables.stored_limit(lock)?, self.used_slots(lock));
        let excluded = limit.excluded.iter().copied().filter(|slot| used.contains(PermitSlot::new(*slot)));
        Some(SemaphoreView {
            limit: limit.clone(),
            used_permits: self.tables.locks().get(lock).map_or(0, |lock| lock.occupancy().permit_count()),
            draining_slots: excluded.chain(used.used_from(limit.slot_count)).take(LISTED_MAX).collect(),
        })
    }

    /// Returns the limit that the cluster stores for a lock.
    #[must_use]
    pub fn stored_limit(&self, namespace: &str, name: &str) -> Option<&StoredLimit> {
        self.tables.stored_limit(&LockKey::new(namespace, name))
    }

    pub(super) fn semaphore_settings(&self) -> impl Iterator<Item = Setting> {
        self.tables.semaphores().filter_map(|(lock, semaphore)| {
            let (namespace, name) = (lock.namespace().to_owned(), lock.name().to_owned());
            Some(Setting::Semaphore { namespace, name, limit: semaphore.limit.clone()? })
        })
    }
}

fn check_excluded(StoredLimit { slot_count, excluded }: &StoredLimit) -> Result<(), Rejection> {
    let problem = match (excluded.last(), slot_count.checked_sub(1)) {
        _ if excluded.len() > EXCLUDED_SLOTS_MAX => {
            format!("must name at most {EXCLUDED_SLOTS_MAX} slots, not {}", excluded.len())
        }
        (Some(_), None) => "must be empty with a limit of 0, which has no slots".to_owned(),
        (Some(&slot), Some(last)) if slot > last => {
            format!("slot {slot} does not exist: a limit of {slot_count} has the slots 0 to {last}")
        }
        _ => return Ok(()),
    };
    Err(invalid_field("exclude", problem))
}
