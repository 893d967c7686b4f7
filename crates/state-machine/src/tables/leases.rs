//! Changes leases.

use super::all::Tables;
use super::deadlines::Item;
use super::keys::RowKey;
use super::owners::{CallerNumber, Owner};
use super::rows::Lease;
use crate::containers::slots::SlotId;
use crate::containers::table::Row;
use crate::{LeaseId, LogTime};

impl Tables {
    pub(crate) fn insert_lease(&mut self, id: LeaseId, mut lease: Lease) -> SlotId {
        lease.stamp = self.ledger.note_added(RowKey::Lease(id));
        let at = self.leases.add(id, lease);
        self.index_lease(at);
        at
    }

    /// Adds a lease to the indexes.
    pub(super) fn index_lease(&mut self, at: SlotId) {
        let Row { key: id, value: lease } = self.leases.row_mut(at);
        lease.indexed_deadline = lease.deadline;
        self.deadlines.insert(lease.deadline, Item::lease(*id));
        let namespace = &mut self.namespaces.row_mut(lease.namespace).value;
        namespace.leases += 1;
        if lease.session.is_some() {
            namespace.sessions.insert(*id);
            self.sessions += 1;
        }
    }

    /// Renews a lease.
    pub(crate) fn renew_lease(&mut self, id: LeaseId, ttl_ms: u64, deadline: LogTime) {
        let at = self.leases.find(&id).expect("a renewed lease exists");
        let lease = &mut self.leases.row_mut(at).value;
        lease.stamp = self.ledger.note_change(lease.stamp, || RowKey::Lease(id), || lease.encoded(&self.namespaces));
        // A later deadline is indexed when the old one is reached.
        if deadline < lease.indexed_deadline {
            self.deadlines.replace(Some(lease.indexed_deadline), Some(deadline), Item::lease(id));
            lease.indexed_deadline = deadline;
        }
        lease.ttl_ms = ttl_ms;
        lease.deadline = deadline;
        lease.contact = lease.contact.after_renewal(self.header.level);
    }

    /// Counts a grant that was ended by force. The next renewal tells the holder.
    pub(crate) fn count_forced(&mut self, at: SlotId) {
        let Row { key: id, value: lease } = self.leases.row_mut(at);
        lease.stamp = self.ledger.note_change(lease.stamp, || RowKey::Lease(*id), || lease.encoded(&self.namespaces));
        lease.forced = lease.forced.saturating_add(1);
    }

    pub(crate) fn remove_lease(&mut self, at: SlotId) {
        let Row { key: id, value: lease } = self.leases.take(at);
        self.ledger.note_removed(lease.stamp, || RowKey::Lease(id), || lease.encoded(&self.namespaces));
        self.owners.remove_lease(id, &mut self.ledger);
        self.deadlines.remove(lease.indexed_deadline, Item::lease(id));
        if lease.session.is_some() {
            self.namespaces.row_mut(lease.namespace).value.sessions.remove(&id);
            self.sessions -= 1;
        }
        self.uncount_lease(lease.namespace);
    }

    /// Marks a lease that was just made with its caller.
    pub(crate) fn put_lease_owner(&mut self, lease: LeaseId, caller: CallerNumber) {
        let stamp = self.ledger.note_added(RowKey::LeaseOwner(lease));
        self.owners.leases.add(lease, Owner { caller, stamp });
    }

    /// How many grants and waits end with a lease, without its first grant.
    pub(crate) fn hanging_on(&self, lease: LeaseId) -> usize {
        let Some(lease) = self.leases.get(&lease) else { return 0 };
        let waits = lease.session.as_ref().map_or(0, |session| session.waits.len());
        (lease.grants.as_slice().len() + waits).saturating_sub(1)
    }
}
