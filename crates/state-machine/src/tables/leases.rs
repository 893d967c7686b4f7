//! Updates leases.

use super::deadlines::ExpiryItem;
use super::keys::RowKey;
use super::owners::{OwnerRow, PrincipalId};
use super::rows::{Lease, RenewalState};
use super::schema::Tables;
use crate::containers::slab::SlotId;
use crate::containers::table::Row;
use crate::{LeaseId, LockCallId, LogTime};

impl Tables {
    pub(crate) fn insert_lease(&mut self, id: LeaseId, mut lease: Lease) -> SlotId {
        lease.dirty_state = self.tracker.record_insert(RowKey::Lease(id));
        let slot = self.leases.insert_new(id, lease);
        self.index_lease(slot);
        slot
    }

    /// Adds a lease to the indexes.
    pub(super) fn index_lease(&mut self, slot: SlotId) {
        let Row { key: id, value: lease } = self.leases.row_mut(slot);
        lease.indexed_deadline = lease.deadline;
        self.deadlines.insert(lease.deadline, ExpiryItem::from_lease(*id));
        let namespace = &mut self.namespaces.row_mut(lease.namespace).value;
        namespace.lease_count += 1;
        if lease.session.is_some() {
            namespace.sessions.insert(*id);
            self.session_count += 1;
        }
    }

    /// Whoever renews a lease may rely on it, so the renewal also removes its sole call.
    pub(crate) fn renew_lease(&mut self, slot: SlotId, ttl_ms: u64, deadline: LogTime) {
        let level = self.header.level;
        let lease = self.change_lease(slot, Some(deadline));
        lease.ttl_ms = ttl_ms;
        lease.renewal_state = lease.renewal_state.after_renewal(level);
        if lease.renewal_state.is_hold() {
            self.sole_calls.remove(&self.leases.row(slot).key);
        }
    }

    pub(crate) fn sole_call(&self, slot: SlotId) -> Option<LockCallId> {
        self.sole_calls.get(&self.leases.row(slot).key).copied()
    }

    pub(crate) fn set_sole_call(&mut self, slot: SlotId, call: LockCallId) {
        self.change_lease(slot, None);
        self.sole_calls.insert(self.leases.row(slot).key, call);
    }

    /// Makes the lease of a hold unconfirmed again, until `deadline`.
    pub(crate) fn unconfirm_lease(&mut self, slot: SlotId, deadline: LogTime) {
        self.change_lease(slot, Some(deadline)).renewal_state = RenewalState::UNCONFIRMED_HOLD;
        self.sole_calls.remove(&self.leases.row(slot).key);
    }

    /// Records that a lease is about to change, and sets its deadline, if there is a new one.
    #[inline(always)]
    fn change_lease(&mut self, slot: SlotId, deadline: Option<LogTime>) -> &mut Lease {
        let Row { key: id, value: lease } = self.leases.row_mut(slot);
        let encode = || lease.encode(&self.namespaces, self.sole_calls.get(id));
        lease.dirty_state = self.tracker.record_update(lease.dirty_state, || RowKey::Lease(*id), encode);
        if let Some(deadline) = deadline {
            // A later deadline is indexed lazily, when the old one is near.
            if deadline < lease.indexed_deadline {
                self.deadlines.reschedule(Some(lease.indexed_deadline), Some(deadline), ExpiryItem::from_lease(*id));
                lease.indexed_deadline = deadline;
            }
            lease.deadline = deadline;
        }
        lease
    }

    /// Counts a force-released grant. The next renewal reports the count to the holder.
    pub(crate) fn record_force_release(&mut self, slot: SlotId) {
        let lease = self.change_lease(slot, None);
        lease.force_release_count = lease.force_release_count.saturating_add(1);
    }

    pub(crate) fn remove_lease(&mut self, slot: SlotId) {
        let Row { key: id, value: lease } = self.leases.remove_at(slot);
        let sole_call = if lease.renewal_state.is_hold() { self.sole_calls.remove(&id) } else { None };
        let encode = || lease.encode(&self.namespaces, sole_call.as_ref());
        self.tracker.record_removal(lease.dirty_state, || RowKey::Lease(id), encode);
        self.owners.remove_lease(id, &mut self.tracker);
        self.deadlines.remove(lease.indexed_deadline, ExpiryItem::from_lease(id));
        if lease.session.is_some() {
            self.namespaces.row_mut(lease.namespace).value.sessions.remove(&id);
            self.session_count -= 1;
        }
        self.decrement_lease_count(lease.namespace);
    }

    /// Records the principal that owns a newly created lease.
    pub(crate) fn set_lease_owner(&mut self, lease: LeaseId, principal_id: PrincipalId) {
        let dirty_state = self.tracker.record_insert(RowKey::LeaseOwner(lease));
        self.owners.leases.insert_new(lease, OwnerRow { principal_id, dirty_state });
    }

    /// Returns the number of grants and waits that end with a lease, minus one. The caller charges one unit of budget
    /// for the lease itself, which covers the first.
    pub(crate) fn close_lease_cost(&self, lease: LeaseId) -> usize {
        let Some(lease) = self.leases.get(&lease) else { return 0 };
        let waits = lease.session.as_ref().map_or(0, |session| session.waits.len());
        (lease.grants.as_slice().len() + waits).saturating_sub(1)
    }
}
