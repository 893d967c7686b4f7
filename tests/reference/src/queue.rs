//! Mode compatibility, queue order and granting.
//!
//! A waiter is granted when, on each of its locks, it is compatible with the holders and with the waiters ahead of it.
//! Reservations count as holders, and oversized waiters do not count.

use std::collections::BTreeSet;

use leasehold_state_machine::{
    EventKind, FencingToken, GrantOutcome, GrantedLock, LEVEL_CONFIRMED_MIN_HOLD, LEVEL_HOLD_SEND_ORDER, LeaseId,
    LossReason, Mode, RequestId,
};

use crate::Model;
use crate::access::ClientIdentity;
use crate::rows::{Claim, Grant, Lease, LeaseTarget, LockKey, RequestState, Waiter};
use crate::semaphores::Semaphore;

/// Returns whether `mode` is compatible with all of `others` together.
#[must_use]
pub fn is_compatible(mut others: impl Iterator<Item = Mode>, mode: Mode) -> bool {
    match mode {
        Mode::Exclusive => others.next().is_none(),
        Mode::Shared => others.all(|other| other == Mode::Shared),
        Mode::Permits { permits, limit } => {
            let mut permits_in_use = u64::from(permits);
            others.all(|other| match other {
                Mode::Permits { permits, .. } => {
                    permits_in_use += u64::from(permits);
                    permits_in_use <= u64::from(limit)
                }
                Mode::Exclusive | Mode::Shared => false,
            }) && permits_in_use <= u64::from(limit)
        }
    }
}

/// Returns whether a lock can be held in both modes at the same time.
#[must_use]
pub fn are_compatible(a: Mode, b: Mode) -> bool {
    is_compatible(std::iter::once(a), b)
}

impl Model {
    /// Iterates over a lock's waiters that are not oversized.
    pub(crate) fn active_queue(&self, key: &LockKey) -> impl Iterator<Item = (u64, &Waiter)> {
        self.tables.queue(key).filter(|(waiter_id, waiter)| !self.is_oversized(*waiter_id, &waiter.claim))
    }

    /// Returns whether a request is compatible with one lock's holders and the waiters ahead of it, and neither a lock
    /// delay nor an adjustment is in progress. `queued_waiter_id` is `None` for a new request.
    pub(crate) fn is_grantable_on_lock(&self, claim: &Claim, key: &LockKey, queued_waiter_id: Option<u64>) -> bool {
        if self.tables.lock_delays.contains_key(key) || self.semaphores.get(key).is_some_and(Semaphore::is_adjusting) {
            return false;
        }
        let replaced = claim.converted_token();
        let occupants = self.tables.occupants(key).filter(|(token, _)| Some(*token) != replaced);
        let ahead = self.active_queue(key).take_while(|(waiter_id, waiter)| match queued_waiter_id {
            Some(queued) => *waiter_id != queued,
            None => waiter.claim.is_ahead_of_new(claim),
        });
        let ahead = ahead.map(|(_, waiter)| waiter.claim.mode_for(&key.1));
        let mode = self.effective_mode(key, claim.mode_for(&key.1));
        is_compatible(occupants.map(|(_, grant)| grant.mode).chain(ahead), mode)
    }

    /// Returns whether a request can be granted on all its locks. A downgrade is always grantable.
    pub(crate) fn is_grantable(&self, claim: &Claim, queued_waiter_id: Option<u64>) -> bool {
        let downgrade = claim.converted_token().is_some() && claim.locks[0].mode == Mode::Shared;
        downgrade || claim.lock_keys().all(|key| self.is_grantable_on_lock(claim, &key, queued_waiter_id))
    }

