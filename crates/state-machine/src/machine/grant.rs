//! Makes grants, with their lease and the record of their request.

use std::sync::Arc;

use super::state::StateMachine;
use crate::containers::slots::SlotId;
use crate::containers::tokens::Tokens;
use crate::tables::ledger::{BodyHash, Stamp};
use crate::tables::owners::CallerNumber;
use crate::tables::rows::{Claim, Grant, HolderContact, Lease, Places, Request, RequestState, Wanted};
use crate::{
    Attempt, EventKind, FencingToken, Granted, GrantedLock, LEVEL_HOLD_ORDER, LeaseId, LeaseRequest, LogTime,
    LossReason, RequestId,
};

impl StateMachine {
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
        let first = FencingToken(self.tables.header().next_token);
        self.tables.header_mut().next_token += claim.wanted.len() as u64;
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
            LeaseRequest::Session { session } => {
                self.tables.leases().find(&session).expect("a claim's session is open")
            }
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
        self.tables.put_granted_request(claim.request, Request::new(attempt, body, state), &claim.extras)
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
        let id = LeaseId(u128::from(self.tables.header().next_lease));
        self.tables.header_mut().next_lease += 1;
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
        let row = self.tables.leases().row(lease);
        let (id, lease) = (row.key, &row.value);
        let confirm = lease.contact == HolderContact::UNCONFIRMED;
        let left_ms = if confirm { 0 } else { self.now().ms_until(lease.deadline) };
        Granted { lease: id, grants, left_ms, confirm, forced: lease.forced.into() }
    }

    /// Replaces a grant by a new one on the same lease. The lock is not free in between.
    pub(super) fn replace_grant(
        &mut self,
        replaced: FencingToken,
        claim: &Claim,
        attempt: Attempt,
        body: Option<BodyHash>,
    ) -> Granted {
        let replaced_at = self.tables.grants().find(&replaced).expect("a grant that is converted exists");
        let lock = self.tables.lock_of(self.tables.grants().at(replaced_at)).clone();
        let old = self.tables.remove_grant(replaced_at);
        self.lose_one(old.places.request, LossReason::Converted);
        let token = FencingToken(self.tables.header().next_token);
        self.tables.header_mut().next_token += 1;
        let request = self.record_grant(claim, attempt, body, token);
        let grant = Grant {
            places: Places { request, ..old.places },
            mode: claim.wanted[0].mode,
            since: self.now(),
            stamp: Stamp::default(),
            extras: old.extras.unshared(),
            ..old
        };
        let name = lock.name().to_owned();
        let kind = EventKind::Converted {
            name: name.clone(),
            replaced,
            token,
            mode: grant.mode,
            lease: self.tables.lease_of(&grant).key,
            owner: grant.owner.clone(),
        };
        self.emit(claim.namespace.clone(), kind);
        // A downgrade may leave room for waiters.
        self.freed.insert(lock.clone());
        let (owner, lease) = (grant.owner.clone(), grant.places.lease);
        let converted = GrantedLock { name, mode: grant.mode, token };
        self.tables.insert_grant(token, &lock, grant);
        let granted = self.granted(lease, [converted].into());
        self.emit_granted(claim.namespace.clone(), claim.request, attempt, &granted, owner);
        granted
    }
}
