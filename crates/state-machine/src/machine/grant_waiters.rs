//! Grants freed locks to their waiters.
//!
//! All clients wait while an entry is applied, so each entry grants a bounded number of locks to waiters and defers the
//! rest to the next entry ([`crate::SIDE_EFFECTS_PER_ENTRY_MAX`]).

use std::collections::BTreeSet;

use super::grant::EndedWait;
use super::state::StateMachine;
use crate::LossReason;
use crate::tables::keys::{QueueKey, WaiterId};
use crate::tables::queue::Lock;
use crate::tables::rows::{Request, RequestedLock, Waiter};

impl StateMachine {
    /// Grants freed locks to their waiters, in queue order across all those locks. Waiters that are due are expired
    /// instead. Work beyond this entry's budget is deferred to the next entry.
    pub(super) fn grant_freed_locks(&mut self) {
        // Fast path.
        if self.freed_locks.is_empty() {
            return;
        }
        let mut woken = BTreeSet::new();
        loop {
            // Process all removals before granting anything, because an ending session drops all its waits together.
            while let Some(key) = self.freed_locks.pop_first() {
                self.tables.lock_mut(&key).into_iter().for_each(|lock| lock.wake_waiters(&mut woken));
            }
            let Some(QueueKey { id: waiter, .. }) = woken.pop_first() else { return };
            if !self.tables.check_grantable(waiter) {
                continue;
            }
            if self.side_effects_left == 0 {
                self.postpone_grant(waiter);
            } else if self.check_waiter_alive(waiter) {
                self.grant_waiter(waiter);
            }
        }
    }

    /// Defers a grantable waiter to the next entry. One of its locks stays blocked until then.
    fn postpone_grant(&mut self, id: WaiterId) {
        let Some(Waiter { claim, .. }) = self.tables.waiters().get(&id) else { return };
        // Block the lock with the longest queue, so that all its waiters are deferred together.
        let queue_len =
            |requested: &&RequestedLock| self.tables.locks().get(&requested.lock).map_or(0, Lock::waiter_count);
        let longest = claim.locks.iter().rev().max_by_key(queue_len).expect("a request names a lock");
        self.tables.block_until_next_entry(longest.lock.clone());
        self.tables.check_grantable(id);
    }

    /// Grants a waiter its locks, or cancels the wait if its principal has lost permission. The response may reach the
    /// client late, so a client without a session must renew the lease before relying on it.
    fn grant_waiter(&mut self, id: WaiterId) {
        if !self.is_waiter_authorized(id) {
            self.consume_side_effect_budget(1);
            return self.end_waiter(id, LossReason::Cancelled, false);
        }
        let owner = self.tables.owners().waiter_owner(id);
        let Some(waiter) = self.tables.remove_waiter(id) else { return };
        let waited_ms = waiter.queued_at.ms_until(self.now());
        self.stats.record_wait(&waiter.claim.namespace, waited_ms);
        self.consume_side_effect_budget(waiter.claim.locks.len());
        let request = waiter.claim.request;
        let Some(existing) = self.tables.requests().get(&request) else { return };
        let (attempt, resent, body_hash) = (existing.attempt, existing.was_resent(), existing.body_hash);
        let wait = EndedWait { deadline: waiter.deadline, is_lock_call: waiter.serving_node.is_some() };
        let lease_request = waiter.claim.lease;
        let granted = match waiter.claim.converted_token() {
            Some(token) => self.replace_grant(token, &waiter.claim, attempt, body_hash),
            None => self.grant_locks(waiter.claim, attempt, body_hash, Some(wait)),
        };
        self.add_grants_to_history(&granted, waited_ms);
        self.record_lease_owner(lease_request, granted.lease, owner);
        if resent {
            let granted = self.tables.requests().get(&request).expect("it was just granted").clone();
            let state = granted.state.clone().with_resent(true);
            self.tables.upsert_request(request, Request { state, ..granted });
        }
    }

    /// Expires the due lock delays, reservations, holders and waiters of these locks, and grants any freed locks to
    /// waiters. Once the entry's side-effect budget is exhausted, the remaining items count as alive until a later
    /// entry expires them.
    pub(super) fn expire_due_items_for(&mut self, requested: &[RequestedLock]) {
        // Fast path; a lock can have a very large number of holders.
        if self.is_nothing_due() {
            return;
        }
        let entry = self.tables.header().last_applied.map_or(0, |entry| entry.index);
        let max = self.bounds.expiry_checks_per_lock_max;
        for requested in requested {
            if self.side_effects_left > 0 {
                self.expire_delay_if_due(&requested.lock);
            }
            self.expire_reservations_if_due(&requested.lock);
            let Some(lock) = self.tables.lock_mut(&requested.lock) else { continue };
            for token in lock.next_holders_to_scan(entry, max) {
                if self.side_effects_left > 0 {
                    self.expire_grant_if_due(token);
                }
            }
            // A new request queues behind the waiters, so they matter only if the holders alone do not block it. A
            // pending upgrade always matters, because it blocks another upgrade.
            let Some(lock) = self.tables.lock_mut(&requested.lock) else { continue };
            let upgrade = lock.pending_upgrade();
            let queued =
                if lock.blocks_mode(requested.mode) { Vec::new() } else { lock.next_waiters_to_scan(entry, max) };
            for waiter in upgrade.into_iter().chain(queued) {
                // Check a pending upgrade regardless of the budget, because it causes a second upgrade to be rejected.
                if self.side_effects_left > 0 || upgrade == Some(waiter) {
                    self.check_waiter_alive(waiter);
                }
            }
        }
        self.grant_freed_locks();
    }
}