    /// Returns the waiters on these locks that can be granted now, in queue order.
    fn grantable_waiters(&self, freed_locks: &BTreeSet<LockKey>) -> Vec<u64> {
        let mut grantable = Vec::new();
        for key in freed_locks {
            for (waiter_id, waiter) in self.active_queue(key) {
                if !self.is_grantable_on_lock(&waiter.claim, key, Some(waiter_id)) {
                    // Later waiters must be compatible with this one and with whatever blocks it, so they are blocked
                    // too.
                    break;
                }
                if self.is_grantable(&waiter.claim, Some(waiter_id)) {
                    grantable.push(waiter_id);
                }
            }
        }
        grantable.sort_unstable_by_key(|waiter_id| (-self.tables.waiters[waiter_id].claim.priority, *waiter_id));
        grantable.dedup();
        grantable
    }

    /// Grants all grantable waiters in queue order. Overdue waiters expire instead.
    pub(crate) fn grant_unblocked_waiters(&mut self) {
        let mut freed_locks = BTreeSet::new();
        while !self.tables.locks_to_recheck.is_empty() {
            freed_locks.append(&mut self.tables.locks_to_recheck);
            for waiter_id in self.grantable_waiters(&freed_locks) {
                if self.side_effect_budget == 0 {
                    self.postpone_grant(waiter_id);
                    continue;
                }
                self.expire_waiter_if_due(waiter_id);
                if !self.tables.locks_to_recheck.is_empty() {
                    // The expiry may have unblocked waiters that precede the remaining ones.
                    break;
                }
                if !self.is_waiter_authorized(waiter_id) {
                    self.consume_side_effect_budget(1);
                    self.end_wait(waiter_id, LossReason::Cancelled, false);
                    break;
                }
                let waiter = self.tables.remove_waiter(waiter_id).expect("the waiter exists");
                self.consume_side_effect_budget(waiter.claim.locks.len());
                self.grant_claim(&waiter.claim, Some(&waiter), waiter.acquired_by);
                self.record_grants_of(waiter.claim.request, self.now - waiter.queued_at);
                // The other waiters already had to be compatible with this one, so removing it from the queue unblocks
                // none of them.
                self.tables.locks_to_recheck.clear();
            }
        }
    }

    /// Defers a waiter to the next entry by placing an already expired lock delay on one of its locks. Picks the lock
    /// with the longest queue, or the first such lock on a tie.
    fn postpone_grant(&mut self, waiter_id: u64) {
        let claim = self.tables.waiters[&waiter_id].claim.clone();
        if self.is_grantable(&claim, Some(waiter_id)) {
            let longest = claim.lock_keys().map(|key| self.tables.queue_length(&key)).max();
            let first = claim.lock_keys().find(|key| Some(self.tables.queue_length(key)) == longest);
            self.tables.start_or_extend_delay(&first.expect("a request has a lock"), 0);
        }
    }

