//! Changes grants, and the locks that they hold.

use std::collections::btree_map::Entry;

use super::all::{Actor, ActorUse, Tables};
use super::keys::{LockKey, RowKey};
use super::rows::{Grant, Lease};
use crate::containers::slots::SlotId;
use crate::containers::table::Row;
use crate::{FencingToken, LeaseId};

impl Tables {
    /// The name of a lock, in the allocation that the table of locks has for it.
    pub(crate) fn intern_lock(&self, lock: LockKey) -> LockKey {
        self.locks.known_name(&lock).cloned().unwrap_or(lock)
    }

    /// The lock of a grant.
    pub(crate) fn lock_of(&self, grant: &Grant) -> &LockKey {
        self.locks.name(grant.places.lock)
    }

    /// The lease of a grant.
    pub(crate) fn lease_of(&self, grant: &Grant) -> &Row<LeaseId, Lease> {
        self.leases.row(grant.places.lease)
    }

    /// Adds a grant, which names the slots of its lease and its request.
    pub(crate) fn insert_grant(&mut self, token: FencingToken, lock: &LockKey, mut grant: Grant) {
        grant.stamp = self.ledger.note_added(RowKey::Grant(token));
        self.index_grant(token, lock, grant);
    }

    /// `insert_grant` without the ledger, for rows that are read back.
    pub(super) fn index_grant(&mut self, token: FencingToken, lock: &LockKey, mut grant: Grant) {
        grant.places.lock = self.locks.change_or_add(lock, |lock| lock.add_holder(token, grant.mode));
        let Row { key: lease, value } = self.leases.row_mut(grant.places.lease);
        value.grants.push(token);
        self.lock_delays += usize::from(grant.extras.lock_delay_ms > 0);
        if let Some(actor) = grant.extras.actor() {
            let lease = value.of_actors(*lease);
            self.actors.entry((lease, actor.into())).or_default().grants += 1;
        }
        self.grants.add(token, grant);
    }

    pub(crate) fn remove_grant(&mut self, at: SlotId) -> Grant {
        let Row { key: token, value: grant } = self.grants.take(at);
        let encoded = || grant.encoded(&self.locks, &self.leases, &self.requests);
        self.ledger.note_removed(grant.stamp, || RowKey::Grant(token), encoded);
        self.locks.change(grant.places.lock, |lock| lock.remove_holder(token, grant.mode));
        let Row { key: lease, value } = self.leases.row_mut(grant.places.lease);
        value.grants.remove(token);
        let lease = value.of_actors(*lease);
        self.lock_delays -= usize::from(grant.extras.lock_delay_ms > 0);
        if let Some(actor) = grant.extras.actor() {
            self.change_actor((lease, actor.into()), |actor| actor.grants -= 1);
        }
        grant
    }

    /// Changes the value of a grant.
    pub(crate) fn set_value(&mut self, token: FencingToken, version: u64, value: &[u8]) {
        let at = self.grants.find(&token).expect("a grant whose value is set exists");
        let grant = &mut self.grants.row_mut(at).value;
        let encoded = || grant.encoded(&self.locks, &self.leases, &self.requests);
        grant.stamp = self.ledger.note_change(grant.stamp, || RowKey::Grant(token), encoded);
        grant.extras.set_value(version, value);
    }

    pub(super) fn change_actor(&mut self, actor: Actor, change: impl FnOnce(&mut ActorUse)) {
        if let Entry::Occupied(mut entry) = self.actors.entry(actor) {
            change(entry.get_mut());
            if entry.get().grants == 0 && entry.get().waits.is_empty() {
                entry.remove();
            }
        }
    }
}
