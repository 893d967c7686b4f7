//! Ends grants, leases and waits, whatever the reason.

use super::state::StateMachine;
use crate::containers::slots::SlotId;
use crate::containers::table::Row;
use crate::tables::keys::WaiterId;
use crate::tables::queue::Lock;
use crate::tables::rows::{Grant, Lease, Wanted};
use crate::{EventKind, FencingToken, LeaseId, LossReason};

impl StateMachine {
    /// Ends one grant. A lease of an acquire's own ends with its last grant, and that of a hold with the first one that
    /// ends.
    pub(super) fn end_grant(&mut self, token: FencingToken, reason: LossReason, note: &str) {
        let Some(at) = self.tables.grants().find(&token) else { return };
        let grant = self.drop_grant(at, reason, note);
        let Row { key: id, value: lease } = self.tables.leases().row(grant.places.lease);
        if lease.session.is_none() && lease.grants.is_empty() {
            self.close_empty_lease(grant.places.lease, reason);
        } else if lease.contact.is_of_hold() {
            self.end_lease(*id, reason);
        }
    }

    /// Ends a lease with its grants, then its waits. Returns the number of grants.
    pub(super) fn end_lease(&mut self, id: LeaseId, reason: LossReason) -> u32 {
        let Some(at) = self.tables.leases().find(&id) else { return 0 };
        let Lease { grants, session, .. } = self.tables.leases().at(at);
        let tokens = grants.as_slice().to_vec();
        let waits = session.as_ref().map(|session| session.waits.clone());
        for token in &tokens {
            let grant = self.tables.grants().find(token).expect("what hangs on a lease exists");
            self.drop_grant(grant, reason, "");
        }
        for waiter in waits.into_iter().flatten() {
            self.end_waiter(waiter, reason, false);
        }
        self.close_empty_lease(at, reason);
        u32::try_from(tokens.len()).unwrap_or(u32::MAX)
    }

    /// Ends a wait without a grant. For an upgrade, call it while its shared grant still exists.
    pub(super) fn end_waiter(&mut self, id: WaiterId, reason: LossReason, timed_out: bool) {
        let Some(waiter) = self.tables.waiters().get(&id) else { return };
        let (owner, lease) = (self.tables.owner_of(&waiter.claim), self.tables.lease_of_claim(&waiter.claim));
        for Wanted { lock, .. } in &waiter.claim.wanted {
            if self.tables.locks().get(lock).is_some_and(Lock::holds_back) {
                self.freed.insert(lock.clone());
            }
        }
        let Some(waiter) = self.tables.remove_waiter(id) else { return };
        let request = waiter.claim.request;
        let at = self.tables.requests().find(&request).expect("the request of a waiter is known");
        let attempt = self.tables.requests().row(at).value.attempt;
        let names = waiter.claim.wanted.iter().map(|wanted| wanted.lock.name().to_owned()).collect();
        let kind = EventKind::WaitEnded { request, attempt, reason, timed_out, names, owner, lease };
        self.emit(waiter.claim.namespace, kind);
        self.end_request(at, reason, None);
    }

    fn drop_grant(&mut self, at: SlotId, reason: LossReason, note: &str) -> Grant {
        let row = self.tables.grants().row(at);
        let (token, grant) = (row.key, &row.value);
        let (places, lock) = (grant.places, self.tables.lock_of(grant).clone());
        let waited_for = self.tables.locks().at(places.lock).waiter_count() > 0;
        let kind = EventKind::Lost {
            name: lock.name().to_owned(),
            token,
            mode: grant.mode,
            lease: self.tables.lease_of(grant).key,
            owner: grant.owner.clone(),
            reason,
            note: note.to_owned(),
        };
        let upgrade = if waited_for { self.tables.upgrade_of(token) } else { None };
        self.emit(self.tables.namespace_of(self.tables.leases().at(places.lease)).clone(), kind);
        if let Some(upgrade) = upgrade {
            // The upgrade hangs on the grant, and is described by means of it.
            self.end_waiter(upgrade, reason, false);
        }
        if self.tables.locks().at(places.lock).holds_back() {
            self.freed.insert(lock.clone());
        }
        let grant = self.tables.remove_grant(at);
        if reason == LossReason::Forced {
            self.tables.count_forced(places.lease);
        }
        let delay_ms = grant.extras.lock_delay_ms;
        if delay_ms > 0 && matches!(reason, LossReason::Expired | LossReason::Forced) {
            self.tables.put_delay(lock.clone(), self.now().plus_ms(delay_ms));
        }
        self.tables.put_loss(lock, token, reason, note, self.bounds.losses_max);
        self.lose_one(places.request, reason);
        grant
    }

    /// Counts a grant that a request has lost. With the last one the request has ended.
    pub(super) fn lose_one(&mut self, at: SlotId, reason: LossReason) {
        if let Some(first) = self.tables.count_lost_grant(at) {
            self.end_request(at, reason, Some(first));
        }
    }

    fn close_empty_lease(&mut self, at: SlotId, reason: LossReason) {
        let Row { key: id, value: lease } = self.tables.leases().row(at);
        let id = *id;
        if let Some(session) = &lease.session {
            let (namespace, owner) = (self.tables.namespace_of(lease).clone(), session.owner.clone());
            self.emit(namespace, EventKind::SessionEnded { lease: id, owner, reason });
        }
        self.tables.remove_lease(at);
        self.tally.lease_ended(reason);
        self.tables.put_lease_end(id, reason, self.bounds.losses_max);
    }
}
