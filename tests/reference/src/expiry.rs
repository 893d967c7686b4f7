//! Expiry in log time. Overdue items expire in deadline order, or earlier if a command accesses them.

use leasehold_state_machine::{
    Bounds, Command, LARGE_ENTRY_EXPIRIES_MAX, LEVEL_EXPIRY_BUDGET, LeaseId, LossReason, Mode, Operation, RequestId,
};

use crate::Model;
use crate::queue::is_compatible;
use crate::rows::{ExpiryItem, Lease, LockKey, RequestState};

impl Model {
    /// Expires overdue items, up to the budget of an entry with these commands.
    pub(crate) fn expire_overdue(&mut self, commands: &[Command]) {
        let Bounds { expiries_per_entry_max, command_entry_expiries_max, expiries_per_command, .. } = self.bounds;
        let mut budget = expiries_per_entry_max;
        let is_legacy = self.level < LEVEL_EXPIRY_BUDGET;
        let is_counted = |command: &&Command| match command.operation {
            Operation::SetWallClock { .. } => is_legacy,
            Operation::RaiseTokens { .. } => false,
            _ => true,
        };
        let commands: Vec<_> = commands.iter().filter(is_counted).collect();
        if !commands.is_empty() {
            let locks = |command: &Command| match &command.operation {
                Operation::Acquire(acquire) => acquire.locks.len(),
                Operation::Hold(hold) if !is_legacy => hold.acquire.locks.len(),
                _ => 1,
            };
            let lock_count: usize = commands.iter().map(|command| locks(command).max(1)).sum();
            budget = budget.min(command_entry_expiries_max);
            budget = budget.max((lock_count * expiries_per_command).min(LARGE_ENTRY_EXPIRIES_MAX));
        }
        self.latches.remove_expired(self.now, budget);
        while budget > 0 {
            let first = self.tables.earliest_deadline().filter(|(deadline, _)| *deadline < self.now).cloned();
            let Some((_, due)) = first else { break };
            budget -= 1;
            match due {
                ExpiryItem::Lease(lease) => {
                    let cost = self.lease_end_cost(&self.tables.leases[&lease]);
                    budget = budget.saturating_sub(cost - 1);
                    self.expire_lease(lease);
                }
                ExpiryItem::Wait(waiter_id) => self.end_wait(waiter_id, LossReason::Expired, true),
                ExpiryItem::Request(request) => self.tables.remove_request(request),
                ExpiryItem::LowWaterMark(client) => self.tables.remove_low_water_mark(client),
                ExpiryItem::LockDelay(_, lock) => self.tables.end_lock_delay(&lock),
                ExpiryItem::Reservation(token) => self.tables.remove_reservation(token),
            }
        }
    }

    /// Returns the number of grants and waits that end with a lease, but at least 1.
    fn lease_end_cost(&self, lease: &Lease) -> usize {
        // An upgrade is counted with its grant.
        let waits =
            lease.waiters.iter().filter(|waiter_id| self.tables.waiters[waiter_id].claim.converted_token().is_none());
        (lease.grants.len() + waits.count()).max(1)
    }

    /// Deducts `count` from the entry's budget for extra work, such as expiries that a command triggers.
    pub(crate) fn consume_side_effect_budget(&mut self, count: usize) {
        self.side_effect_budget = self.side_effect_budget.saturating_sub(count);
    }

    /// Expires a lease that is overdue but has not been reached by regular expiry.
    pub(crate) fn expire_lease_if_due(&mut self, id: LeaseId) {
        if let Some(lease) = self.tables.leases.get(&id).filter(|lease| lease.deadline < self.now) {
            self.consume_side_effect_budget(self.lease_end_cost(lease));
            self.expire_lease(id);
        }
    }

    pub(crate) fn expire_grant_if_due(&mut self, token: u64) {
        if let Some(lease) = self.tables.grants.get(&token).map(|grant| grant.lease) {
            self.expire_lease_if_due(lease);
        }
    }

    /// Expires a lock's overdue lock delay, reservations, holders and pending upgrade. Other waiters are checked only
    /// if no holder, reservation or lock delay blocks `mode`.
    pub(crate) fn expire_overdue_on_lock(&mut self, key: &LockKey, mode: Mode) {
        if self.side_effect_budget > 0 && self.tables.lock_delays.get(key).is_some_and(|delay| delay.ends_at < self.now)
        {
            self.tables.end_lock_delay(key);
        }
        self.expire_overdue_reservations(key);
        let first = self.tables.holders(key).take(self.bounds.expiry_checks_per_lock_max);
        let holders: Vec<u64> = first.map(|(token, _)| token).collect();
        for token in holders {
            if self.side_effect_budget > 0 {
                self.expire_grant_if_due(token);
            }
        }
        let is_blocked = self.tables.lock_delays.contains_key(key)
            || !is_compatible(self.tables.occupants(key).map(|(_, grant)| grant.mode), self.effective_mode(key, mode));
        let (upgrades, queue): (Vec<_>, Vec<_>) =
            self.active_queue(key).partition(|(_, waiter)| waiter.claim.converted_token().is_some());
        let first = if is_blocked { 0 } else { self.bounds.expiry_checks_per_lock_max };
        let upgrades: Vec<u64> = upgrades.iter().map(|(waiter_id, _)| *waiter_id).collect();
        let waiter_ids: Vec<u64> = queue.iter().take(first).map(|(waiter_id, _)| *waiter_id).collect();
        for waiter_id in upgrades {
            self.expire_waiter_if_due(waiter_id);
        }
        for waiter_id in waiter_ids {
            if self.side_effect_budget > 0 {
                self.expire_waiter_if_due(waiter_id);
            }
        }
    }

    /// Expires a waiter if it or its lease is overdue. The lease is checked first, because its expiry also ends the
    /// wait.
    pub(crate) fn expire_waiter_if_due(&mut self, waiter_id: u64) {
        if let Some(lease) = self.tables.waiters.get(&waiter_id).and_then(|waiter| waiter.claim.lease()) {
            self.expire_lease_if_due(lease);
        }
        if self.tables.waiters.get(&waiter_id).is_some_and(|waiter| waiter.deadline < self.now) {
            self.consume_side_effect_budget(1);
            self.end_wait(waiter_id, LossReason::Expired, true);
        }
    }

    /// Expires any overdue state that belongs to a request ID.
    pub(crate) fn expire_request_if_due(&mut self, id: RequestId) {
        if self.tables.low_water_marks.get(&id.client).is_some_and(|mark| mark.retention_deadline < self.now) {
            self.tables.remove_low_water_mark(id.client);
        }
        let Some(record) = self.tables.requests.get(&id) else { return };
        match &record.state {
            RequestState::Waiting(waiter_id) => self.expire_waiter_if_due(*waiter_id),
            RequestState::Granted { .. } => {
                for token in self.tokens_of(id) {
                    self.expire_grant_if_due(token);
                }
            }
            RequestState::Denied { .. } | RequestState::Rejected { .. } | RequestState::Ended { .. } => {
                if record.state.retention_deadline().is_some_and(|deadline| deadline < self.now) {
                    self.tables.remove_request(id);
                }
            }
        }
        self.grant_unblocked_waiters();
    }
}
