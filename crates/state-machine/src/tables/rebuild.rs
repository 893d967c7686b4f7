//! Rebuilds what follows from the rows when they are read back, and checks that they agree.

use super::all::Tables;
use super::deadlines::Item;
use super::details::Extras;
use super::keys::WaiterId;
use super::ledger::Stamp;
use super::restore_error::{RestoreError, inconsistent};
use super::rows::{Claim, Grant, Lease, Places, Request, RequestState};
use super::stored::{StoredGrant, StoredLease};
use crate::containers::tokens::Tokens;
use crate::{FencingToken, LeaseId, LeaseRequest, LogTime, Mode};

/// A grant that is not in the tables yet.
pub(crate) type RestoredGrant = (FencingToken, StoredGrant);

impl Tables {
    /// Builds all indexes, in an order in which each finds what it needs.
    pub(crate) fn rebuild(&mut self, grants: Vec<RestoredGrant>) -> Result<(), RestoreError> {
        self.rebuild_leases()?;
        self.rebuild_requests()?;
        self.rebuild_grants(grants)?;
        self.rebuild_waiters()?;
        self.check_losses()?;
        self.rebuild_delays()?;
        self.access.check()?;
        self.check_owners()?;
        self.check_complete()
    }

    /// Adds a lease without its indexes.
    pub(super) fn restore_lease(&mut self, id: LeaseId, lease: StoredLease<'static>) {
        let StoredLease { namespace, ttl_ms, deadline, contact, forced, session } = lease;
        let (session, stamp) = (session.map(|session| Box::new(session.into_owned())), Stamp::default());
        let (grants, indexed_deadline) = (Tokens::None, LogTime(0));
        let namespace = self.find_or_add_namespace(&namespace);
        let lease = Lease { namespace, ttl_ms, deadline, contact, forced, session, grants, indexed_deadline, stamp };
        self.leases.add(id, lease);
    }

    fn rebuild_leases(&mut self) -> Result<(), RestoreError> {
        let ids: Vec<LeaseId> = self.leases.keys().copied().collect();
        for id in ids {
            let given = id.is_session() || id.0 < u128::from(self.header.next_lease);
            check(given, || format!("lease {id} was never issued"))?;
            let at = self.leases.find(&id).expect("the id comes from this table");
            let lease = self.leases.at(at);
            check(id.is_session() == lease.session.is_some(), || format!("lease {id} has the wrong type of id"))?;
            self.index_lease(at);
        }
        Ok(())
    }

    fn rebuild_requests(&mut self) -> Result<(), RestoreError> {
        for (id, request) in self.requests.iter() {
            match request.state {
                RequestState::Waiting { waiter, .. } => {
                    let named = self.waiters.get(&waiter).is_some_and(|waiter| waiter.claim.request == *id);
                    check(named, || format!("request {id} is waiting, but has no waiter"))?;
                }
                RequestState::Granted { first, locks, .. } => {
                    let end = first.0.checked_add(u64::from(locks));
                    let given = end.is_some_and(|end| end <= self.header.next_token);
                    check(given, || format!("request {id} has tokens that were never issued"))?;
                }
                RequestState::Held { until }
                | RequestState::Refused { until, .. }
                | RequestState::Ended { until, .. } => {
                    self.deadlines.insert(until, Item::Request(*id));
                }
            }
        }
        let clients: Vec<u64> = self.instances.keys().copied().collect();
        for client in clients {
            let instance = self.instances.get_mut(&client).expect("the id comes from this table");
            instance.indexed_deadline = instance.until;
            self.deadlines.insert(instance.until, Item::Instance(client));
        }
        Ok(())
    }

    fn rebuild_grants(&mut self, grants: Vec<RestoredGrant>) -> Result<(), RestoreError> {
        // The grants of one request have consecutive tokens.
        let mut extras = Extras::default();
        for (token, grant) in grants {
            let lease = self.leases.find(&grant.lease);
            let lease = lease.ok_or_else(|| inconsistent(format!("grant {token} refers to a missing lease")))?;
            check(**self.namespace_of(self.leases.at(lease)) == *grant.lock.namespace(), || {
                format!("grant {token} is outside its lease's namespace")
            })?;
            let admitted = self.locks.get(&grant.lock).is_none_or(|lock| lock.load().admits(grant.mode));
            check(admitted, || format!("grant {token} conflicts with another grant on {:?}", grant.lock))?;
            let not_its_requests = || inconsistent(format!("grant {token} does not match its request"));
            let request = self.requests.find(&grant.request).ok_or_else(not_its_requests)?;
            if grant.extras.is_shared {
                let is_left_out = grant.extras == grant.extras.with_fixed(&Extras::default());
                let shared = self.shared_details.get_mut(&grant.request).filter(|_| is_left_out);
                let shared = shared.ok_or_else(not_its_requests)?;
                let own = grant.extras.with_fixed(shared);
                if own != *shared {
                    *shared = own;
                }
                extras = shared.clone();
            } else if grant.extras != extras {
                extras = grant.extras;
            }
            match &mut self.requests.row_mut(request).value.state {
                RequestState::Granted { first, locks, live, .. }
                    if (first.0..first.0 + u64::from(*locks)).contains(&token.0) =>
                {
                    *live += 1;
                }
                _ => return Err(not_its_requests()),
            }
            let restored = Grant {
                places: Places { lease, request, ..Places::default() },
                mode: grant.mode,
                since: grant.since,
                owner: self.owner_texts.share(&grant.owner),
                extras: extras.clone(),
                stamp: Stamp::default(),
            };
            self.index_grant(token, &grant.lock, restored);
        }
        Ok(())
    }

