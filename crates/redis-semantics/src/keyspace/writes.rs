//! Operations that modify keys.

use bytes::Bytes;

use super::{Change, KeyRole, KeyView, Keyspace, integer_reply};
use crate::{
    CommandRejection, Entry, OWN_CONNECTION_HINT, Reply,
    effect::CommandResult,
    operation::{ExpireCondition, SetArgs, SetCondition},
};

impl Keyspace<'_> {
    pub(super) fn set(&mut self, key: usize, set: &SetArgs, from_client: bool) -> CommandResult<Reply> {
        let compares = matches!(set.condition, SetCondition::IfEqual(_));
        let old = match self.string_value(key) {
            Ok(old) => old,
            // A non-string key has no value to compare or return.
            Err(wrong_type) if compares || set.returns_previous => return Ok(wrong_type),
            Err(_) => None,
        };
        let applies = match &set.condition {
            SetCondition::Always => true,
            SetCondition::IfAbsent => !self.exists(key),
            SetCondition::IfPresent => self.exists(key),
            SetCondition::IfEqual(expected) => old.as_ref() == Some(expected),
        };
        if applies {
            self.set_value(key, &set.value, self.ttl_of(set)?, from_client)?;
        }
        Ok(match old {
            Some(old) if set.returns_previous => Reply::Bulk(old),
            _ if applies && !set.returns_previous => Reply::ok(),
            _ => Reply::Nil,
        })
    }

    fn ttl_of(&self, set: &SetArgs) -> CommandResult<Option<u64>> {
        let Some(unix_ms) = set.ttl_ms.filter(|_| set.is_absolute) else { return Ok(set.ttl_ms) };
        Ok(Some(self.environment.ttl_until(i64::try_from(unix_ms).unwrap_or(i64::MAX))?.unsigned_abs()))
    }

    /// Implements `LPUSH`. The list stays empty, because `BLPOP` watches the lock itself.
    pub(super) fn signal(&mut self, key: usize, items: usize) -> CommandResult<Reply> {
        if self.exists(key) {
            return Err(self.slots[key].rejection("unsupported_type", "is held, and cannot be used as a list"));
        }
        self.slots[key].role = KeyRole::SignalList;
        Ok(integer_reply(items))
    }

    /// Implements `SETNX` and `MSETNX`, which set all keys or none.
    pub(super) fn set_all_if_absent(&mut self, keys: &[usize], values: &[Bytes]) -> CommandResult<Reply> {
        if keys.iter().any(|key| self.exists(*key)) {
            return Ok(Reply::Integer(0));
        }
        for (key, value) in keys.iter().zip(values) {
            self.set_value(*key, value, None, true)?;
        }
        Ok(Reply::Integer(1))
    }

    /// Sets the value of a key, which must already have been observed. A held lock cannot change owner, so it can only
    /// be set to its current value.
    pub(super) fn set_value(
        &mut self,
        key: usize,
        value: &Bytes,
        ttl_ms: Option<u64>,
        from_client: bool,
    ) -> CommandResult<()> {
        let slot = &mut self.slots[key];
        match (&slot.change, slot.entry) {
            (Change::Unchanged | Change::Acquired { .. }, Entry::Absent) => {
                slot.change = Change::Acquired { value: value.clone(), ttl_ms };
                slot.hold_count = None;
                Ok(())
            }
            (Change::Released { .. }, _) => Err(slot.rejection(
                "mixed_effects",
                "is released and then acquired again: a script or transaction cannot do both",
            )),
            (_, Entry::Held(held)) if held.owner != value => {
                let problem = format!("is held by another owner: SET cannot transfer it. {OWN_CONNECTION_HINT}");
                Err(slot.rejection("changes_owner", &problem))
            }
            (_, Entry::Held(_)) => {
                slot.needs_ttl |= ttl_ms.is_none();
                slot.is_owner_checked |= from_client;
                self.extend(key, ttl_ms);
                Ok(())
            }
            _ => Err(self.unmodifiable_rejection(key)),
        }
    }

    pub(super) fn delete(&mut self, keys: &[usize]) -> CommandResult<Reply> {
        let mut deleted = 0;
        for key in keys {
            if self.exists(*key) {
                self.release(*key)?;
                deleted += 1;
            }
        }
        Ok(integer_reply(deleted))
    }

    /// Implements `DELEX key IFEQ value`.
    pub(super) fn delete_if_equal(&mut self, key: usize, expected: &Bytes, from_client: bool) -> CommandResult<Reply> {
        match self.string_value(key) {
            Ok(Some(owner)) if owner == expected => {
                self.slots[key].is_owner_checked |= from_client;
                self.release(key)?;
                Ok(integer_reply(1))
            }
            Ok(_) => Ok(integer_reply(0)),
            Err(_) => Ok(Reply::err("Key should be of string type if conditions are specified")),
        }
    }

    pub(super) fn expire(&mut self, key: usize, ms: i64, condition: ExpireCondition) -> CommandResult<Reply> {
        let remaining_ms = match self.observe(key) {
            KeyView::Absent => return Ok(Reply::Integer(0)),
            KeyView::String { remaining_ms, .. } => remaining_ms,
            KeyView::WrongType => return Err(self.unmodifiable_rejection(key)),
        };
        self.depends_on_ttl |= condition.if_longer || condition.if_shorter;
        // A key without a TTL is treated as having an infinite one.
        let is_longer = remaining_ms.is_some_and(|left| i128::from(ms) > i128::from(left));
        let is_shorter = remaining_ms.is_none_or(|left| i128::from(ms) < i128::from(left));
        if (condition.if_no_ttl && remaining_ms.is_some())
            || (condition.if_has_ttl && remaining_ms.is_none())
            || (condition.if_longer && !is_longer)
            || (condition.if_shorter && !is_shorter)
        {
            return Ok(Reply::Integer(0));
        }
        match u64::try_from(ms) {
            Err(_) | Ok(0) => self.release(key)?,
            Ok(ms) => self.set_ttl(key, Some(ms))?,
        }
        Ok(Reply::Integer(1))
    }

    /// Implements `PERSIST`, which removes a key's TTL.
    pub(super) fn persist(&mut self, key: usize) -> CommandResult<Reply> {
        match self.observe(key) {
            KeyView::Absent | KeyView::String { remaining_ms: None, .. } => return Ok(Reply::Integer(0)),
            KeyView::String { .. } | KeyView::WrongType => self.set_ttl(key, None)?,
        }
        Ok(Reply::Integer(1))
    }

    /// Sets the TTL of an existing key. `None` removes it.
    fn set_ttl(&mut self, key: usize, remaining_ms: Option<u64>) -> CommandResult<()> {
        let slot = &mut self.slots[key];
        match (&mut slot.change, slot.entry) {
            (Change::Acquired { ttl_ms, .. }, _) => *ttl_ms = remaining_ms,
            (_, Entry::Held(_)) => self.extend(key, remaining_ms),
            _ => return Err(self.unmodifiable_rejection(key)),
        }
        Ok(())
    }

    /// Sets the TTL of a held key. `None` removes it.
    fn extend(&mut self, key: usize, ttl_ms: Option<u64>) {
        let slot = &mut self.slots[key];
        let mut skips_owner_check = false;
        if let Entry::Held(held) = slot.entry
            && !slot.is_owner_checked
        {
            // The owner was not checked, so shortening the TTL is subject to a policy. Whether the new TTL is shorter
            // depends on the remaining TTL.
            self.depends_on_ttl = true;
            skips_owner_check = ttl_ms.is_none_or(|ttl_ms| ttl_ms < held.remaining_ms);
        }
        slot.change = Change::Extended { ttl_ms, skips_owner_check };
    }

    /// Releases an existing key.
    fn release(&mut self, key: usize) -> CommandResult<()> {
        let slot = &mut self.slots[key];
        slot.change = match (&slot.change, slot.entry) {
            // The key was acquired earlier in this evaluation, so the two changes cancel out.
            (Change::Acquired { .. }, _) => {
                slot.hold_count = None;
                Change::Unchanged
            }
            (_, Entry::Held(_) | Entry::Latch { .. }) => Change::Released { skips_owner_check: !slot.is_owner_checked },
            _ => return Err(self.unmodifiable_rejection(key)),
        };
        Ok(())
    }

    pub(super) fn unmodifiable_rejection(&self, key: usize) -> CommandRejection {
        let slot = &self.slots[key];
        let (kind, text) = match slot.entry {
            Entry::InLockDelay { .. } => ("lock_delay", "cannot be changed or deleted until its lock delay ends"),
            Entry::Latch { .. } | Entry::LatestToken(_) => {
                ("unsupported_type", "is a view of another lock, and cannot be changed")
            }
            _ => ("other_mode", "is held in shared mode or as a semaphore: only the native API can change it"),
        };
        slot.rejection(kind, text)
    }
}
