//! Creates grants, along with their lease and request record.

use std::sync::Arc;

use super::state::StateMachine;
use crate::containers::slab::SlotId;
use crate::tables::change_tracker::{BodyHash, DirtyState};
use crate::tables::owners::PrincipalId;
use crate::tables::permit_slots::PermitSlot;
use crate::tables::rows::{Claim, Grant, GrantSlots, Lease, RenewalState, Request, RequestState, RequestedLock};
use crate::{
    Attempt, EventKind, FencingToken, GrantOutcome, GrantedLock, LEVEL_CONFIRMED_MIN_HOLD, LEVEL_HOLD_SEND_ORDER,
    LeaseId, LeaseRequest, LogTime, LossReason, RequestId,
};

/// The wait that a grant ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct EndedWait {
    pub(super) deadline: LogTime,
    /// Whether a `Lock` call served it (M137).
    pub(super) is_lock_call: bool,
}

impl StateMachine {
    /// Records the principal that owns a lease created by an acquire. A session already has an owner.
    pub(super) fn record_lease_owner(&mut self, request: LeaseRequest, lease: LeaseId, owner: Option<PrincipalId>) {
        if let (Some(owner), LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. }) = (owner, request) {
            self.tables.set_lease_owner(lease, owner);
        }
    }

    /// Creates a grant for each lock, a lease if the request has no session, and the request record. `wait` is set if
    /// the request was queued.
    pub(super) fn grant_locks(
        &mut self,
        claim: Claim,
        attempt: Attempt,
        body_hash: Option<BodyHash>,
        wait: Option<EndedWait>,
    ) -> GrantOutcome {
        let waited = wait.is_some();
        let first = FencingToken(self.tables.header().next_token);
        self.tables.header_mut().next_token += claim.locks.len() as u64;
        let lease = match claim.lease {
            LeaseRequest::Dedicated { ttl_ms } => {
                let renewal_state = if waited { RenewalState::UNCONFIRMED } else { RenewalState::CONFIRMED };
                self.create_lease(&claim, ttl_ms, None, renewal_state)
            }
            LeaseRequest::Hold { ttl_ms } => {
                // The client may be gone, so cap the lease at the wait's deadline. If the client is alive, its next
                // request extends the lease to the full TTL.
                let mut deadline_max = wait.filter(|_| self.level() >= LEVEL_HOLD_SEND_ORDER).map(|wait| wait.deadline);
                let is_lock_call = wait.is_some_and(|wait| wait.is_lock_call);
                if is_lock_call {
                    deadline_max = deadline_max.map(|deadline| self.limit_while_unserved(deadline));
                }
                let is_unconfirmed =
                    is_lock_call || waited && claim.details.min_hold_ms > 0 && self.level() >= LEVEL_CONFIRMED_MIN_HOLD;
                let renewal_state =
                    if is_unconfirmed { RenewalState::UNCONFIRMED_HOLD } else { RenewalState::HOLD_BIT };
                self.create_lease(&claim, ttl_ms, deadline_max, renewal_state)
            }
            LeaseRequest::Session { session } => {
                self.tables.leases().find(&session).expect("a claim's session is open")
            }
            LeaseRequest::Convert { .. } => unreachable!("a conversion replaces a grant"),
        };
        let request = self.record_grant(&claim, attempt, body_hash, first);
        let tokens = (first.0..).map(FencingToken);
        let lock = |(token, requested): (_, &RequestedLock)| {
            let name = requested.lock.name().to_owned();
            GrantedLock { name, mode: requested.mode, token, slots: self.next_slots(requested) }
        };
        let grants: Arc<[GrantedLock]> = tokens.zip(&claim.locks).map(lock).collect();
        for (granted, requested) in grants.iter().zip(claim.locks) {
            let mut grant = Grant {
                slots: GrantSlots { lease, request, ..GrantSlots::default() },
                mode: requested.mode,
                permit_slot: None,
                granted_at: self.now(),
                owner: claim.owner.clone(),
                details: claim.details.clone(),
                dirty_state: DirtyState::default(),
            };
            match granted.slots[..] {
                [] => {}
                [slot] => grant.permit_slot = Some(PermitSlot::new(slot)),
                _ => grant.details.set_slot_list(&granted.slots),
            }
            self.tables.insert_grant(granted.token, &requested.lock, grant);
        }
        let granted = self.grant_outcome(lease, grants, claim.details.min_hold_ms);
        let kind = EventKind::Granted { request: claim.request, attempt, grant: granted.clone(), owner: claim.owner };
        self.emit_event(claim.namespace, kind);
        granted
    }

    /// Marks a request as granted and returns the slot of its record.
    fn record_grant(&mut self, claim: &Claim, attempt: Attempt, hash: Option<BodyHash>, first: FencingToken) -> SlotId {
        let lock_count = u32::try_from(claim.locks.len()).expect("the lock count fits in a u32");
        let converted = claim.converted_token().is_some();
        let live_grant_count = lock_count;
        let state =
            RequestState::Granted { first_token: first, lock_count, converted, live_grant_count, resent: false };
        self.tables.upsert_granted_request(claim.request, Request::new(attempt, hash, state), &claim.details)
    }

    /// Creates a lease for the grants of one request. Its initial deadline is at most `cap`.
    fn create_lease(&mut self, claim: &Claim, ttl_ms: u64, cap: Option<LogTime>, renewal: RenewalState) -> SlotId {
        let deadline = self.now().plus_ms(ttl_ms);
        let id = LeaseId(u128::from(self.tables.header().next_lease));
        self.tables.header_mut().next_lease += 1;
        let namespace = self.tables.find_or_insert_namespace(&claim.namespace);
        let deadline = cap.map_or(deadline, |cap| cap.min(deadline));
        self.tables.insert_lease(id, Lease::new(namespace, ttl_ms, deadline, renewal))
    }

    /// Returns the grants that a request still holds, with the current remaining TTL.
    pub(super) fn current_grant_outcome(&self, id: RequestId) -> Option<GrantOutcome> {
        let (_, first) = self.live_grants(id).next()?;
        let lock = |(token, grant): (_, &Grant)| {
            let name = self.tables.lock_of(grant).name().to_owned();
            GrantedLock { name, mode: grant.mode, token, slots: grant.permit_slots().numbers() }
        };
        Some(self.grant_outcome(first.slots.lease, self.live_grants(id).map(lock).collect(), first.details.min_hold_ms))
    }

    /// Builds the outcome for these grants of a lease, with the current remaining TTL.
    fn grant_outcome(&self, lease: SlotId, grants: Arc<[GrantedLock]>, min_hold_ms: u64) -> GrantOutcome {
        let row = self.tables.leases().row(lease);
        let (id, lease) = (row.key, &row.value);
        let confirm = lease.renewal_state == RenewalState::UNCONFIRMED;
        let left_ms = if confirm { 0 } else { self.now().ms_until(lease.deadline) };
        GrantOutcome { lease: id, grants, left_ms, confirm, forced: lease.force_release_count.into(), min_hold_ms }
    }

    /// Replaces a grant with a new one on the same lease. The lock is never free in between.
    pub(super) fn replace_grant(
        &mut self,
        old_token: FencingToken,
        claim: &Claim,
        attempt: Attempt,
        body_hash: Option<BodyHash>,
    ) -> GrantOutcome {
        let replaced_slot = self.tables.grants().find(&old_token).expect("the converted grant exists");
        let lock = self.tables.lock_of(self.tables.grants().value_at(replaced_slot)).clone();
        let old = self.tables.remove_grant(replaced_slot);
        self.end_grant_in_history(&lock, old_token, old.granted_at.ms_until(self.now()), LossReason::Converted, "");
        self.record_lost_grant(old.slots.request, LossReason::Converted);
        let token = FencingToken(self.tables.header().next_token);
        self.tables.header_mut().next_token += 1;
        let request = self.record_grant(claim, attempt, body_hash, token);
        let grant = Grant {
            slots: GrantSlots { request, ..old.slots },
            mode: claim.locks[0].mode,
            granted_at: self.now(),
            dirty_state: DirtyState::default(),
            details: old.details.into_unshared(),
            ..old
        };
        let name = lock.name().to_owned();
        let lease = self.tables.lease_of(&grant).key;
        let owner = grant.owner.clone();
        let kind = EventKind::Converted { name: name.clone(), old_token, token, mode: grant.mode, lease, owner };
        self.emit_event(claim.namespace.clone(), kind);
        // A downgrade may unblock waiters.
        self.freed_locks.insert(lock.clone());
        let (owner, lease) = (grant.owner.clone(), grant.slots.lease);
        let converted = GrantedLock { name, mode: grant.mode, token, slots: Vec::new() };
        self.tables.insert_grant(token, &lock, grant);
        let granted = self.grant_outcome(lease, [converted].into(), 0);
        let kind = EventKind::Granted { request: claim.request, attempt, grant: granted.clone(), owner };
        self.emit_event(claim.namespace.clone(), kind);
        granted
    }
}
