//! Expiry in log time. Due items end in the order of deadlines. What a command touches ends before it is examined.

use leasehold_state_machine::{
    Bounds, Command, EXPIRIES_BESIDE_MANY_COMMANDS_MAX, LeaseId, LossReason, Mode, Operation, RequestId,
};

use crate::Model;
use crate::queue::fits;
use crate::rows::{Due, Lease, LockKey, RequestState};

impl Model {
    /// Ends as many due items as an entry with these commands may.
    pub(crate) fn expire(&mut self, commands: &[Command]) {
        let Bounds { expiries_per_entry_max, expiries_beside_commands_max, expiries_per_command, .. } = self.bounds;
        let mut left = expiries_per_entry_max;
        if !commands.is_empty() {
            let locks = |command: &Command| match &command.operation {
                Operation::Acquire(acquire) => acquire.locks.len(),
                _ => 1,
            };
            let named: usize = commands.iter().map(|command| locks(command).max(1)).sum();
            left = left.min(expiries_beside_commands_max);
            left = left.max((named * expiries_per_command).min(EXPIRIES_BESIDE_MANY_COMMANDS_MAX));
        }
        while left > 0 {
            let first = self.tables.earliest().filter(|(deadline, _)| *deadline < self.now).cloned();
            let Some((_, due)) = first else { break };
            left -= 1;
            match due {
                Due::Lease(lease) => {
                    let with_it = self.ends_with(&self.tables.leases[&lease]);
                    left = left.saturating_sub(with_it - 1);
                    self.end_lease(lease, LossReason::Expired);
                }
                Due::Wait(number) => self.end_wait(number, LossReason::Expired, true),
                Due::Record(request) => self.tables.remove_record(request),
                Due::Mark(client) => self.tables.remove_mark(client),
                Due::Delay(_, lock) => self.tables.end_delay(&lock),
            }
        }
    }

    /// How many grants and waits end with a lease, at least 1.
    fn ends_with(&self, lease: &Lease) -> usize {
        // An upgrade goes with its grant.
        let waits = lease.waiters.iter().filter(|number| self.tables.waiters[number].claim.converts().is_none());
        (lease.grants.len() + waits.count()).max(1)
    }

    /// Counts what an entry does beside its expiries and its commands.
    pub(crate) fn count_side_effects(&mut self, count: usize) {
        self.side_effects_left = self.side_effects_left.saturating_sub(count);
    }

    /// Ends a lease that is due but whose turn has not come.
    pub(crate) fn touch_lease(&mut self, id: LeaseId) {
        if let Some(lease) = self.tables.leases.get(&id).filter(|lease| lease.deadline < self.now) {
            self.count_side_effects(self.ends_with(lease));
            self.end_lease(id, LossReason::Expired);
        }
    }

    pub(crate) fn touch_token(&mut self, token: u64) {
        if let Some(lease) = self.tables.grants.get(&token).map(|grant| grant.lease) {
            self.touch_lease(lease);
        }
    }

    /// Touches the lock-delay of a lock, its holders, and an upgrade that waits. The other waiters are touched only if
    /// the holders leave room for this mode.
    pub(crate) fn touch_lock(&mut self, key: &LockKey, mode: Mode) {
        if self.side_effects_left > 0 && self.tables.delays.get(key).is_some_and(|delay| delay.until < self.now) {
            self.tables.end_delay(key);
        }
        let first = self.tables.holders(key).take(self.bounds.holders_touched_max);
        let holders: Vec<u64> = first.map(|(token, _)| token).collect();
        for token in holders {
            if self.side_effects_left > 0 {
                self.touch_token(token);
            }
        }
        let kept_out =
            self.tables.delays.contains_key(key) || !fits(self.tables.holders(key).map(|(_, grant)| grant.mode), mode);
        let (upgrades, queue): (Vec<_>, Vec<_>) =
            self.tables.queue(key).partition(|(_, waiter)| waiter.claim.converts().is_some());
        let first = if kept_out { 0 } else { self.bounds.holders_touched_max };
        let upgrades: Vec<u64> = upgrades.iter().map(|(number, _)| *number).collect();
        let numbers: Vec<u64> = queue.iter().take(first).map(|(number, _)| *number).collect();
        for number in upgrades {
            self.touch_waiter(number);
        }
        for number in numbers {
            if self.side_effects_left > 0 {
                self.touch_waiter(number);
            }
        }
    }

    /// The lease comes first, because its end also ends the wait.
    pub(crate) fn touch_waiter(&mut self, number: u64) {
        if let Some(lease) = self.tables.waiters.get(&number).and_then(|waiter| waiter.claim.lease()) {
            self.touch_lease(lease);
        }
        if self.tables.waiters.get(&number).is_some_and(|waiter| waiter.deadline < self.now) {
            self.count_side_effects(1);
            self.end_wait(number, LossReason::Expired, true);
        }
    }

    /// Touches all that is known of a request id.
    pub(crate) fn touch_request(&mut self, id: RequestId) {
        if self.tables.marks.get(&id.client).is_some_and(|mark| mark.until < self.now) {
            self.tables.remove_mark(id.client);
        }
        let Some(record) = self.tables.records.get(&id) else { return };
        match &record.state {
            RequestState::Waiting(number) => self.touch_waiter(*number),
            RequestState::Granted { .. } => {
                for token in self.tokens_of(id) {
                    self.touch_token(token);
                }
            }
            RequestState::Held { until } | RequestState::Refused { until, .. } | RequestState::Ended { until, .. } => {
                if *until < self.now {
                    self.tables.remove_record(id);
                }
            }
        }
        self.hand_over();
    }
}
