//! Changes waiters, and the queues that they stand in.

use std::sync::Arc;

use super::all::{Actor, Tables};
use super::deadlines::Item;
use super::keys::{LockKey, RowKey, WaiterId};
use super::owners::{CallerNumber, Owner};
use super::rows::{ACROSS_HOLDS, Claim, Waiter, Wanted};
use crate::codec::tail;
use crate::{FencingToken, LeaseId, LeaseRequest, LogTime};

impl Tables {
    pub(crate) fn insert_waiter(&mut self, id: WaiterId, mut waiter: Waiter) {
        self.index_waiter(id, &waiter);
        waiter.stamp = self.ledger.note_added(RowKey::Waiter(id));
        self.waiters.add(id, waiter);
    }

    /// Adds a waiter to the indexes.
    pub(super) fn index_waiter(&mut self, id: WaiterId, waiter: &Waiter) {
        let claim = &waiter.claim;
        self.deadlines.insert(waiter.deadline, Item::Waiter(id));
        let upgrade = claim.converts().is_some();
        for wanted in &claim.wanted {
            self.locks.change_or_add(&wanted.lock, |lock| lock.enqueue(id, wanted.mode, upgrade));
        }
        self.lock_delays += claim.lock_delays();
        match claim.lease {
            LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => {
                let namespace = self.find_or_add_namespace(&claim.namespace);
                self.namespaces.row_mut(namespace).value.leases += 1;
            }
            LeaseRequest::Session { session } => {
                let session = self.leases.get_mut(&session).and_then(|lease| lease.session.as_mut());
                let session = session.expect("a waiter's session is open");
                session.waits.insert(id);
                session.awaited += u32::try_from(claim.wanted.len()).expect("an acquire names fewer than 2^32 locks");
            }
            LeaseRequest::Convert { .. } => {}
        }
        if let Some(actor) = self.actor_of(claim) {
            self.actors.entry(actor).or_default().waits.insert(id);
        }
    }

    /// The lease that the grants of a claim will hang on, if it exists already.
    pub(crate) fn lease_of_claim(&self, claim: &Claim) -> Option<LeaseId> {
        self.lease_of_request(claim.lease)
    }

    pub(crate) fn lease_of_request(&self, lease: LeaseRequest) -> Option<LeaseId> {
        match lease {
            LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => None,
            LeaseRequest::Session { session } => Some(session),
            LeaseRequest::Convert { token } => self.grants.get(&token).map(|grant| self.lease_of(grant).key),
        }
    }

    /// Whether a lock is held under a lease.
    pub(crate) fn holds(&self, lease: LeaseId, lock: &LockKey) -> bool {
        let (Some(lease), Some(lock)) = (self.leases.find(&lease), self.locks.find(lock)) else { return false };
        let (under, holders) = (self.leases.at(lease).grants.as_slice(), self.locks.at(lock).holders());
        let fewer = if under.len() < holders.len() { under } else { holders };
        let hangs = |places: super::rows::Places| places.lease == lease && places.lock == lock;
        fewer.iter().any(|token| self.grants.get(token).is_some_and(|grant| hangs(grant.places)))
    }

    /// How many locks are held and awaited under a session.
    pub(crate) fn locks_under(&self, session: LeaseId) -> usize {
        let Some(lease) = self.leases.get(&session) else { return 0 };
        let awaited = lease.session.as_ref().map_or(0, |session| session.awaited);
        lease.grants.as_slice().len() + awaited as usize
    }

    /// The actor of a claim, for the deadlock search.
    pub(super) fn actor_of(&self, claim: &Claim) -> Option<Actor> {
        self.task_of(claim).map(|(lease, actor)| (lease, actor.into()))
    }

