//! Which caller a lease or a waiter belongs to.
//!
//! There is a row only for what a known caller took. So a cluster without such callers has none, and pays with the test
//! of an empty table.

use std::collections::BTreeSet;

use super::all::Tables;
use super::keys::{RowKey, WaiterId};
use super::ledger::{Ledger, Stamp};
use crate::containers::table::{Key, Table};
use crate::machine::restore::{RestoreError, inconsistent};
use crate::{LeaseId, codec};

/// The number of a caller in [`crate::machine::access`].
pub(crate) type CallerNumber = u64;

/// Who has the secret of the cluster. It has no entry.
pub(crate) const SECRET: CallerNumber = 0;

#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) caller: CallerNumber,
    pub(crate) stamp: Stamp,
}

#[derive(Debug, Default)]
pub(crate) struct Owners {
    pub(crate) leases: Table<LeaseId, Owner>,
    pub(crate) waiters: Table<WaiterId, Owner>,
    /// The waiters of each caller that can be revoked, derived from `waiters`.
    by_caller: BTreeSet<(CallerNumber, WaiterId)>,
}

fn remove<K: Key>(
    owners: &mut Table<K, Owner>,
    id: K,
    ledger: &mut Ledger,
    key: impl FnOnce(K) -> RowKey,
) -> Option<CallerNumber> {
    let Owner { caller, stamp } = owners.remove(&id)?;
    ledger.note_removed(stamp, || key(id), || codec::encode(&caller));
    Some(caller)
}

impl Tables {
    /// Marks what was just taken.
    pub(crate) fn put_lease_owner(&mut self, lease: LeaseId, caller: CallerNumber) {
        let stamp = self.ledger.note_added(RowKey::LeaseOwner(lease));
        self.owners.leases.add(lease, Owner { caller, stamp });
    }

    pub(crate) fn put_waiter_owner(&mut self, waiter: WaiterId, caller: CallerNumber) {
        let stamp = self.ledger.note_added(RowKey::WaiterOwner(waiter));
        self.owners.waiters.add(waiter, Owner { caller, stamp });
        if caller != SECRET {
            self.owners.by_caller.insert((caller, waiter));
        }
    }

    /// The first waiters of a caller in log order, at most `max`.
    pub(crate) fn waiters_of(&self, caller: CallerNumber, max: usize) -> Vec<WaiterId> {
        let of_caller = (caller, WaiterId(0))..=(caller, WaiterId(u64::MAX));
        self.owners.by_caller.range(of_caller).take(max).map(|(_, waiter)| *waiter).collect()
    }

    pub(crate) fn owner_of_lease(&self, lease: LeaseId) -> Option<CallerNumber> {
        if self.owners.leases.len() == 0 { None } else { self.owners.leases.get(&lease).map(|owner| owner.caller) }
    }

    pub(crate) fn owner_of_waiter(&self, waiter: WaiterId) -> Option<CallerNumber> {
        if self.owners.waiters.len() == 0 { None } else { self.owners.waiters.get(&waiter).map(|owner| owner.caller) }
    }

    /// Forgets the owner of a lease that ends.
    pub(crate) fn remove_lease_owner(&mut self, lease: LeaseId) {
        if self.owners.leases.len() > 0 {
            remove(&mut self.owners.leases, lease, &mut self.ledger, RowKey::LeaseOwner);
        }
    }

    /// Forgets the owner of a waiter that leaves.
    pub(crate) fn remove_waiter_owner(&mut self, waiter: WaiterId) {
        if self.owners.waiters.len() > 0
            && let Some(caller) = remove(&mut self.owners.waiters, waiter, &mut self.ledger, RowKey::WaiterOwner)
        {
            self.owners.by_caller.remove(&(caller, waiter));
        }
    }

    /// Checks the rows that were read back, and builds the index.
    pub(crate) fn rebuild_owners(&mut self) -> Result<(), RestoreError> {
        let last = self.access.changes();
        for (lease, owner) in self.owners.leases.unordered() {
            if !self.leases.contains_key(lease) || owner.caller > last {
                let what = format!("lease {lease} is of caller {}, and one of them is unknown", owner.caller);
                return Err(inconsistent(what));
            }
        }
        for (waiter, owner) in self.owners.waiters.unordered() {
            if !self.waiters.contains_key(waiter) || owner.caller > last {
                let what = format!("waiter {} is of caller {}, and one of them is unknown", waiter.0, owner.caller);
                return Err(inconsistent(what));
            }
        }
        let owners = self.owners.waiters.unordered().filter(|(_, owner)| owner.caller != SECRET);
        self.owners.by_caller = owners.map(|(waiter, owner)| (owner.caller, *waiter)).collect();
        Ok(())
    }
}
