//! Blocked locks. A lock is blocked during its lock delay, and while granting it to waiters is postponed to the next
//! entry.

use super::deadlines::ExpiryItem;
use super::keys::{LockKey, RowKey};
use super::rows::LockDelay;
use super::schema::Tables;
use crate::LogTime;
use crate::codec::tail;
use crate::containers::table::Row;

/// The deadline of the lock delay that postpones a grant to the next entry. It is always in the past, so the next entry
/// handles it before anything else that is due. All format levels store a postponed grant as a lock delay, so a
/// separate table would require a second set of rules.
const NEXT_ENTRY_DEADLINE: LogTime = LogTime(0);

impl Tables {
    /// Prevents the lock from being granted until the next entry.
    pub(crate) fn block_until_next_entry(&mut self, lock: LockKey) {
        self.start_or_extend_delay(lock, NEXT_ENTRY_DEADLINE);
    }

    /// Blocks a lock until at least `until`.
    pub(crate) fn start_or_extend_delay(&mut self, lock: LockKey, until: LogTime) {
        if let Some(slot) = self.delays.find(&lock) {
            let delay = &mut self.delays.row_mut(slot).value;
            delay.dirty_state =
                self.tracker.record_update(delay.dirty_state, || RowKey::LockDelay(lock), || tail::encode(delay));
            let before = delay.until;
            delay.until = before.max(until);
            self.deadlines.reschedule(Some(before), Some(delay.until), ExpiryItem::LockDelay(delay.id));
            return;
        }
        let dirty_state = self.tracker.record_insert(RowKey::LockDelay(lock.clone()));
        let delay = LockDelay { id: self.header.next_delay_id, until, dirty_state };
        self.header.next_delay_id += 1;
        self.index_delay(lock.clone(), delay);
        self.delays.insert_new(lock, delay);
    }

    /// Adds a lock delay to the indexes.
    pub(super) fn index_delay(&mut self, lock: LockKey, delay: LockDelay) {
        self.deadlines.insert(delay.until, ExpiryItem::LockDelay(delay.id));
        self.locks.update_or_insert(&lock, |lock| lock.set_delayed(true));
        self.delays_by_number.insert(delay.id, lock);
        self.lock_delay_count += 1;
    }

    pub(crate) fn remove_delay(&mut self, lock: &LockKey) {
        let Some(slot) = self.delays.find(lock) else { return };
        let Row { key, value: delay } = self.delays.remove_at(slot);
        self.tracker.record_removal(delay.dirty_state, || RowKey::LockDelay(key), || tail::encode(&delay));
        self.deadlines.remove(delay.until, ExpiryItem::LockDelay(delay.id));
        self.delays_by_number.remove(&delay.id);
        self.lock_delay_count -= 1;
        if let Some(slot) = self.locks.find(lock) {
            self.locks.update(slot, |lock| lock.set_delayed(false));
        }
    }
}
