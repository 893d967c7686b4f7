//! Operations that change keys.

use bytes::Bytes;

use super::{Change, Keyspace, View, count};
use crate::{
    Entry, Refused, Reply,
    operation::{ExpireCondition, Set, SetCondition},
};

impl Keyspace<'_> {
    pub(super) fn set(&mut self, key: usize, set: &Set, from_client: bool) -> Result<Reply, Refused> {
        let compares = matches!(set.condition, SetCondition::IfEqual(_));
        let old = match self.text(key) {
            Ok(old) => old,
            // A key that is no string has no value to compare or to return.
            Err(wrong_type) if compares || set.get => return Ok(wrong_type),
            Err(_) => None,
        };
        let applies = match &set.condition {
            SetCondition::Always => true,
            SetCondition::IfAbsent => !self.exists(key),
            SetCondition::IfPresent => self.exists(key),
            SetCondition::IfEqual(expected) => old.as_ref() == Some(expected),
        };
        if applies {
            self.put(key, &set.value, set.ttl_ms, from_client)?;
        }
        Ok(match old {
            Some(old) if set.get => Reply::Bulk(old),
            _ if applies && !set.get => Reply::ok(),
            _ => Reply::Nil,
        })
    }

    /// `SETNX` and `MSETNX`: set all keys or none.
    pub(super) fn set_all(&mut self, keys: &[usize], values: &[Bytes]) -> Result<Reply, Refused> {
        if keys.iter().any(|key| self.exists(*key)) {
            return Ok(Reply::Integer(0));
        }
        for (key, value) in keys.iter().zip(values) {
            self.put(*key, value, None, true)?;
        }
        Ok(Reply::Integer(1))
    }

    /// Sets the value of a key that was looked at. A held lock keeps its owner, so only the same value can be set.
    pub(super) fn put(
        &mut self,
        key: usize,
        value: &Bytes,
        ttl_ms: Option<u64>,
        from_client: bool,
    ) -> Result<(), Refused> {
        let slot = &mut self.slots[key];
        match (&slot.change, slot.entry) {
            (Change::Nothing | Change::Taken { .. }, Entry::Absent) => {
                slot.change = Change::Taken { value: value.clone(), ttl_ms };
                Ok(())
            }
            (Change::Released { .. }, _) => Err(slot.refused(
                "mixed_effects",
                "is released and then acquired again: a script or transaction cannot do both",
            )),
            (_, Entry::Held(held)) if held.owner != value => {
                Err(slot.refused("changes_owner", "is held by another owner: SET cannot transfer it"))
            }
            (_, Entry::Held(_)) => {
                let Some(ttl_ms) = ttl_ms else {
                    return Err(slot.refused("removes_ttl", "is held: its TTL can be set, but not removed"));
                };
                slot.owner_checked |= from_client;
                self.extend(key, Some(ttl_ms));
                Ok(())
            }
            _ => Err(self.unchangeable(key)),
        }
    }

    pub(super) fn delete(&mut self, keys: &[usize]) -> Result<Reply, Refused> {
        let mut deleted = 0;
        for key in keys {
            if self.exists(*key) {
                self.release(*key)?;
                deleted += 1;
            }
        }
        Ok(count(deleted))
    }

    /// `DELEX key IFEQ value`.
    pub(super) fn delete_if_equal(
        &mut self,
        key: usize,
        expected: &Bytes,
        from_client: bool,
    ) -> Result<Reply, Refused> {
        match self.text(key) {
            Ok(Some(owner)) if owner == expected => {
                self.slots[key].owner_checked |= from_client;
                self.release(key)?;
                Ok(count(1))
            }
            Ok(_) => Ok(count(0)),
            Err(_) => Ok(Reply::err("Key should be of string type if conditions are specified")),
        }
    }

    pub(super) fn expire(&mut self, key: usize, ms: i64, condition: ExpireCondition) -> Result<Reply, Refused> {
        let left_ms = match self.look(key) {
            View::Absent => return Ok(Reply::Integer(0)),
            View::Text { left_ms, .. } => left_ms,
            View::Foreign => return Err(self.unchangeable(key)),
        };
        self.time_observed |= condition.longer || condition.shorter;
        // A key without a time to live lives longer than any other.
        let is_longer = left_ms.is_some_and(|left| i128::from(ms) > i128::from(left));
        let is_shorter = left_ms.is_none_or(|left| i128::from(ms) < i128::from(left));
        if (condition.without_ttl && left_ms.is_some())
            || (condition.with_ttl && left_ms.is_none())
            || (condition.longer && !is_longer)
            || (condition.shorter && !is_shorter)
        {
            return Ok(Reply::Integer(0));
        }
        match u64::try_from(ms) {
            Err(_) | Ok(0) => self.release(key)?,
            Ok(ms) => self.set_time(key, Some(ms))?,
        }
        Ok(Reply::Integer(1))
    }

    /// `PERSIST`: removes the time to live of a key.
    pub(super) fn persist(&mut self, key: usize) -> Result<Reply, Refused> {
        match self.look(key) {
            View::Absent | View::Text { left_ms: None, .. } => return Ok(Reply::Integer(0)),
            View::Text { .. } | View::Foreign => self.set_time(key, None)?,
        }
        Ok(Reply::Integer(1))
    }

    /// Sets the time left of an existing key. None: for ever.
    fn set_time(&mut self, key: usize, left_ms: Option<u64>) -> Result<(), Refused> {
        let slot = &mut self.slots[key];
        match (&mut slot.change, slot.entry) {
            (Change::Taken { ttl_ms, .. }, _) => *ttl_ms = left_ms,
            (_, Entry::Held(_)) => self.extend(key, left_ms),
            _ => return Err(self.unchangeable(key)),
        }
        Ok(())
    }

    /// Sets the time left of a held key. None: for ever.
    fn extend(&mut self, key: usize, ttl_ms: Option<u64>) {
        let slot = &mut self.slots[key];
        let mut unchecked = false;
        if let Entry::Held(held) = slot.entry
            && !slot.owner_checked
        {
            // The policy depends on whether the time becomes shorter, and that depends on the time left now.
            self.time_observed = true;
            unchecked = ttl_ms.is_none_or(|ttl_ms| ttl_ms < held.left_ms);
        }
        slot.change = Change::Extended { ttl_ms, unchecked };
    }

    /// Releases an existing key.
    fn release(&mut self, key: usize) -> Result<(), Refused> {
        let slot = &mut self.slots[key];
        slot.change = match (&slot.change, slot.entry) {
            // The same command has taken the key, so nothing is left of both.
            (Change::Taken { .. }, _) => Change::Nothing,
            (_, Entry::Held(_)) => Change::Released { unchecked: !slot.owner_checked },
            _ => return Err(self.unchangeable(key)),
        };
        Ok(())
    }

    fn unchangeable(&self, key: usize) -> Refused {
        let slot = &self.slots[key];
        match slot.entry {
            Entry::Delayed { .. } => {
                slot.refused("lock_delay", "cannot be changed or deleted until its lock delay ends")
            }
            _ => {
                let text = "is held in shared mode or as a semaphore: only the native API can change it";
                slot.refused("other_mode", text)
            }
        }
    }
}
