//! Which caller a lease or a waiter belongs to.
//!
//! There is a row only for what a known caller took. So a cluster without such callers has none, and pays with the test
//! of an empty table.

use std::collections::BTreeSet;

use super::keys::{RowKey, WaiterId};
use super::ledger::{Ledger, Stamp};
use crate::containers::table::{Key, Table};
use crate::{LeaseId, codec};

/// The number of a caller in [`super::access`].
pub(crate) type CallerNumber = u64;

/// Who has the secret of the cluster. It has no entry.
pub(crate) const SECRET: CallerNumber = 0;

#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) caller: CallerNumber,
    pub(super) stamp: Stamp,
}

#[derive(Debug, Default)]
pub(crate) struct Owners {
    pub(crate) leases: Table<LeaseId, Owner>,
    pub(super) waiters: Table<WaiterId, Owner>,
    /// The waiters of each caller that can be revoked, derived from `waiters`.
    by_caller: BTreeSet<(CallerNumber, WaiterId)>,
}

fn remove<K: Key>(
    owners: &mut Table<K, Owner>,
    id: K,
    ledger: &mut Ledger,
    key: fn(K) -> RowKey,
) -> Option<CallerNumber> {
    let Owner { caller, stamp } = if owners.len() == 0 { None } else { owners.remove(&id) }?;
    ledger.note_removed(stamp, || key(id), || codec::encode(&caller));
    Some(caller)
}

impl Owners {
    pub(crate) fn of_lease(&self, lease: LeaseId) -> Option<CallerNumber> {
        if self.leases.len() == 0 { None } else { self.leases.get(&lease).map(|owner| owner.caller) }
    }

    pub(crate) fn of_waiter(&self, waiter: WaiterId) -> Option<CallerNumber> {
        if self.waiters.len() == 0 { None } else { self.waiters.get(&waiter).map(|owner| owner.caller) }
    }

    /// The first waiters of a caller in log order, at most `max`.
    pub(crate) fn waiters_of(&self, caller: CallerNumber, max: usize) -> Vec<WaiterId> {
        let of_caller = (caller, WaiterId(0))..=(caller, WaiterId(u64::MAX));
        self.by_caller.range(of_caller).take(max).map(|(_, waiter)| *waiter).collect()
    }

    pub(super) fn add_waiter(&mut self, waiter: WaiterId, owner: Owner) {
        if owner.caller != SECRET {
            self.by_caller.insert((owner.caller, waiter));
        }
        self.waiters.add(waiter, owner);
    }

    pub(super) fn remove_lease(&mut self, lease: LeaseId, ledger: &mut Ledger) {
        remove(&mut self.leases, lease, ledger, RowKey::LeaseOwner);
    }

    pub(super) fn remove_waiter(&mut self, waiter: WaiterId, ledger: &mut Ledger) {
        if let Some(caller) = remove(&mut self.waiters, waiter, ledger, RowKey::WaiterOwner) {
            self.by_caller.remove(&(caller, waiter));
        }
    }
}
