//! Lock-delays. While one runs, its lock cannot be granted.

use super::all::Tables;
use super::deadlines::Item;
use super::keys::{LockKey, RowKey};
use super::rows::Delay;
use crate::containers::table::Row;
use crate::{LogTime, codec};

impl Tables {
    /// Delays a lock until this time at least.
    pub(crate) fn put_delay(&mut self, lock: LockKey, until: LogTime) {
        if let Some(at) = self.delays.find(&lock) {
            let delay = &mut self.delays.row_mut(at).value;
            delay.stamp = self.ledger.note_change(delay.stamp, || RowKey::Delay(lock), || codec::encode(delay));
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
    pub(crate) fn index_delay(&mut self, lock: LockKey, delay: Delay) {
        self.deadlines.insert(delay.until, Item::Delay(delay.number));
        self.locks.change_or_add(&lock, |lock| lock.set_delayed(true));
        self.delays_by_number.insert(delay.number, lock);
        self.lock_delays += 1;
    }

    pub(crate) fn remove_delay(&mut self, lock: &LockKey) {
        let Some(at) = self.delays.find(lock) else { return };
        let Row { key, value: delay } = self.delays.take(at);
        self.ledger.note_removed(delay.stamp, || RowKey::Delay(key), || codec::encode(&delay));
        self.deadlines.remove(delay.until, Item::Delay(delay.number));
        self.delays_by_number.remove(&delay.number);
        self.lock_delays -= 1;
        if let Some(at) = self.locks.find(lock) {
            self.locks.change(at, |lock| lock.set_delayed(false));
        }
    }
}