    /// The same without a copy.
    pub(crate) fn task_of<'a>(&self, claim: &'a Claim) -> Option<(LeaseId, &'a str)> {
        let actor = claim.extras.actor()?;
        let lease = match claim.lease {
            LeaseRequest::Own { .. } => return None,
            LeaseRequest::Hold { .. } => ACROSS_HOLDS,
            LeaseRequest::Session { session } => session,
            LeaseRequest::Convert { token } => {
                let lease = self.lease_of(self.grants.get(&token)?);
                lease.value.of_actors(lease.key)
            }
        };
        Some((lease, actor))
    }

    pub(crate) fn set_waiter_deadline(&mut self, id: WaiterId, deadline: LogTime) {
        let at = self.waiters.find(&id).expect("a waiter that is re-armed exists");
        let waiter = &mut self.waiters.row_mut(at).value;
        waiter.stamp = self.ledger.note_change(waiter.stamp, || RowKey::Waiter(id), || tail::encode(waiter));
        self.deadlines.replace(Some(waiter.deadline), Some(deadline), Item::Waiter(id));
        waiter.deadline = deadline;
    }

    /// Replaces the lease that a waiter will get with its grant by another one of the same kind.
    pub(crate) fn set_waiter_lease(&mut self, id: WaiterId, lease: LeaseRequest) {
        let waiter = self.waiters.get_mut(&id).expect("a waiter that is re-armed exists");
        waiter.stamp = self.ledger.note_change(waiter.stamp, || RowKey::Waiter(id), || tail::encode(waiter));
        waiter.claim.lease = lease;
    }

    pub(crate) fn remove_waiter(&mut self, id: WaiterId) -> Option<Waiter> {
        let waiter = self.waiters.remove(&id)?;
        self.ledger.note_removed(waiter.stamp, || RowKey::Waiter(id), || tail::encode(&waiter));
        self.owners.remove_waiter(id, &mut self.ledger);
        self.deadlines.remove(waiter.deadline, Item::Waiter(id));
        let claim = &waiter.claim;
        if let Some(actor) = self.actor_of(claim) {
            self.change_actor(actor, |actor| {
                actor.waits.remove(&id);
            });
        }
        self.lock_delays -= claim.lock_delays();
        match claim.lease {
            LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => {
                let namespace = self.find_namespace(&claim.namespace);
                self.uncount_lease(namespace.expect("a namespace with a waiter is known"));
            }
            LeaseRequest::Session { session } => {
                if let Some(session) = self.leases.get_mut(&session).and_then(|lease| lease.session.as_mut()) {
                    session.waits.remove(&id);
                    session.awaited -= u32::try_from(claim.wanted.len()).unwrap_or(u32::MAX);
                }
            }
            LeaseRequest::Convert { .. } => {}
        }
        for wanted in &claim.wanted {
            if let Some(at) = self.locks.find(&wanted.lock) {
                self.locks.change(at, |lock| lock.dequeue(id));
            }
        }
        Some(waiter)
    }

    /// The waiting request that would convert this grant.
    pub(crate) fn upgrade_of(&self, token: FencingToken) -> Option<WaiterId> {
        let upgrade = self.locks.at(self.grants.get(&token)?.places.lock).upgrade()?;
        self.waiters.get(&upgrade).is_some_and(|waiter| waiter.claim.converts() == Some(token)).then_some(upgrade)
    }

    /// Marks a waiter that was just queued with its caller.
    pub(crate) fn put_waiter_owner(&mut self, waiter: WaiterId, caller: CallerNumber) {
        let stamp = self.ledger.note_added(RowKey::WaiterOwner(waiter));
        self.owners.add_waiter(waiter, Owner { caller, stamp });
    }

    /// Whether a waiter fits at all its locks now. If not, it is examined again only when the first lock that blocks it
    /// changes.
    pub(crate) fn may_go(&mut self, id: WaiterId) -> bool {
        let Some(Waiter { claim, .. }) = self.waiters.get(&id) else { return false };
        let converts = claim.converts().is_some();
        let locks = &mut self.locks;
        let holds_back = |wanted: &Wanted| {
            let lock = locks.get(&wanted.lock).expect("a waiter is in the queues of its locks");
            if converts { !lock.admits_upgrade() } else { !lock.admits_waiter(id) }
        };
        let Some(first) = claim.wanted.iter().position(holds_back) else { return true };
        if claim.wanted.len() > 1 {
            for (at, wanted) in claim.wanted.iter().enumerate() {
                locks.get_mut(&wanted.lock).into_iter().for_each(|lock| lock.set_woken_here(id, at == first));
            }
        }
        false
    }

    /// The owner that a request names, or for a convert that of its grant.
    pub(crate) fn owner_of(&self, claim: &Claim) -> Arc<str> {
        let held = claim.converts().and_then(|token| self.grants.get(&token));
        held.map_or(&claim.owner, |grant| &grant.owner).clone()
    }
}
