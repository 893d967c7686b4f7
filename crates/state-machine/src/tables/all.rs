//! The tables: the stored rows, and what is derived from them.
//!
//! A stored row changes only through a method of [`Tables`], which tells the ledger how the row was and updates the
//! indexes. [`super::settling`] encodes and hashes the changed rows.

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;

use super::deadlines::{Deadlines, Item};
use super::keys::{LockKey, RowKey, WaiterId};
use super::lease_ends::LeaseEnds;
use super::ledger::Ledger;
use super::locks::Locks;
use super::losses::Losses;
use super::own_limits::OwnLimits;
use super::owners::Owners;
use super::released_tokens::ReleasedTokens;
use super::releases::Releases;
use super::requests::Requests;
use super::rows::{Claim, Delay, Grant, Header, Instance, Lease, Waiter};
use crate::containers::slots::SlotId;
use crate::containers::table::{Row, Table};
use crate::containers::texts::Texts;
use crate::machine::access::Access;
use crate::machine::origin::Origin;
use crate::{FencingToken, LeaseId, LeaseRequest, LogTime, codec};

/// A namespace with leases or waiters.
#[derive(Debug, Default)]
pub(crate) struct Namespace {
    /// Leases, and waiters that will make one.
    pub(crate) leases: u64,
    pub(crate) sessions: BTreeSet<LeaseId>,
}

/// A task of a session. The deadlock search asks which actor waits for which.
pub(crate) type Actor = (LeaseId, Box<str>);

/// Stands for the session of an actor that uses holds, because each of these has a lease of its own. No lease has this
/// id.
pub const ACROSS_HOLDS: LeaseId = LeaseId(0);

/// The grants and waits of an actor.
#[derive(Debug, Default)]
pub(crate) struct ActorUse {
    pub(crate) grants: usize,
    pub(crate) waits: BTreeSet<WaiterId>,
}

pub(crate) type Leases = Table<LeaseId, Lease>;
pub(crate) type Namespaces = Table<Arc<str>, Namespace>;

#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(crate) header: Header,
    pub(crate) leases: Leases,
    pub(crate) grants: Table<FencingToken, Grant>,
    pub(crate) waiters: Table<WaiterId, Waiter>,
    pub(crate) requests: Requests,
    pub(crate) instances: Table<u64, Instance>,
    /// The instance of the client whose command runs: see [`Requests::set_current_client`].
    pub(crate) current_instance: SlotId,
    pub(crate) losses: Losses,
    pub(crate) lease_ends: LeaseEnds,
    pub(crate) releases: Releases,
    pub(crate) released_tokens: ReleasedTokens,
    pub(crate) delays: Table<LockKey, Delay>,
    pub(crate) own_limits: Table<Arc<str>, OwnLimits>,
    pub(crate) origin: Option<Origin>,
    pub(crate) access: Access,
    pub(crate) owners: Owners,

    // From here on everything is derived from the rows above.
    pub(crate) namespaces: Namespaces,
    /// The namespace that was used last. The next command mostly names the same.
    last_namespace: SlotId,
    pub(crate) locks: Locks,
    pub(crate) deadlines: Deadlines,
    pub(crate) delays_by_number: BTreeMap<u64, LockKey>,
    /// Lock-delays that run, and those that grants and waiters may cause.
    pub(crate) lock_delays: usize,
    /// Leases that are sessions.
    pub(crate) sessions: usize,
    pub(crate) actors: BTreeMap<Actor, ActorUse>,
    pub(crate) owner_texts: Texts,
    /// Another one after each change of limits, and in each process and machine.
    pub(crate) limits_in_force: Arc<()>,
    pub(crate) ledger: Ledger,
}

impl Tables {
    pub(crate) fn now(&self) -> LogTime {
        self.header.now
    }

    // ---- namespaces ----

    pub(crate) fn namespace(&self, name: &str) -> Option<&Namespace> {
        self.find_namespace(name).map(|at| self.namespaces.at(at))
    }

    fn find_namespace(&self, name: &str) -> Option<SlotId> {
        self.namespaces.find_near(self.last_namespace, name)
    }

    /// The text of a namespace. All rows of a namespace share one allocation.
    pub(crate) fn intern_namespace(&self, name: &str) -> Arc<str> {
        self.find_namespace(name).map_or_else(|| name.into(), |at| self.namespaces.row(at).key.clone())
    }