    fn rebuild_waiters(&mut self) -> Result<(), RestoreError> {
        let ids: Vec<WaiterId> = self.waiters.keys().copied().collect();
        for id in ids {
            check(id.0 < self.header.next_waiter, || format!("waiter {} has an unallocated number", id.0))?;
            let mut waiter = self.waiters.remove(&id).expect("the id comes from this table");
            self.intern_claim(&mut waiter.claim);
            let waits = matches!(
                self.requests.get(&waiter.claim.request),
                Some(Request { state: RequestState::Waiting { waiter, .. }, .. }) if *waiter == id
            );
            check(waits && !waiter.claim.wanted.is_empty(), || format!("waiter {} does not match its request", id.0))?;
            self.check_claim(&waiter.claim).map_err(|what| inconsistent(format!("waiter {}: {what}", id.0)))?;
            self.index_waiter(id, &waiter);
            self.waiters.insert(id, waiter);
        }
        Ok(())
    }

    /// Checks that what a waiter hangs on exists.
    fn check_claim(&self, claim: &Claim) -> Result<(), String> {
        match claim.lease {
            LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => Ok(()),
            LeaseRequest::Session { session } => match self.leases.get(&session) {
                Some(lease) if lease.session.is_some() && *self.namespace_of(lease) == claim.namespace => Ok(()),
                _ => Err(format!("its session {session} is not open in its namespace")),
            },
            LeaseRequest::Convert { token } => {
                let grant = self.grants.get(&token).filter(|grant| grant.mode == Mode::Shared);
                let same =
                    grant.is_some_and(|grant| claim.wanted.len() == 1 && *self.lock_of(grant) == claim.wanted[0].lock);
                let lock = self.locks.get(&claim.wanted[0].lock);
                if same && lock.is_some_and(|lock| lock.upgrade().is_none()) {
                    return Ok(());
                }
                Err(format!("token {token} is not a shared grant of this lock, or is already being converted"))
            }
        }
    }

    fn rebuild_delays(&mut self) -> Result<(), RestoreError> {
        for (lock, delay) in std::mem::take(&mut self.delays).into_sorted() {
            let new = !self.delays_by_number.contains_key(&delay.number) && delay.number < self.header.next_delay;
            check(new, || format!("lock delay of {lock:?} is duplicated or misnumbered"))?;
            let lock = self.intern_lock(lock);
            self.index_delay(lock.clone(), delay);
            self.delays.insert(lock, delay);
        }
        Ok(())
    }

    fn intern_claim(&self, claim: &mut Claim) {
        claim.namespace = self.intern_namespace(&claim.namespace);
        for wanted in &mut claim.wanted {
            wanted.lock = self.intern_lock(wanted.lock.clone());
        }
    }

    fn check_losses(&self) -> Result<(), RestoreError> {
        let next = self.header.next_loss;
        for (lock, loss) in self.losses.ages().filter_map(|age| self.losses.row(age)) {
            check(loss.number < next, || format!("loss of {lock:?} has an unallocated number"))?;
            let ended = loss.token.0 < self.header.next_token && !self.grants.contains_key(&loss.token);
            check(ended, || format!("loss of {lock:?} refers to token {}, which never ended", loss.token))?;
        }
        for lease in self.releases.0.iter().flat_map(|(key, row)| row.numbers(*key)) {
            let lease = LeaseId(lease.into());
            let ended = lease.0 < u128::from(self.header.next_lease) && !self.leases.contains_key(&lease);
            check(ended, || format!("lease {lease} is marked released, but has not ended"))?;
        }
        let released = self.released_tokens.0.iter();
        for (place, token) in released.flat_map(|(key, row)| row.numbers(key.row).map(|n| (*key, FencingToken(n)))) {
            let ended = token.0 < self.header.next_token && !self.grants.contains_key(&token);
            check(ended && place.period <= self.period(), || {
                format!("token {token} is marked released, but has not ended")
            })?;
        }
        let last = self.lease_ends.newest();
        check(last.is_none_or(|last| last < next), || {
            format!("lease end record {} has an unallocated number", last.unwrap_or_default())
        })?;
        Ok(())
    }

    fn check_owners(&self) -> Result<(), RestoreError> {
        let last = self.access.changes();
        let unknown = |what: String, caller| format!("{what} or its principal {caller} is unknown");
        for (lease, owner) in self.owners.leases.unordered() {
            let known = self.leases.contains_key(lease) && owner.caller <= last;
            check(known, || unknown(format!("lease {lease}"), owner.caller))?;
        }
        for (waiter, owner) in self.owners.waiters.unordered() {
            let known = self.waiters.contains_key(waiter) && owner.caller <= last;
            check(known, || unknown(format!("waiter {}", waiter.0), owner.caller))?;
        }
        Ok(())
    }

    /// Checks what no single row can show.
    fn check_complete(&self) -> Result<(), RestoreError> {
        for (id, lease) in self.leases.iter() {
            check(id.is_session() || !lease.grants.is_empty(), || format!("non-session lease {id} has no grants"))?;
        }
        for (id, request) in self.requests.iter() {
            let empty = matches!(request.state, RequestState::Granted { live: 0, .. });
            check(!empty, || format!("request {id} holds nothing"))?;
        }
        Ok(())
    }
}

fn check(holds: bool, what: impl FnOnce() -> String) -> Result<(), RestoreError> {
    if holds { Ok(()) } else { Err(inconsistent(what())) }
}
