//! Expiry in log time. An item is alive while `now <= deadline`.
//!
//! An entry without commands expires at most 512 items. An entry with commands expires up to 32, or four per lock that
//! the commands name if that is more. The bound is low because the clients of those commands wait for this work, and up
//! to eight entries are in flight at a time. With 300,000 leases due simultaneously and 64 active clients, a bound of
//! 1,024 items per entry reduced throughput to 50 cycles per second and caused an election. On the other hand, an
//! acquire leaves up to four items that expire later, so with fewer than four per lock they would pile up under
//! sustained load.
//!
//! A command first expires any due item that it refers to, so a backlog of expiries does not affect new requests. Only
//! requests that are already queued for a lock have to wait for the backlog.

use super::state::StateMachine;
use crate::tables::deadlines::ExpiryItem;
use crate::tables::keys::{LockKey, WaiterId};
use crate::tables::rows::RequestState;
use crate::{Command, FencingToken, LeaseId, LogTime, LossReason, RequestId};

/// [`StateMachine::earliest_deadline`] is exact if it is less than this far ahead.
///
/// The leader writes an entry when that deadline arrives, and otherwise at shorter intervals than this. It therefore
/// never writes one for a deadline that a renewal has replaced. That would be an entry per lease and TTL: with 2,000
/// holders, ten times as many as their renewals need.
pub const EXACT_DEADLINE_MS: u64 = 1_000;

impl StateMachine {
    /// Expires due items in order of deadline and id, up to the budget for an entry with these commands. A lease is
    /// charged for all its grants and waits, and the last lease may exceed the budget. Freed locks are not granted yet.
    pub(super) fn expire_due_items(&mut self, commands: &[Command]) {
        let mut budget = self.bounds.expiry_budget(commands, self.level());
        self.tables.prune_latches(budget);
        while budget > 0 {
            let Some(item) = self.tables.first_due_item(self.now()) else { return };
            budget -= 1;
            match item {
                ExpiryItem::Lease(high, low) => {
                    let lease = LeaseId(u128::from(high) << 64 | u128::from(low));
                    budget = budget.saturating_sub(self.tables.close_lease_cost(lease));
                    self.expire_lease(lease);
                }
                ExpiryItem::Waiter(waiter) => self.end_waiter(waiter, LossReason::Expired, true),
                ExpiryItem::Request(request) => {
                    self.tables.set_current_client(request.client);
                    let request = self.tables.requests().find(&request).expect("a request with a deadline exists");
                    self.tables.remove_request(request);
                }
                ExpiryItem::ClientInstance(client) => self.tables.remove_instance(client),
                ExpiryItem::LockDelay(number) => {
                    let lock = self.tables.delays_by_number().get(&number).expect("a lock-delay has a lock").clone();
                    self.end_delay(&lock);
                }
                ExpiryItem::Reservation(token) => self.end_reservation(token),
            }
        }
    }

    /// Returns true if no item can be due, in which case expiry checks can be skipped.
    pub(super) fn is_nothing_due(&self) -> bool {
        self.tables.deadlines().earliest().is_none_or(|earliest| !self.tables.is_due(earliest))
    }

    /// Expires a lease if it is due, without waiting for `expire_due_items` to reach it.
    pub(super) fn expire_lease_if_due(&mut self, lease: LeaseId) {
        if !self.is_nothing_due()
            && self.tables.leases().get(&lease).is_some_and(|lease| self.tables.is_due(lease.deadline))
        {
            self.consume_side_effect_budget(1 + self.tables.close_lease_cost(lease));
            self.expire_lease(lease);
        }
    }

    fn expire_lease(&mut self, lease: LeaseId) {
        let Some(request) = self.unconfirmed_request(lease) else {
            self.end_lease(lease, LossReason::Expired);
            return;
        };
        // No client has seen this grant, so it was no run, and its request may queue again (M137).
        self.end_lease(lease, LossReason::Cancelled);
        if let Some(slot) = self.tables.requests().find(&request) {
            self.end_request(slot, LossReason::Expired, None);
        }
    }

    pub(super) fn expire_grant_if_due(&mut self, token: FencingToken) {
        if !self.is_nothing_due()
            && let Some(grant) = self.tables.grants().get(&token)
        {
            self.expire_lease_if_due(self.tables.lease_of(grant).key);
        }
    }

    pub(super) fn expire_delay_if_due(&mut self, lock: &LockKey) {
        if self.tables.delays().get(lock).is_some_and(|delay| self.tables.is_due(delay.until)) {
            self.end_delay(lock);
        }
    }

    fn end_delay(&mut self, lock: &LockKey) {
        self.tables.remove_delay(lock);
        self.freed_locks.insert(lock.clone());
    }

    /// Expires a waiter if it or its lease is due. Returns whether it is still queued.
    pub(super) fn check_waiter_alive(&mut self, waiter: WaiterId) -> bool {
        let claim = self.tables.waiters().get(&waiter).map(|waiter| &waiter.claim);
        if let Some(lease) = claim.and_then(|claim| self.tables.lease_of_claim(claim)) {
            self.expire_lease_if_due(lease);
        }
        match self.tables.waiters().get(&waiter) {
            None => false,
            Some(found) if self.tables.is_due(found.deadline) => {
                self.consume_side_effect_budget(1);
                self.end_waiter(waiter, LossReason::Expired, true);
                false
            }
            Some(_) => true,
        }
    }

    /// Expires whichever of these are due: the request's record, its wait or grants, and the low-water mark of its
    /// client instance.
    pub(super) fn expire_request_if_due(&mut self, id: RequestId) {
        if self.is_nothing_due() {
            return;
        }
        if self.tables.requests().instance(id.client).is_some_and(|instance| self.tables.is_due(instance.retain_until))
        {
            self.tables.remove_instance(id.client);
        }
        let Some(slot) = self.tables.requests().find(&id) else { return };
        match &self.tables.requests().row(slot).value.state {
            RequestState::Waiting { waiter, .. } => {
                self.check_waiter_alive(*waiter);
            }
            RequestState::Granted { .. } => {
                if let Some(lease) = self.lease_of_request(id) {
                    self.expire_lease_if_due(lease);
                }
            }
            RequestState::TryLockDenied { until }
            | RequestState::Rejected { until, .. }
            | RequestState::Ended { until, .. } => {
                if self.tables.is_due(*until) {
                    self.tables.remove_request(slot);
                }
            }
        }
    }

    /// Returns a lower bound on the next expiry, or `None` if nothing can expire. The bound can be too early after a
    /// renewal, except within [`EXACT_DEADLINE_MS`]. The end of a grace period counts as a deadline so that log time
    /// keeps advancing until then.
    #[must_use]
    pub fn earliest_deadline(&self) -> Option<LogTime> {
        self.earliest_deadline_with_record_delay(0)
    }

    /// Like [`Self::earliest_deadline`], but as if deduplication records were retained `delay_ms` longer.
    #[must_use]
    pub fn earliest_deadline_with_record_delay(&self, delay_ms: u64) -> Option<LogTime> {
        if !self.tables.adjusting_semaphores().is_empty() {
            // The next entry has work to do (M147).
            return Some(LogTime(0));
        }
        let earliest = self.tables.deadlines().earliest_with_record_delay(delay_ms);
        earliest.into_iter().chain(self.grace_period_end().filter(|until| self.now() <= *until)).min()
    }
}
