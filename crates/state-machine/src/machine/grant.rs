//! Grants: at once to a new request, or to waiters when a lock is freed.
//!
//! All callers wait while an entry is applied. So it grants only so many locks to waiters, and the rest comes with the
//! next entry ([`crate::SIDE_EFFECTS_PER_ENTRY_MAX`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::StateMachine;
use crate::containers::slots::SlotId;
use crate::containers::tokens::Tokens;
use crate::tables::keys::WaiterId;
use crate::tables::ledger::{BodyHash, Stamp};
use crate::tables::owners::CallerNumber;
use crate::tables::queue::Lock;
use crate::tables::rows::{Claim, Grant, HolderContact, Lease, Places, Request, RequestState, Waiter, Wanted};
use crate::{
    Attempt, EventKind, FencingToken, Granted, GrantedLock, LEVEL_HOLD_ORDER, LeaseId, LeaseRequest, LogTime,
    LossReason, RequestId,
};

impl StateMachine {
    /// Grants freed locks to their waiters, in log order over all these locks. Waiters that are due get nothing. What
    /// is too much for one entry is left to the next.
    pub(super) fn hand_over(&mut self) {
        // The usual case.
        if self.freed.is_empty() {
            return;
        }
        let mut woken = BTreeSet::new();
        loop {
            // Everything that leaves does so before anything is granted: a session leaves with all its waits at once.
            while let Some(key) = self.freed.pop_first() {
                self.tables.locks.get_mut(&key).into_iter().for_each(|lock| lock.wake(&mut woken));
            }
            let Some(waiter) = woken.pop_first() else { return };
            if !self.may_go(waiter) {
                continue;
            }
            if self.side_effects_left == 0 {
                self.postpone(waiter);
            } else if self.touch_waiter(waiter) {
                self.grant_waiter(waiter);
            }
        }
    }

