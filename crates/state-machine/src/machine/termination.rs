//! Ends grants, leases and waits, regardless of the cause.

use super::state::StateMachine;
use crate::containers::slab::SlotId;
use crate::containers::table::Row;
use crate::tables::keys::WaiterId;
use crate::tables::queue::Lock;
use crate::tables::rows::{Grant, Lease, RequestedLock};
use crate::{EventKind, FencingToken, LeaseId, LossReason};

impl StateMachine {
    /// Ends a grant. An acquire's own lease ends with its last grant; a hold's lease ends as soon as any of its grants
    /// does.
    pub(super) fn end_grant(&mut self, token: FencingToken, reason: LossReason, note: &str) {
        if let Some(slot) = self.tables.grants().find(&token) {
            self.end_grant_at(slot, reason, note);
        }
    }

    /// Like [`Self::end_grant`], for a grant that was just looked up.
    pub(super) fn end_grant_at(&mut self, slot: SlotId, reason: LossReason, note: &str) {
        let grant = self.end_grant_keep_lease(slot, reason, note);
        let Row { key: id, value: lease } = self.tables.leases().row(grant.slots.lease);
        if lease.session.is_none() && lease.grants.is_empty() {
            self.close_empty_lease(grant.slots.lease, reason);
        } else if lease.renewal_state.is_hold() {
            self.end_lease(*id, reason);
        }
    }

    /// Ends a lease, first its grants and then its waits. Returns the number of grants ended.
    pub(super) fn end_lease(&mut self, id: LeaseId, reason: LossReason) -> u32 {
        let Some(slot) = self.tables.leases().find(&id) else { return 0 };
        let Lease { grants, session, .. } = self.tables.leases().value_at(slot);
        let tokens = grants.as_slice().to_vec();
        let waits = session.as_ref().map(|session| session.waits.clone());
        for token in &tokens {
            let grant = self.tables.grants().find(token).expect("a lease's grants exist");
            self.end_grant_keep_lease(grant, reason, "");
        }
        for waiter in waits.into_iter().flatten() {
            self.end_waiter(waiter, reason, false);
        }
        self.close_empty_lease(slot, reason);
        u32::try_from(tokens.len()).unwrap_or(u32::MAX)
    }

    /// Ends a wait without a grant. For an upgrade, this must be called while the shared grant still exists.
    pub(super) fn end_waiter(&mut self, id: WaiterId, reason: LossReason, timed_out: bool) {
        let Some(waiter) = self.tables.waiters().get(&id) else { return };
        let (owner, lease) = (self.tables.owner_of(&waiter.claim), self.tables.lease_of_claim(&waiter.claim));
        for RequestedLock { lock, .. } in &waiter.claim.locks {
            if self.tables.locks().get(lock).is_some_and(Lock::has_blocked_waiters) {
                self.freed_locks.insert(lock.clone());
            }
        }
        let Some(waiter) = self.tables.remove_waiter(id) else { return };
        self.add_failed_wait_to_history(&waiter, reason);
        let request = waiter.claim.request;
        let slot = self.tables.requests().find(&request).expect("a waiter's request exists");
        let attempt = self.tables.requests().row(slot).value.attempt;
        let names = waiter.claim.locks.iter().map(|requested| requested.lock.name().to_owned()).collect();
        let kind = EventKind::WaitEnded { request, attempt, reason, timed_out, names, owner, lease };
        self.emit_event(waiter.claim.namespace, kind);
        self.end_request(slot, reason, None);
    }

    fn end_grant_keep_lease(&mut self, slot: SlotId, reason: LossReason, note: &str) -> Grant {
        let row = self.tables.grants().row(slot);
        let (token, grant) = (row.key, &row.value);
        let (slots, lock) = (grant.slots, self.tables.lock_of(grant).clone());
        let has_waiters = self.tables.locks().lock_at(slots.lock).waiter_count() > 0;
        let name = lock.name().to_owned();
        let lease = self.tables.lease_of(grant).key;
        let owner = grant.owner.clone();
        let (mode, reserved_ms) = (grant.mode, self.reservation_ms(grant, reason));
        let exit_status = self.exit_status_for(reason);
        let kind = EventKind::GrantEnded {
            name,
            token,
            mode,
            lease,
            owner,
            reason,
            note: note.to_owned(),
            reserved_ms,
            exit_status,
        };
        let upgrade = if has_waiters { self.tables.pending_upgrade_of(token) } else { None };
        self.emit_event(self.tables.namespace_of(self.tables.leases().value_at(slots.lease)).clone(), kind);
        if let Some(upgrade) = upgrade {
            // A pending upgrade ends with its grant. End it first, because its event is built from the grant.
            self.end_waiter(upgrade, reason, false);
        }
        if self.tables.locks().lock_at(slots.lock).has_blocked_waiters() {
            self.freed_locks.insert(lock.clone());
        }
        let grant = self.tables.remove_grant(slot);
        if reason == LossReason::Forced {
            self.tables.record_force_release(slots.lease);
        }
        let delay_ms = grant.details.lock_delay_ms;
        if delay_ms > 0 && matches!(reason, LossReason::Expired | LossReason::Forced) {
            self.tables.start_or_extend_delay(lock.clone(), self.now().plus_ms(delay_ms));
        }
        if reserved_ms > 0 {
            self.reserve_lock(&lock, token, &grant);
            self.add_reservation_to_history(&lock, token, reserved_ms);
        }
        let held_ms = grant.granted_at.ms_until(self.now());
        if self.stats.enabled {
            self.stats.record_hold(self.tables.namespace_of(self.tables.leases().value_at(slots.lease)), held_ms);
        }
        self.end_grant_in_history(&lock, token, held_ms, reason, note);
        self.tables.record_loss(lock, token, reason, note, self.bounds.end_records_max);
        self.record_lost_grant(slots.request, reason);
        grant
    }

    /// Records that a request has lost one of its grants, and ends the request if that was the last one.
    pub(super) fn record_lost_grant(&mut self, slot: SlotId, reason: LossReason) {
        if let Some(first) = self.tables.decrement_live_grants(slot) {
            self.end_request(slot, reason, Some(first));
        }
    }

    fn close_empty_lease(&mut self, slot: SlotId, reason: LossReason) {
        let Row { key: id, value: lease } = self.tables.leases().row(slot);
        let id = *id;
        if let Some(session) = &lease.session {
            let (namespace, owner) = (self.tables.namespace_of(lease).clone(), session.owner.clone());
            self.emit_event(namespace, EventKind::SessionEnded { lease: id, owner, reason });
        }
        if reason == LossReason::Expired {
            self.stats.record_expiry(self.tables.namespace_of(self.tables.leases().value_at(slot)));
        }
        self.tables.remove_lease(slot);
        self.stats.record_lease_end(reason);
        self.tables.record_lease_end(id, reason, self.bounds.end_records_max);
    }
}
