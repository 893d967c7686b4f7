//! Updates waiters and the queues that they are in.

use std::sync::Arc;

use super::deadlines::ExpiryItem;
use super::keys::{LockKey, RowKey, WaiterId};
use super::owners::{OwnerRow, PrincipalId};
use super::rows::{Claim, HOLD_ACTOR_SCOPE, RequestedLock, Waiter};
use super::schema::{Actor, Tables};
use crate::codec::tail;
use crate::{FencingToken, LeaseId, LeaseRequest, LogTime, RequestId};

impl Tables {
    pub(crate) fn insert_waiter(&mut self, id: WaiterId, mut waiter: Waiter) {
        self.index_waiter(id, &waiter);
        waiter.dirty_state = self.tracker.record_insert(RowKey::Waiter(id));
        self.waiters.insert_new(id, waiter);
    }

    /// Adds a waiter to the indexes.
    pub(super) fn index_waiter(&mut self, id: WaiterId, waiter: &Waiter) {
        let claim = &waiter.claim;
        self.deadlines.insert(waiter.deadline, ExpiryItem::Waiter(id));
        let is_oversized = self.is_oversized(id, claim);
        for requested in &claim.locks {
            self.locks.update_or_insert(&requested.lock, |lock| match claim.converted_token() {
                Some(_) => lock.enqueue_upgrade(id),
                None => lock.enqueue(claim.queue_key(id), requested.mode, is_oversized),
            });
        }
        self.lock_delay_count += claim.lock_delay_count();
        self.negative_priority_count += usize::from(claim.priority < 0);
        match claim.lease {
            LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => {
                let namespace = self.find_or_insert_namespace(&claim.namespace);
                self.namespaces.row_mut(namespace).value.lease_count += 1;
            }
            LeaseRequest::Session { session } => {
                let session = self.leases.get_mut(&session).and_then(|lease| lease.session.as_mut());
                let session = session.expect("a waiter's session is open");
                session.waits.insert(id);
                session.queued_lock_count +=
                    u32::try_from(claim.locks.len()).expect("an acquire names fewer than 2^32 locks");
            }
            LeaseRequest::Convert { .. } => {}
        }
        if let Some(actor) = self.actor_of(claim) {
            self.actors.entry(actor).or_default().waits.insert(id);
        }
    }

    /// Returns the lease that a claim's grants will be attached to, if it already exists.
    pub(crate) fn lease_of_claim(&self, claim: &Claim) -> Option<LeaseId> {
        self.resolve_lease(claim.lease)
    }

    pub(crate) fn resolve_lease(&self, lease: LeaseRequest) -> Option<LeaseId> {
        match lease {
            LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => None,
            LeaseRequest::Session { session } => Some(session),
            LeaseRequest::Convert { token } => self.grants.get(&token).map(|grant| self.lease_of(grant).key),
        }
    }

    /// Returns whether `lock` is held under `lease`.
    pub(crate) fn is_held_by_lease(&self, lease: LeaseId, lock: &LockKey) -> bool {
        let (Some(lease), Some(lock)) = (self.leases.find(&lease), self.locks.find(lock)) else { return false };
        let (lease_grants, holders) =
            (self.leases.value_at(lease).grants.as_slice(), self.locks.lock_at(lock).holders());
        let shorter = if lease_grants.len() < holders.len() { lease_grants } else { holders };
        let is_match = |slots: super::rows::GrantSlots| slots.lease == lease && slots.lock == lock;
        shorter.iter().any(|token| self.grants.get(token).is_some_and(|grant| is_match(grant.slots)))
    }

    /// Returns the number of locks that a session holds or is waiting for.
    pub(crate) fn session_lock_count(&self, session: LeaseId) -> usize {
        let Some(lease) = self.leases.get(&session) else { return 0 };
        let queued = lease.session.as_ref().map_or(0, |session| session.queued_lock_count);
        lease.grants.as_slice().len() + queued as usize
    }

    /// Returns the actor of a claim, for deadlock detection.
    pub(super) fn actor_of(&self, claim: &Claim) -> Option<Actor> {
        self.actor_ref_of(claim).map(|(lease, actor)| (lease, actor.into()))
    }

