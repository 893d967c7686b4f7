//! Reentrant locks, which clients see as a hash with one field: the owner, mapped to its hold count.
//!
//! Any other lock appears as a hash without the client's field, not as `WRONGTYPE`, so that the client waits for it.

use bytes::Bytes;

use super::{Change, KeySlot, KeyView, Keyspace};
use crate::{
    CompanionKey, CountChange, Effect, Entry, NewLatch, Reply, effect::CommandResult, request::parse_canonical_integer,
};

impl Keyspace<'_> {
    /// Returns the hold count if `owner` holds the key as a reentrant lock, which counts as an owner check.
    pub(super) fn hold_count_of(&mut self, key: usize, owner: &Bytes, from_client: bool) -> Option<i64> {
        let is_owner = matches!(self.observe(key), KeyView::String { owner: holder, .. } if holder == owner);
        let slot = &mut self.slots[key];
        let count = slot.hold_count.or(slot.stored_hold_count()).filter(|_| is_owner)?;
        slot.is_owner_checked |= from_client;
        Some(count)
    }

    /// Implements `HGET`.
    pub(super) fn get_hold_count(&mut self, key: usize, owner: &Bytes, from_client: bool) -> Reply {
        let Some(count) = self.hold_count_of(key, owner, from_client) else { return Reply::Nil };
        self.slots[key].hold_count = Some(count);
        Reply::text(count.to_string())
    }

    /// Implements `HINCRBY`. As in Redis, the key remains at a count of 0 until it is deleted.
    pub(super) fn add_hold_count(
        &mut self,
        key: usize,
        owner: &Bytes,
        amount: i64,
        from_client: bool,
    ) -> CommandResult<Reply> {
        let before = match self.hold_count_of(key, owner, from_client) {
            Some(count) => count,
            None if !self.exists(key) => {
                self.set_value(key, owner, None, from_client)?;
                0
            }
            None if matches!(self.slots[key].entry, Entry::Held(_) | Entry::Absent) => {
                let problem = "is held without this field: a hash can have only one, which is the lock's owner";
                return Err(self.slots[key].rejection("changes_owner", problem));
            }
            None => return Err(self.unmodifiable_rejection(key)),
        };
        let Some(count) = before.checked_add(amount) else {
            return Ok(Reply::err("increment or decrement would overflow"));
        };
        self.slots[key].hold_count = Some(count);
        Ok(Reply::Integer(count))
    }

    /// Returns the effect if a change involves a hold count or deletes a latch. Such an effect covers only one lock.
    pub(super) fn single_key_effect(&self) -> CommandResult<Option<Effect>> {
        let changed = || self.slots.iter().enumerate().filter(|(_, slot)| slot.is_changed());
        let is_single = |slot: &KeySlot<'_>| slot.hold_count.is_some() || matches!(slot.entry, Entry::Latch { .. });
        let Some((key, slot)) = changed().find(|(_, slot)| is_single(slot)) else { return Ok(None) };
        let mut effect = slot.to_single_key_effect(key)?;
        for (other, slot) in changed().filter(|(other, _)| *other != key) {
            match (&mut effect, slot.to_new_latch(other)) {
                (Effect::Recount { latch: latch @ None, .. }, Some(new)) => *latch = Some(new),
                _ => {
                    let problem = "cannot be changed together with a hold count or a latch: use separate commands";
                    return Err(slot.rejection("mixed_effects", problem));
                }
            }
        }
        Ok(Some(effect))
    }
}

impl KeySlot<'_> {
    pub(super) fn stored_hold_count(&self) -> Option<i64> {
        if let Entry::Held(held) = self.entry { held.hold_count } else { None }
    }

    pub(super) fn is_changed(&self) -> bool {
        self.change != Change::Unchanged || (self.hold_count.is_some() && self.hold_count != self.stored_hold_count())
    }

    fn to_single_key_effect(&self, key: usize) -> CommandResult<Effect> {
        let Some(hold_count) = self.hold_count else { return Ok(Effect::DeleteLatch { key }) };
        let change = match &self.change {
            Change::Acquired { value, ttl_ms } => {
                return Ok(Effect::Acquire {
                    keys: vec![key],
                    value: value.clone(),
                    ttl_ms: *ttl_ms,
                    hold_count: Some(hold_count),
                });
            }
            _ if !self.is_owner_checked => {
                return Err(self.rejection("changes_owner", "has a hold count: pass its owner as an argument"));
            }
            Change::Extended { ttl_ms: None, .. } => {
                return Err(self.ttl_removal_rejection());
            }
            Change::Extended { ttl_ms, .. } => CountChange::Keep { hold_count, ttl_ms: *ttl_ms },
            Change::Unchanged => CountChange::Keep { hold_count, ttl_ms: None },
            Change::Released { .. } => CountChange::Release,
        };
        Ok(Effect::Recount { key, change, latch: None })
    }

    fn to_new_latch(&self, key: usize) -> Option<NewLatch> {
        let Change::Acquired { value, ttl_ms } = &self.change else { return None };
        let latch = NewLatch { key, result: parse_canonical_integer(value)?, ttl_ms: (*ttl_ms)? };
        (self.hold_count.is_none() && CompanionKey::parse(self.key) == Some(CompanionKey::Latch)).then_some(latch)
    }
}
