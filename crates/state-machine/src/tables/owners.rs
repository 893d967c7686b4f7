//! Records which principal owns each lease and waiter.
//!
//! Rows exist only for leases and waiters created by authenticated principals. A cluster without principals has none,
//! and only pays for checking an empty table.

use std::collections::BTreeSet;

use super::change_tracker::{ChangeTracker, DirtyState};
use super::keys::{RowKey, WaiterId};
use crate::containers::table::{Key, Table};
use crate::{LeaseId, codec};

/// The ID of a principal in [`super::access`].
pub(crate) type PrincipalId = u64;

/// The ID of clients that authenticate with the cluster secret. It has no access entry.
pub(crate) const SECRET_PRINCIPAL_ID: PrincipalId = 0;

#[derive(Debug)]
pub(crate) struct OwnerRow {
    pub(crate) principal_id: PrincipalId,
    pub(super) dirty_state: DirtyState,
}

#[derive(Debug, Default)]
pub(crate) struct OwnerTable {
    pub(crate) leases: Table<LeaseId, OwnerRow>,
    pub(super) waiters: Table<WaiterId, OwnerRow>,
    /// Index of the waiters of each revocable principal, derived from `waiters`.
    waiters_by_principal: BTreeSet<(PrincipalId, WaiterId)>,
}

fn remove_owner<K: Key>(
    owners: &mut Table<K, OwnerRow>,
    id: K,
    tracker: &mut ChangeTracker,
    key: fn(K) -> RowKey,
) -> Option<PrincipalId> {
    let OwnerRow { principal_id, dirty_state } = if owners.len() == 0 { None } else { owners.remove(&id) }?;
    tracker.record_removal(dirty_state, || key(id), || codec::encode(&principal_id));
    Some(principal_id)
}

impl OwnerTable {
    pub(crate) fn lease_owner(&self, lease: LeaseId) -> Option<PrincipalId> {
        if self.leases.len() == 0 { None } else { self.leases.get(&lease).map(|owner| owner.principal_id) }
    }

    pub(crate) fn waiter_owner(&self, waiter: WaiterId) -> Option<PrincipalId> {
        if self.waiters.len() == 0 { None } else { self.waiters.get(&waiter).map(|owner| owner.principal_id) }
    }

    /// Returns up to `max` of a principal's waiters, in log order.
    pub(crate) fn waiters_of(&self, principal_id: PrincipalId, max: usize) -> Vec<WaiterId> {
        let range = (principal_id, WaiterId(0))..=(principal_id, WaiterId(u64::MAX));
        self.waiters_by_principal.range(range).take(max).map(|(_, waiter)| *waiter).collect()
    }

    pub(super) fn add_waiter(&mut self, waiter: WaiterId, owner: OwnerRow) {
        if owner.principal_id != SECRET_PRINCIPAL_ID {
            self.waiters_by_principal.insert((owner.principal_id, waiter));
        }
        self.waiters.insert_new(waiter, owner);
    }

    pub(super) fn remove_lease(&mut self, lease: LeaseId, tracker: &mut ChangeTracker) {
        remove_owner(&mut self.leases, lease, tracker, RowKey::LeaseOwner);
    }

    pub(super) fn remove_waiter(&mut self, waiter: WaiterId, tracker: &mut ChangeTracker) {
        if let Some(principal_id) = remove_owner(&mut self.waiters, waiter, tracker, RowKey::WaiterOwner) {
            self.waiters_by_principal.remove(&(principal_id, waiter));
        }
    }
}