    /// Like `actor_of`, but borrows the name.
    pub(crate) fn actor_ref_of<'a>(&self, claim: &'a Claim) -> Option<(LeaseId, &'a str)> {
        let actor = claim.details.actor()?;
        let lease = match claim.lease {
            LeaseRequest::Dedicated { .. } => return None,
            LeaseRequest::Hold { .. } => HOLD_ACTOR_SCOPE,
            LeaseRequest::Session { session } => session,
            LeaseRequest::Convert { token } => {
                let lease = self.lease_of(self.grants.get(&token)?);
                lease.value.actor_scope(lease.key)
            }
        };
        Some((lease, actor))
    }

    pub(crate) fn set_waiter_deadline(&mut self, id: WaiterId, deadline: LogTime) {
        let before = std::mem::replace(&mut self.change_waiter(id).deadline, deadline);
        self.deadlines.reschedule(Some(before), Some(deadline), ExpiryItem::Waiter(id));
    }

    /// Replaces a waiter's lease request with another of the same kind.
    pub(crate) fn set_waiter_lease(&mut self, id: WaiterId, lease: LeaseRequest) {
        self.change_waiter(id).claim.lease = lease;
    }

    pub(crate) fn set_serving_node(&mut self, id: WaiterId, node: Option<u64>) {
        if self.waiters.get(&id).expect("a queued hold has a waiter").serving_node != node {
            self.change_waiter(id).serving_node = node;
        }
    }

    /// Records that a waiter is about to change.
    fn change_waiter(&mut self, id: WaiterId) -> &mut Waiter {
        let waiter = self.waiters.get_mut(&id).expect("a changed waiter exists");
        waiter.dirty_state =
            self.tracker.record_update(waiter.dirty_state, || RowKey::Waiter(id), || tail::encode(waiter));
        waiter
    }

    pub(crate) fn remove_waiter(&mut self, id: WaiterId) -> Option<Waiter> {
        let waiter = self.waiters.remove(&id)?;
        self.tracker.record_removal(waiter.dirty_state, || RowKey::Waiter(id), || tail::encode(&waiter));
        self.owners.remove_waiter(id, &mut self.tracker);
        self.deadlines.remove(waiter.deadline, ExpiryItem::Waiter(id));
        let claim = &waiter.claim;
        if let Some(actor) = self.actor_of(claim) {
            self.update_actor(actor, |actor| {
                actor.waits.remove(&id);
            });
        }
        self.lock_delay_count -= claim.lock_delay_count();
        self.negative_priority_count -= usize::from(claim.priority < 0);
        match claim.lease {
            LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => {
                let namespace = self.find_namespace(&claim.namespace);
                self.decrement_lease_count(namespace.expect("a waiter's namespace exists"));
            }
            LeaseRequest::Session { session } => {
                if let Some(session) = self.leases.get_mut(&session).and_then(|lease| lease.session.as_mut()) {
                    session.waits.remove(&id);
                    session.queued_lock_count -= u32::try_from(claim.locks.len()).unwrap_or(u32::MAX);
                }
            }
            LeaseRequest::Convert { .. } => {}
        }
        for requested in &claim.locks {
            if let Some(slot) = self.locks.find(&requested.lock) {
                self.locks.update(slot, |lock| lock.dequeue(claim.queue_key(id), requested.mode));
            }
        }
        Some(waiter)
    }

    /// Returns the waiter of a request if it is queued for `lock`.
    pub(crate) fn waiter_in_queue(&self, request: RequestId, lock: &LockKey) -> Option<WaiterId> {
        let id = self.requests.waiter_of(&request)?;
        self.waiters.get(&id)?.claim.mode_of(lock).map(|_| id)
    }

    /// Returns the pending upgrade of this grant, if any.
    pub(crate) fn pending_upgrade_of(&self, token: FencingToken) -> Option<WaiterId> {
        let upgrade = self.locks.lock_at(self.grants.get(&token)?.slots.lock).pending_upgrade()?;
        (self.waiters.get(&upgrade)?.claim.converted_token() == Some(token)).then_some(upgrade)
    }

    /// Records the principal that owns a newly queued waiter.
    pub(crate) fn set_waiter_owner(&mut self, waiter: WaiterId, principal_id: PrincipalId) {
        let dirty_state = self.tracker.record_insert(RowKey::WaiterOwner(waiter));
        self.owners.add_waiter(waiter, OwnerRow { principal_id, dirty_state });
    }

    /// Returns whether all of a waiter's locks admit it now. If not, arranges for the waiter to be re-examined only
    /// when the first blocking lock changes.
    pub(crate) fn check_grantable(&mut self, id: WaiterId) -> bool {
        let Some(Waiter { claim, .. }) = self.waiters.get(&id) else { return false };
        let (is_upgrade, key) = (claim.converted_token().is_some(), claim.queue_key(id));
        let locks = &mut self.locks;
        let is_blocked = |requested: &RequestedLock| {
            let lock = locks.get(&requested.lock).expect("a waiter is in the queues of its locks");
            if is_upgrade { !lock.admits_upgrade() } else { !lock.admits_waiter(key) }
        };
        let Some(first) = claim.locks.iter().position(is_blocked) else { return true };
        if claim.locks.len() > 1 {
            for (index, requested) in claim.locks.iter().enumerate() {
                locks
                    .get_mut(&requested.lock)
                    .into_iter()
                    .for_each(|lock| lock.set_wake_on_change(key, index == first));
            }
        }
        false
    }

    /// Returns whether a lock could be granted to a new request at once.
    pub(crate) fn admits_new_request(&self, requested: &RequestedLock, priority: i32) -> bool {
        match self.locks.get(&requested.lock) {
            Some(lock) => lock.admits_new_request(requested.mode, priority),
            None => self.unused_lock_admits(requested),
        }
    }

    /// Returns false if a new request is sure to join the end of its queues, which spares it a lookup of each lock.
    pub(crate) fn may_overtake(&self, claim: &Claim) -> bool {
        claim.priority > 0 || self.negative_priority_count > 0
    }

    /// Iterates over the locks on which a new request would go ahead of a waiter.
    pub(crate) fn overtaken_locks<'a>(&self, claim: &'a Claim) -> impl Iterator<Item = &'a RequestedLock> {
        let overtakes = |requested: &&RequestedLock| {
            self.locks.get(&requested.lock).is_some_and(|lock| lock.has_waiter_below(claim.priority))
        };
        claim.locks[..if self.may_overtake(claim) { claim.locks.len() } else { 0 }].iter().filter(overtakes)
    }

    /// Returns the owner in the claim or, for a conversion, the owner of the existing grant.
    pub(crate) fn owner_of(&self, claim: &Claim) -> Arc<str> {
        let held = claim.converted_token().and_then(|token| self.grants.get(&token));
        held.map_or(&claim.owner, |grant| &grant.owner).clone()
    }
}
