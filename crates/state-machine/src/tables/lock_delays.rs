//! Blocked locks. A lock is blocked during its lock-delay, and while a hand-over waits for the next entry.

use super::all::Tables;
use super::deadlines::Item;
use super::keys::{LockKey, RowKey};
use super::rows::Delay;
use crate::LogTime;
use crate::codec::tail;
use crate::containers::table::Row;

/// The end of a postponed hand-over. It has always passed, so the next entry resumes it before all else that is due.
/// The rows of all format levels have this, so it cannot get a table of its own without a second set of rules.
const NEXT_ENTRY: LogTime = LogTime(0);

impl Tables {
    /// Grants this lock to nobody until the next entry.
    pub(crate) fn postpone_hand_over(&mut self, lock: LockKey) {
        self.put_delay(lock, NEXT_ENTRY);
    }

    /// Delays a lock until this time at least.
    pub(crate) fn put_delay(&mut self, lock: LockKey, until: LogTime) {
        if let Some(at) = self.delays.find(&lock) {
            let delay = &mut self.delays.row_mut(at).value;
            delay.stamp = self.ledger.note_change(delay.stamp, || RowKey::Delay(lock), || tail::encode(delay));
            let before = delay.until;
            delay.until = before.max(until);
            self.deadlines.replace(Some(before), Some(delay.until), Item::Delay(delay.number));
            return;
        }
        let stamp = self.ledger.note_added(RowKey::Delay(lock.clone()));
        let delay = Delay { number: self.header.next_delay, until, stamp };
        self.header.next_delay += 1;
        self.index_delay(lock.clone(), delay);
        self.delays.add(lock, delay);
    }

    /// Adds a lock-delay to the indexes.
    pub(super) fn index_delay(&mut self, lock: LockKey, delay: Delay) {
        self.deadlines.insert(delay.until, Item::Delay(delay.number));
        self.locks.change_or_add(&lock, |lock| lock.set_delayed(true));
        self.delays_by_number.insert(delay.number, lock);
        self.lock_delays += 1;
    }

    pub(crate) fn remove_delay(&mut self, lock: &LockKey) {
        let Some(at) = self.delays.find(lock) else { return };
        let Row { key, value: delay } = self.delays.take(at);
        self.ledger.note_removed(delay.stamp, || RowKey::Delay(key), || tail::encode(&delay));
        self.deadlines.remove(delay.until, Item::Delay(delay.number));
        self.delays_by_number.remove(&delay.number);
        self.lock_delays -= 1;
        if let Some(at) = self.locks.find(lock) {
            self.locks.change(at, |lock| lock.set_delayed(false));
        }
    }
}
