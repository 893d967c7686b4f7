//! Applies log entries.
//!
//! [`StateMachine::apply`] advances log time, expires due items, grants freed locks to waiters, and then runs the
//! commands. Code that frees a lock only adds it to `freed_locks`, which [`StateMachine::grant_freed_locks`] drains at
//! fixed points. Nothing is therefore granted in the middle of an expiry.

use super::expiry::EXACT_DEADLINE_MS;
use super::state::StateMachine;
use crate::{
    Batch, Command, DEADLOCK_STEPS_PER_ENTRY_MAX, EntryId, Event, EventKind, HOLDER_LIST_BYTES_PER_ENTRY_MAX,
    Operation, Outcome, Rejection,
};

/// The results of applying one entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ApplyEffects {
    /// One outcome per command, in command order.
    pub outcomes: Vec<Outcome>,
    /// The events, in the order in which they occurred.
    pub events: Vec<Event>,
}

impl ApplyEffects {
    /// Returns the number of waits that ended, with or without a grant. Calls whose acquires were queued by earlier
    /// entries may be blocked on these waits. The count is too low if a command in this entry returned an existing
    /// grant.
    #[must_use]
    pub fn ended_wait_count(&self) -> usize {
        let granted = self.events.iter().filter(|event| matches!(event.kind, EventKind::Granted { .. })).count();
        let granted_outcomes = self.outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Granted(_))).count();
        let ended = self.events.iter().filter(|event| matches!(event.kind, EventKind::WaitEnded { .. })).count();
        granted.saturating_sub(granted_outcomes) + ended
    }
}

impl StateMachine {
    /// Applies a normal entry.
    ///
    /// # Panics
    ///
    /// Panics if the entry does not follow the last applied entry, or if a state invariant is violated.
    pub fn apply(&mut self, entry: EntryId, batch: &Batch) -> ApplyEffects {
        self.is_applying = true;
        self.set_applied(entry);
        if batch.stamped_by == entry.leader {
            self.tables.header_mut().now = self.tables.header().now.max(batch.time);
        }
        self.deadlock_steps_left = DEADLOCK_STEPS_PER_ENTRY_MAX;
        self.holder_list_bytes_left = HOLDER_LIST_BYTES_PER_ENTRY_MAX;
        self.side_effects_left = self.bounds.side_effects_per_entry_max;
        self.adjustments_left = self.bounds.side_effects_per_entry_max;
        self.raise_counters_if_first(&batch.commands);
        self.set_wall_clock_if_last(&batch.commands);
        self.expire_due_items(&batch.commands);
        self.continue_adjustments();
        self.grant_freed_locks();
        // Most commands cause one or two events.
        self.events.reserve(2 * batch.commands.len());
        let outcomes = batch.commands.iter().map(|command| self.apply_command(command)).collect();
        self.tables.reindex_renewed_items_before(self.now().plus_ms(EXACT_DEADLINE_MS));
        self.tables.hash_dirty_rows_if_needed();
        self.is_applying = false;
        self.event_revision_bound = self.events.last().map_or(self.event_revision_bound, |event| event.revision);
        ApplyEffects { outcomes, events: std::mem::take(&mut self.events) }
    }

    /// Applies an entry that has no timestamp or commands, such as a new leader's first entry.
    pub fn apply_blank(&mut self, entry: EntryId) {
        self.set_applied(entry);
    }

    /// Applies a membership change. `encoded` is opaque here; only the consensus crate decodes it.
    pub fn apply_membership(&mut self, entry: EntryId, encoded: Vec<u8>) {
        self.set_applied(entry);
        self.tables.header_mut().membership = Some((entry, encoded));
    }

    fn set_applied(&mut self, entry: EntryId) {
        let last = self.tables.header().last_applied;
        assert!(last.is_none_or(|last| last.index < entry.index), "entry {entry:?} follows {last:?}");
        self.tables.header_mut().last_applied = Some(entry);
    }