    /// The slot of a namespace. A new one is added for the lease that follows.
    pub(crate) fn find_or_add_namespace(&mut self, name: &Arc<str>) -> SlotId {
        let at = self.find_namespace(name).unwrap_or_else(|| self.namespaces.add(name.clone(), Namespace::default()));
        self.last_namespace = at;
        at
    }

    /// The namespace of a lease.
    pub(crate) fn namespace_of(&self, lease: &Lease) -> &Arc<str> {
        &self.namespaces.row(lease.namespace).key
    }

    /// The leases of a namespace, with those that its waiters will make.
    pub(crate) fn leases_in(&self, namespace: &str) -> u64 {
        self.namespace(namespace).map_or(0, |n| n.leases)
    }

    fn uncount_lease(&mut self, namespace: SlotId) {
        let found = &mut self.namespaces.row_mut(namespace).value;
        found.leases -= 1;
        if found.leases == 0 {
            self.namespaces.take(namespace);
        }
    }

    // ---- leases ----

    pub(crate) fn insert_lease(&mut self, id: LeaseId, mut lease: Lease) -> SlotId {
        lease.stamp = self.ledger.note_added(RowKey::Lease(id));
        let at = self.leases.add(id, lease);
        self.index_lease(at);
        at
    }

    /// Adds a lease to the indexes.
    pub(crate) fn index_lease(&mut self, at: SlotId) {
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
        self.remove_lease_owner(id);
        self.deadlines.remove(lease.indexed_deadline, Item::lease(id));
        if lease.session.is_some() {
            self.namespaces.row_mut(lease.namespace).value.sessions.remove(&id);
            self.sessions -= 1;
        }
        self.uncount_lease(lease.namespace);
    }

    // ---- grants and locks ----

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
    pub(crate) fn index_grant(&mut self, token: FencingToken, lock: &LockKey, mut grant: Grant) {
        grant.places.lock = self.locks.change_or_add(lock, |lock| lock.add_holder(token, grant.mode));
        let Row { key: lease, value } = self.leases.row_mut(grant.places.lease);
        value.grants.push(token);
        self.lock_delays += usize::from(grant.extras.lock_delay_ms() > 0);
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
        self.lock_delays -= usize::from(grant.extras.lock_delay_ms() > 0);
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

    fn change_actor(&mut self, actor: Actor, change: impl FnOnce(&mut ActorUse)) {
        if let Entry::Occupied(mut entry) = self.actors.entry(actor) {
            change(entry.get_mut());
            if entry.get().grants == 0 && entry.get().waits.is_empty() {
                entry.remove();
            }
        }
    }

    // ---- waiters ----

    pub(crate) fn insert_waiter(&mut self, id: WaiterId, mut waiter: Waiter) {
        self.index_waiter(id, &waiter);
        waiter.stamp = self.ledger.note_added(RowKey::Waiter(id));
        self.waiters.add(id, waiter);
    }

    /// Adds a waiter to the indexes.
    pub(crate) fn index_waiter(&mut self, id: WaiterId, waiter: &Waiter) {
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
    pub(crate) fn actor_of(&self, claim: &Claim) -> Option<Actor> {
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
        waiter.stamp = self.ledger.note_change(waiter.stamp, || RowKey::Waiter(id), || codec::encode(waiter));
        self.deadlines.replace(Some(waiter.deadline), Some(deadline), Item::Waiter(id));
        waiter.deadline = deadline;
    }

    /// Replaces the lease that a waiter will get with its grant by another one of the same kind.
    pub(crate) fn set_waiter_lease(&mut self, id: WaiterId, lease: LeaseRequest) {
        let waiter = self.waiters.get_mut(&id).expect("a waiter that is re-armed exists");
        waiter.stamp = self.ledger.note_change(waiter.stamp, || RowKey::Waiter(id), || codec::encode(waiter));
        waiter.claim.lease = lease;
    }

    pub(crate) fn remove_waiter(&mut self, id: WaiterId) -> Option<Waiter> {
        let waiter = self.waiters.remove(&id)?;
        self.ledger.note_removed(waiter.stamp, || RowKey::Waiter(id), || codec::encode(&waiter));
        self.remove_waiter_owner(id);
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
}