    /// Grants a request its locks. `waiter` is set if the request was queued.
    pub(crate) fn grant_claim(&mut self, claim: &Claim, waiter: Option<&Waiter>, acquired_by: ClientIdentity) {
        let now = self.now;
        let new_lease = |ttl_ms| Lease { acquired_by, ..Lease::new(&claim.namespace, &claim.owner, ttl_ms, now) };
        let lease = match claim.lease_target {
            LeaseTarget::Dedicated { ttl_ms } => {
                self.create_dedicated_lease(Lease { needs_confirmation: waiter.is_some(), ..new_lease(ttl_ms) })
            }
            LeaseTarget::Hold { ttl_ms } => {
                let mut lease = Lease { is_hold: true, ..new_lease(ttl_ms) };
                if let Some(waiter) = waiter {
                    lease.needs_confirmation = claim.min_hold_ms > 0 && self.level >= LEVEL_CONFIRMED_MIN_HOLD;
                    if self.level >= LEVEL_HOLD_SEND_ORDER {
                        lease.deadline = lease.deadline.min(waiter.deadline);
                    }
                    if waiter.serving_node.is_some() {
                        lease.needs_confirmation = true;
                        lease.deadline = lease.deadline.min(self.unserved_deadline());
                    }
                }
                if !lease.needs_confirmation {
                    // A grant from the queue is not the outcome of the command being applied.
                    lease.recipients.insert(self.call.filter(|_| waiter.is_none()).map(|call| call.id));
                }
                self.create_dedicated_lease(lease)
            }
            LeaseTarget::Session(lease) => lease,
            LeaseTarget::Convert { token, .. } => return self.convert(claim, token),
        };
        let first_token = self.next_token;
        for lock in &claim.locks {
            let key = (claim.namespace.clone(), lock.name.clone());
            let grant = Grant {
                slots: self.lowest_free_slots(&key, lock.mode),
                lock: key,
                mode: lock.mode,
                lease,
                request: claim.request,
                granted_at: self.now,
                owner: claim.owner.clone(),
                metadata: claim.metadata.clone(),
                actor: claim.actor.clone(),
                principal: claim.principal.clone(),
                lock_delay_ms: claim.lock_delay_ms,
                min_hold_ms: claim.min_hold_ms,
                version: 0,
                value: claim.value.clone(),
                update_id: 0,
                is_converted: false,
            };
            self.tables.add_grant(self.next_token, grant);
            self.next_token += 1;
        }
        self.tables.set_request_state(claim.request, RequestState::Granted { first_token });
        self.emit_granted(claim);
    }

    fn create_dedicated_lease(&mut self, lease: Lease) -> LeaseId {
        let id = LeaseId(self.next_lease.into());
        self.next_lease += 1;
        self.tables.add_lease(id, lease);
        id
    }

    /// Replaces a grant with one in another mode, under a new token.
    fn convert(&mut self, claim: &Claim, replaced: u64) {
        let mode = claim.locks[0].mode;
        let token = self.next_token;
        self.next_token += 1;
        let old = self.tables.grants[&replaced].clone();
        let (request, actor) = (claim.request, claim.actor.clone());
        let new = Grant { mode, request, granted_at: self.now, actor, is_converted: true, ..old.clone() };
        // Add the new grant first, so that the lease is never empty.
        self.tables.add_grant(token, new);
        self.tables.remove_grant(replaced);
        self.record_grant_end(replaced, &old, LossReason::Converted, "", None);
        let kind = EventKind::Converted {
            name: old.lock.1.clone(),
            old_token: FencingToken(replaced),
            token: FencingToken(token),
            mode,
            lease: old.lease,
            owner: old.owner.as_str().into(),
        };
        self.emit(&claim.namespace, kind);
        self.end_request_if_last_grant(&old, LossReason::Converted);
        self.tables.set_request_state(request, RequestState::Granted { first_token: token });
        self.emit_granted(claim);
    }

    fn emit_granted(&mut self, claim: &Claim) {
        let attempt = self.tables.requests[&claim.request].attempt;
        let grant = self.grant_outcome(claim.request);
        let kind = EventKind::Granted { request: claim.request, attempt, grant, owner: claim.owner.as_str().into() };
        self.emit(&claim.namespace, kind);
    }

    /// Returns a request's current grants and their remaining TTL.
    pub(crate) fn grant_outcome(&self, request: RequestId) -> GrantOutcome {
        let tokens = self.tokens_of(request);
        let grants = tokens.iter().map(|token| (*token, &self.tables.grants[token]));
        let Grant { lease, min_hold_ms, .. } = self.tables.grants[&tokens[0]];
        let row = &self.tables.leases[&lease];
        let locks = grants.map(|(token, grant)| GrantedLock {
            name: grant.lock.1.clone(),
            mode: grant.mode,
            slots: grant.slots.clone(),
            token: FencingToken(token),
        });
        let confirm = row.needs_confirmation && !row.is_hold;
        let left_ms = if confirm { 0 } else { row.deadline.saturating_sub(self.now) };
        GrantOutcome { lease, grants: locks.collect(), left_ms, confirm, forced: row.forced_releases, min_hold_ms }
    }
}