    fn apply_command(&mut self, command: &Command) -> Outcome {
        let outcome = self.check_command(command).and_then(|()| match &command.operation {
            Operation::Bootstrap(bootstrap) => Ok(self.bootstrap(bootstrap)),
            Operation::Acquire(acquire) => self.acquire(acquire),
            Operation::CancelAcquire(cancel) => self.cancel_acquire(cancel),
            Operation::Release(release) => self.with_exit_status(release.exit_status, |this| this.release(release)),
            Operation::Renew(renew) => self.renew(renew, &[]),
            Operation::ConditionalRenew(renew) => self.renew_conditionally(renew),
            Operation::CloseLease(close) => Ok(self.close_lease(close)),
            Operation::Tick | Operation::Unassigned(_) => Ok(Outcome::Done),
            Operation::SetLevel(set) => self.set_level(set),
            Operation::OpenSession(open) => self.open_session(open),
            Operation::SetValue(set) => self.set_value(set),
            Operation::ForceRelease(force) => self.force_release(force),
            Operation::AbandonAcquire(abandon) => self.abandon_acquire(*abandon),
            Operation::ChangeLimits(change) => self.change_limits(change),
            Operation::Restore(restore) => Ok(self.restore_cluster(restore)),
            Operation::EndGracePeriod => self.end_grace_period(),
            Operation::ChangeAccess(change) => self.change_access(change),
            Operation::ConditionalChangeAccess { change, version } => {
                self.change_access_conditionally(change, *version)
            }
            Operation::Hold(hold) => self.apply_hold(hold),
            Operation::EndHold(end) => self.with_exit_status(end.exit_status, |this| this.end_hold(end)),
            Operation::AbandonHolds(holds) => self.abandon_holds(holds),
            Operation::CancelWaits(cancel) => self.cancel_waits(cancel),
            Operation::RaiseCounters(raise) => Ok(self.raise_counters(*raise)),
            Operation::RaiseTokens { minimum } => Ok(self.raise_tokens(*minimum)),
            Operation::ShortenGracePeriod(shorten) => Ok(self.shorten_grace_period(shorten.until)),
            Operation::UpdateGrant(update) => self.update_grant(update).map(Outcome::GrantUpdated),
            Operation::DeleteLatch(latch) => self.delete_latch(latch),
            Operation::ChangeSetting(change) => self.change_setting(change),
            Operation::SetWallClock { unix_ms } => Ok(self.set_wall_clock(*unix_ms)),
            Operation::SetRedisMove(change) => self.set_redis_move(change),
        });
        self.grant_freed_locks();
        outcome.unwrap_or_else(Outcome::Rejected)
    }

    /// Runs the checks common to all commands.
    fn check_command(&mut self, command: &Command) -> Result<(), Rejection> {
        let is_bootstrap = matches!(command.operation, Operation::Bootstrap(_) | Operation::Restore(_));
        let is_bootstrapped = self.tables.header().cluster.is_some();
        if !is_bootstrapped && !is_bootstrap {
            return Err(Rejection::NotBootstrapped);
        }
        let now = self.now();
        if let Some(not_after) = command.not_after
            && now > not_after
        {
            return Err(Rejection::DeadlineExceeded { not_after, now });
        }
        let (required, current) = (command.required_level(), self.level());
        // There is no format level before the bootstrap.
        if required > current && is_bootstrapped {
            return Err(Rejection::FormatLevel { required, current });
        }
        self.authorize(command)?;
        if self.redis_moves().is_empty() { Ok(()) } else { self.check_redis_sender(command) }
    }

    /// Sets the wall clock if that is the entry's last command, so that it also dates the entry's expiries and grants.
    fn set_wall_clock_if_last(&mut self, commands: &[Command]) {
        if let Some(last) = commands.last()
            && let Operation::SetWallClock { unix_ms } = last.operation
            && self.check_command(last).is_ok()
        {
            self.set_wall_clock(unix_ms);
        }
    }

    /// Raises the counters if that is the entry's first command. This must precede everything else in the entry,
    /// because even an expiry can grant a lock to a waiter and issue a new token.
    fn raise_counters_if_first(&mut self, commands: &[Command]) {
        let Some(first) = commands.first() else { return };
        match first.operation {
            Operation::RaiseCounters(raise) if self.check_command(first).is_ok() => self.raise_counters(raise),
            Operation::RaiseTokens { minimum } if self.check_command(first).is_ok() => self.raise_tokens(minimum),
            _ => return,
        };
    }
}
