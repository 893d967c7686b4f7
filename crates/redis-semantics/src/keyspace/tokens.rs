//! Fencing tokens: `LEASEHOLD.TOKEN`, and `INCR` on a counter beside a lock.
//!
//! No counter is stored. `INCR` returns the token of the lock that the same script or transaction acquires or
//! re-enters. Anywhere else, a client that was paused after its acquire could receive the token of its successor.

use bytes::Bytes;

use super::{Change, KeyRole, KeySlot, KeyView, Keyspace};
use crate::{CommandRejection, Entry, Reply, effect::CommandResult, operation::Operation};

impl Keyspace<'_> {
    pub(super) fn token(&mut self, key: usize, owner: &Bytes, from_client: bool) -> Reply {
        let is_owner = matches!(self.observe(key), KeyView::String { owner: holder, .. } if holder == owner);
        let slot = &mut self.slots[key];
        if !is_owner || !slot.has_token() {
            return Reply::Nil;
        }
        slot.is_owner_checked |= from_client;
        Reply::Token(key)
    }

    /// The lock may not be known yet, so the placeholder refers to the counter until [`Self::bind_tokens`].
    pub(super) fn increment(&mut self, key: usize) -> CommandResult<Reply> {
        let slot = &mut self.slots[key];
        if slot.change != Change::Unchanged || !matches!(slot.entry, Entry::Absent | Entry::LatestToken(_)) {
            return Err(slot.rejection("incr", "is held, and cannot be used as a counter"));
        }
        slot.role = KeyRole::Counter;
        Ok(Reply::Token(key))
    }

    /// Rejects an operation that needs the value of an incremented counter. Setting its TTL has no effect.
    pub(super) fn check_counter_use(&self, operation: &Operation, keys: &[usize]) -> CommandResult<()> {
        let uses_counter = keys.iter().any(|key| self.slots[*key].role == KeyRole::Counter);
        if !uses_counter || matches!(operation, Operation::Expire { .. } | Operation::Persist) {
            return Ok(());
        }
        let message = "a counter is not stored, so it cannot be used after INCR: return the result of INCR";
        Err(CommandRejection::new("token_use", message))
    }

    /// Makes each placeholder in the reply refer to a lock that will have a token.
    pub(super) fn bind_tokens(&self, reply: &mut Reply) -> CommandResult<()> {
        let entered_lock = || {
            let mut entered = (0..self.slots.len()).filter(|key| self.slots[*key].is_entered());
            entered.next().filter(|_| entered.next().is_none())
        };
        // A script may increment, find the lock busy, and discard the number.
        let found_busy = || {
            self.slots.iter().all(|slot| !slot.is_changed())
                && self.slots.iter().any(|slot| slot.is_observed && *slot.entry != Entry::Absent)
        };
        let has_counter = self.slots.iter().any(|slot| slot.role == KeyRole::Counter);
        let mut is_valid = !has_counter || entered_lock().is_some() || found_busy();
        reply.replace_tokens(&mut |key| {
            let slot = &self.slots[key];
            let lock = if slot.role == KeyRole::Counter { entered_lock() } else { slot.has_token().then_some(key) };
            is_valid &= lock.is_some();
            lock.map_or(Reply::Nil, Reply::Token)
        });
        if is_valid {
            return Ok(());
        }
        let message = "INCR returns a fencing token, so it works only in a script or transaction that acquires or \
                       re-enters exactly one lock, and fails if that lock is busy. Use LEASEHOLD.TOKEN key value, which \
                       returns nil instead, and keep other counters on Redis";
        Err(CommandRejection::new("incr", message))
    }
}

impl KeySlot<'_> {
    fn has_token(&self) -> bool {
        matches!(self.change, Change::Acquired { .. }) || matches!(self.entry, Entry::Held(_))
    }

    /// Returns whether the client acquires this lock, or proves that it holds the lock and enters it again.
    fn is_entered(&self) -> bool {
        let is_count_raised = self.hold_count > self.stored_hold_count();
        match self.change {
            Change::Acquired { .. } => true,
            Change::Released { .. } => false,
            Change::Extended { .. } if self.hold_count.is_none() => self.is_owner_checked,
            Change::Extended { .. } | Change::Unchanged => self.is_owner_checked && is_count_raised,
        }
    }
}