    /// Whether a waiter fits at all its locks now. If not, it is examined again only when the first lock that blocks it
    /// changes.
    fn may_go(&mut self, id: WaiterId) -> bool {
        let Some(Waiter { claim, .. }) = self.tables.waiters.get(&id) else { return false };
        let converts = claim.converts().is_some();
        let locks = &mut self.tables.locks;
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

    /// Postpones a waiter that fits now to the next entry. Until then, a lock-delay blocks one of its locks. That entry
    /// ends the lock-delay before all else that is due.
    fn postpone(&mut self, id: WaiterId) {
        let Some(Waiter { claim, .. }) = self.tables.waiters.get(&id) else { return };
        // The lock with the most waiters, so that one lock-delay postpones all of them.
        let queue = |wanted: &&Wanted| self.tables.locks.get(&wanted.lock).map_or(0, Lock::waiter_count);
        let longest = claim.wanted.iter().rev().max_by_key(queue).expect("a request names a lock");
        self.tables.put_delay(longest.lock.clone(), LogTime(0));
        self.may_go(id);
    }

    /// Ends a wait with a grant. The answer may reach the client late. So without a session it has to renew the lease
    /// before it counts on any time. If its caller has lost the right to the lock, the wait ends without a grant.
    fn grant_waiter(&mut self, id: WaiterId) {
        if !self.may_still_take(id) {
            self.count_side_effects(1);
            return self.end_waiter(id, LossReason::Cancelled, false);
        }
        let owner = self.tables.owner_of_waiter(id);
        let Some(waiter) = self.tables.remove_waiter(id) else { return };
        self.tally.waited(waiter.since.ms_until(self.now()));
        self.count_side_effects(waiter.claim.wanted.len());
        let request = waiter.claim.request;
        let Some(known) = self.tables.requests.get(&request) else { return };
        let (attempt, asked_again, body) = (known.attempt, known.asked_again(), known.body);
        let asked = waiter.claim.lease;
        let granted = match waiter.claim.converts() {
            Some(token) => self.replace_grant(token, &waiter.claim, attempt, body),
            None => self.grant(waiter.claim, attempt, body, Some(waiter.deadline)),
        };
        self.own_lease(asked, granted.lease, owner);
        if asked_again {
            let granted = self.tables.requests.get(&request).expect("it was granted just now").clone();
            let state = granted.state.clone().asked_again(true);
            self.tables.put_request(request, Request { state, ..granted });
        }
    }

    /// Marks the lease that a request got of its own with the caller who asked. A session has an owner already.
    pub(super) fn own_lease(&mut self, asked: LeaseRequest, lease: LeaseId, owner: Option<CallerNumber>) {
        if let (Some(owner), LeaseRequest::Own { .. } | LeaseRequest::Hold { .. }) = (owner, asked) {
            self.tables.put_lease_owner(lease, owner);
        }
    }

    /// Makes a grant for each lock, a lease if the request names none, and the record of the request. `queued_until` is
    /// the deadline of the wait that this ends.
    pub(super) fn grant(
        &mut self,
        claim: Claim,
        attempt: Attempt,
        body: Option<BodyHash>,
        queued_until: Option<LogTime>,
    ) -> Granted {
        let waited = queued_until.is_some();
        let first = FencingToken(self.tables.header.next_token);
        self.tables.header.next_token += claim.wanted.len() as u64;
        let lease = match claim.lease {
            LeaseRequest::Own { ttl_ms } => {
                let contact = if waited { HolderContact::UNCONFIRMED } else { HolderContact::ANSWERED };
                self.make_lease(&claim, ttl_ms, None, contact)
            }
            LeaseRequest::Hold { ttl_ms } => {
                // Its client may be gone. If not, its next request extends the lease to the full TTL.
                let latest = queued_until.filter(|_| self.level() >= LEVEL_HOLD_ORDER);
                self.make_lease(&claim, ttl_ms, latest, HolderContact::OF_HOLD)
            }
            LeaseRequest::Session { session } => self.tables.leases.find(&session).expect("a claim's session is open"),
            LeaseRequest::Convert { .. } => unreachable!("a convert replaces a grant"),
        };
        let request = self.record_grant(&claim, attempt, body, first);
        let tokens = (first.0..).map(FencingToken);
        let lock = |(token, wanted): (_, &Wanted)| {
            let name = wanted.lock.name().to_owned();
            GrantedLock { name, mode: wanted.mode, token }
        };
        let grants = tokens.clone().zip(&claim.wanted).map(lock).collect();
        for (token, wanted) in tokens.zip(claim.wanted) {
            let grant = Grant {
                places: Places { lease, request, ..Places::default() },
                mode: wanted.mode,
                since: self.now(),
                owner: claim.owner.clone(),
                extras: claim.extras.clone(),
                stamp: Stamp::default(),
            };
            self.tables.insert_grant(token, &wanted.lock, grant);
        }
        let granted = self.granted(lease, grants);
        self.emit_granted(claim.namespace, claim.request, attempt, &granted, claim.owner);
        granted
    }

    /// Records that a request gets its grants now, and returns the slot of the record.
    pub(super) fn record_grant(
        &mut self,
        claim: &Claim,
        attempt: Attempt,
        body: Option<BodyHash>,
        first: FencingToken,
    ) -> SlotId {
        let locks = u32::try_from(claim.wanted.len()).expect("the locks of an acquire are bounded by a u32");
        let converted = claim.converts().is_some();
        let state = RequestState::Granted { first, locks, converted, live: locks, asked_again: false };
        self.tables.put_request(claim.request, Request::new(attempt, body, state))
    }

    /// Emits the event of a grant.
    pub(super) fn emit_granted(
        &mut self,
        namespace: Arc<str>,
        request: RequestId,
        attempt: Attempt,
        granted: &Granted,
        owner: Arc<str>,
    ) {
        self.emit(namespace, EventKind::Granted { request, attempt, granted: granted.clone(), owner });
    }

    /// Makes a lease for the grants of one request. Its first deadline is no later than `latest`.
    fn make_lease(&mut self, claim: &Claim, ttl_ms: u64, latest: Option<LogTime>, contact: HolderContact) -> SlotId {
        let deadline = self.now().plus_ms(ttl_ms);
        let id = LeaseId(u128::from(self.tables.header.next_lease));
        self.tables.header.next_lease += 1;
        let lease = Lease {
            namespace: self.tables.find_or_add_namespace(&claim.namespace),
            ttl_ms,
            deadline: latest.map_or(deadline, |latest| latest.min(deadline)),
            contact,
            forced: 0,
            session: None,
            grants: Tokens::None,
            indexed_deadline: LogTime(0),
            stamp: Stamp::default(),
        };
        self.tables.insert_lease(id, lease)
    }

    /// What a request holds, with the time that is left now.
    pub(super) fn granted_now(&self, id: RequestId) -> Option<Granted> {
        let lease = self.live_grants(id).next()?.1.places.lease;
        let lock = |(token, grant): (_, &Grant)| {
            let name = self.tables.lock_of(grant).name().to_owned();
            GrantedLock { name, mode: grant.mode, token }
        };
        Some(self.granted(lease, self.live_grants(id).map(lock).collect()))
    }

    /// The answer for these grants of a lease, with the time that is left now.
    pub(super) fn granted(&self, lease: SlotId, grants: Arc<[GrantedLock]>) -> Granted {
        let row = self.tables.leases.row(lease);
        let (id, lease) = (row.key, &row.value);
        let confirm = lease.contact == HolderContact::UNCONFIRMED;
        let left_ms = if confirm { 0 } else { self.now().ms_until(lease.deadline) };
        Granted { lease: id, grants, left_ms, confirm, forced: lease.forced.into() }
    }
}
