//! Updates grants and the locks that they hold.

use std::collections::btree_map::Entry;

use super::keys::{LockKey, RowKey};
use super::rows::{Grant, Lease};
use super::schema::{Actor, ActorState, Tables};
use crate::containers::slab::SlotId;
use crate::containers::table::Row;
use crate::{FencingToken, LeaseId};

impl Tables {
    /// Returns the lock table's copy of the key, if any, to share its allocation.
    pub(crate) fn intern_lock(&self, lock: LockKey) -> LockKey {
        self.locks.find(&lock).map_or(lock, |slot| self.locks.name_at(slot).clone())
    }

    pub(crate) fn lock_of(&self, grant: &Grant) -> &LockKey {
        self.locks.name_at(grant.slots.lock)
    }

    pub(crate) fn lease_of(&self, grant: &Grant) -> &Row<LeaseId, Lease> {
        self.leases.row(grant.slots.lease)
    }

    /// Inserts a grant. Its lease and request slots must already be set.
    pub(crate) fn insert_grant(&mut self, token: FencingToken, lock: &LockKey, mut grant: Grant) {
        grant.dirty_state = self.tracker.record_insert(RowKey::Grant(token));
        self.index_grant(token, lock, grant);
    }

    /// Like `insert_grant`, but without change tracking. Also used for restored rows.
    pub(super) fn index_grant(&mut self, token: FencingToken, lock: &LockKey, mut grant: Grant) {
        grant.slots.lock =
            self.locks.update_or_insert(lock, |lock| lock.add_holder(token, grant.mode, grant.permit_slots()));
        let Row { key: lease, value } = self.leases.row_mut(grant.slots.lease);
        value.grants.push(token);
        self.lock_delay_count += usize::from(grant.details.lock_delay_ms > 0);
        if let Some(actor) = grant.details.actor() {
            let lease = value.actor_scope(*lease);
            self.actors.entry((lease, actor.into())).or_default().grant_count += 1;
        }
        self.grants.insert_new(token, grant);
    }

    pub(crate) fn remove_grant(&mut self, slot: SlotId) -> Grant {
        let Row { key: token, value: grant } = self.grants.remove_at(slot);
        let encoded = || grant.encode(&self.locks, &self.leases, &self.requests);
        self.tracker.record_removal(grant.dirty_state, || RowKey::Grant(token), encoded);
        self.locks.update(grant.slots.lock, |lock| lock.remove_holder(token, grant.mode, grant.permit_slots()));
        let Row { key: lease, value } = self.leases.row_mut(grant.slots.lease);
        value.grants.remove(token);
        let lease = value.actor_scope(*lease);
        self.lock_delay_count -= usize::from(grant.details.lock_delay_ms > 0);
        if let Some(actor) = grant.details.actor() {
            self.update_actor((lease, actor.into()), |actor| actor.grant_count -= 1);
        }
        grant
    }

    pub(crate) fn set_value(&mut self, token: FencingToken, version: u64, value: &[u8], update_id: u64) {
        let slot = self.grants.find(&token).expect("the grant exists");
        let grant = &mut self.grants.row_mut(slot).value;
        let encoded = || grant.encode(&self.locks, &self.leases, &self.requests);
        grant.dirty_state = self.tracker.record_update(grant.dirty_state, || RowKey::Grant(token), encoded);
        grant.details.set_value(version, value, update_id);
    }

    pub(super) fn update_actor(&mut self, actor: Actor, change: impl FnOnce(&mut ActorState)) {
        if let Entry::Occupied(mut entry) = self.actors.entry(actor) {
            change(entry.get_mut());
            if entry.get().grant_count == 0 && entry.get().waits.is_empty() {
                entry.remove();
            }
        }
    }
}
