//! The reference model: a second implementation of the whole lock model. It was written from the specification and
//! shares only the command and outcome types with the state machine.
//!
//! Property tests run random logs through both. The checker replays the logs of real clusters through the model
//! (invariant C1). The specification leaves some choices open, such as which of several cycles a deadlock reports. In
//! those cases the model adopts the observed choice after checking that it is valid.
//!
//! All tables are ordered maps, searched in the simplest way that does not make a replay quadratic. Four modules follow
//! the life of a request: `acquire`, `queue`, `deadlock` and `termination`. Most others implement one command each.

mod access;
mod acquire;
mod cancel;
mod cancel_waits;
mod change_setting;
mod deadlock;
mod dedup;
mod delegation;
mod end_records;
mod expiry;
mod hold;
mod latches;
mod lock_calls;
mod min_hold;
mod queue;
mod redis_moves;
mod renew;
mod rows;
mod semaphores;
mod sessions;
mod settings;
mod tables;
mod termination;
mod tokens;
mod tracking;
mod update_grant;
mod validate;
mod views;

pub use queue::{are_compatible, is_compatible};

use leasehold_state_machine::{
    Batch, Bounds, ChangeSetting, Command, EntryId, Event, EventKind, LEVEL_ACCESS, LEVEL_ACCESS_VERSIONS,
    LEVEL_CANCELLED_WAITS, LEVEL_CHANGE_LIMITS, LEVEL_EXIT_STATUS, LEVEL_GRANT_UPDATES, LEVEL_HOLDS, LEVEL_LOCK_CALLS,
    LEVEL_MIN, LEVEL_MIN_HOLD, LEVEL_PATTERN_STATES, LEVEL_PRIORITIES, LEVEL_RAISE_COUNTERS, LEVEL_RAISE_TOKENS,
    LEVEL_REDIS_MOVES, LEVEL_RENEWAL_COUNTS, LEVEL_REPORTED_SUCCESS, LEVEL_RESEND_TRACKING, LEVEL_RESTORE,
    LEVEL_SETTINGS, LEVEL_SHORTEN_GRACE_PERIOD, LeaseRequest, Limits, LockCall, LogTime, Mode, Operation, Outcome,
    RedisMove, Rejection, Revision,
};

use std::collections::{BTreeMap, BTreeSet};
use tables::Tables;

/// The results of applying one entry to the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelEffects {
    /// One per command. The model leaves the human-readable text of [`Rejection::Invalid`] empty.
    pub outcomes: Vec<Outcome>,
    /// In apply order.
    pub events: Vec<Event>,
}

/// The reference implementation of the lock model.
#[derive(Debug, Clone)]
pub struct Model {
    bounds: Bounds,
    now: u64,
    is_bootstrapped: bool,
    index: u64,
    level: u32,
    next_token: u64,
    next_lease: u64,
    limits: Limits,
    limit_overrides: BTreeMap<String, settings::LimitOverrides>,
    /// The log time at which the grace period ends, inclusive. Stays set until `EndGracePeriod` is applied.
    grace_period_end: Option<u64>,
    tables: Tables,
    latches: latches::Latches,
    redis_databases: BTreeMap<u32, String>,
    /// By namespace and user.
    redis_moves: BTreeMap<(String, String), RedisMove>,
    rate_limits: BTreeMap<String, u32>,
    semaphores: BTreeMap<rows::LockKey, semaphores::Semaphore>,
    metrics_key: Option<[u8; 32]>,
    is_dapr_app_id_required: bool,
    tracking: tracking::Tracking,
    access: access::AccessTable,
    /// The sender of the command being applied.
    sender: access::ClientIdentity,
    /// The exit status of the command being applied.
    exit_status: Option<i32>,
    /// The `Lock` call that sent the command being applied.
    call: Option<LockCall>,
    /// The log time at which each released token was released.
    release_times: BTreeMap<u64, u64>,
    /// How much extra work the current entry may still do, such as granting waiters and expiring what its commands
    /// access.
    side_effect_budget: usize,
    /// How many locks of waiters the current entry may still adjust to stored limits.
    adjustment_budget: usize,
    /// Events of the entry being applied.
    events: Vec<Event>,
    /// The state machine's outcome for the command being applied.
    observed_outcome: Option<Outcome>,
}

impl Model {
    /// Creates an empty model. `bounds` must match those of the state machine that it is compared with.
    #[must_use]
    pub fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            now: 0,
            is_bootstrapped: false,
            index: 0,
            level: LEVEL_MIN,
            next_token: 0,
            next_lease: 0,
            limits: Limits::default(),
            limit_overrides: BTreeMap::new(),
            grace_period_end: None,
            tables: Tables::default(),
            latches: latches::Latches::default(),
            redis_databases: BTreeMap::new(),
            redis_moves: BTreeMap::new(),
            rate_limits: BTreeMap::new(),
            semaphores: BTreeMap::new(),
            metrics_key: None,
            is_dapr_app_id_required: false,
            tracking: tracking::Tracking::default(),
            access: access::AccessTable::default(),
            sender: access::ClientIdentity::Anonymous,
            exit_status: None,
            call: None,
            release_times: BTreeMap::new(),
            side_effect_budget: 0,
            adjustment_budget: 0,
            events: Vec::new(),
            observed_outcome: None,
        }
    }

    /// Applies a normal entry. `observed` contains the state machine's outcomes, which resolve the choices that the
    /// specification leaves open.
    pub fn apply(&mut self, entry: EntryId, batch: &Batch, observed: &[Outcome]) -> ModelEffects {
        self.index = entry.index;
        if batch.stamped_by == entry.leader {
            self.now = self.now.max(batch.time.0);
        }
        self.side_effect_budget = self.bounds.side_effects_per_entry_max;
        self.adjustment_budget = self.bounds.side_effects_per_entry_max;
        // Raise the counters first, so that grants caused by this entry's expiries already get new tokens.
        if let [first, ..] = &batch.commands[..]
            && matches!(first.operation, Operation::RaiseCounters(_) | Operation::RaiseTokens { .. })
        {
            self.apply_command(first);
        }
        if let [.., last] = &batch.commands[..]
            && matches!(last.operation, Operation::SetWallClock { .. })
        {
            self.apply_command(last);
        }
        self.expire_overdue(&batch.commands);
        self.continue_adjustments();
        self.grant_unblocked_waiters();
        let mut outcomes = Vec::new();
        for (index, command) in batch.commands.iter().enumerate() {
            self.observed_outcome = observed.get(index).cloned();
            outcomes.push(self.apply_command(command));
            self.grant_unblocked_waiters();
        }
        ModelEffects { outcomes, events: std::mem::take(&mut self.events) }
    }

    fn apply_command(&mut self, command: &Command) -> Outcome {
        let operation = &command.operation;
        if !self.is_bootstrapped && !matches!(operation, Operation::Bootstrap(_) | Operation::Restore(_)) {
            return Outcome::Rejected(Rejection::NotBootstrapped);
        }
        if let Some(not_after) = command.not_after.filter(|not_after| self.now > not_after.0) {
            return Outcome::Rejected(Rejection::DeadlineExceeded { not_after, now: LogTime(self.now) });
        }
        let sender_level = if command.redis_sender.is_some() { LEVEL_REDIS_MOVES } else { LEVEL_MIN };
        let required = required_level(operation).max(sender_level);
        if self.is_bootstrapped && required > self.level {
            return Outcome::Rejected(Rejection::FormatLevel { required, current: self.level });
        }
        if self.is_bootstrapped
            && let Err(denied) = self.authorize(command)
        {
            return Outcome::Rejected(Rejection::Denied(denied));
        }
        if let Some(rejection) = self.reject_redis_client(command) {
            return rejection;
        }
        self.exit_status = exit_status_of(operation);
        self.call = if let Operation::Hold(hold) = operation { hold.call } else { None };
        match operation {
            Operation::Bootstrap(bootstrap) => self.bootstrap(bootstrap),
            Operation::Acquire(acquire) => self.acquire(acquire),
            Operation::CancelAcquire(cancel) => self.cancel(*cancel),
            Operation::Release(release) => self.release(release),
            Operation::Renew(renew) => self.renew(renew, &BTreeSet::new()),
            Operation::ConditionalRenew(renew) => self.renew_conditionally(renew),
            Operation::CloseLease(close) => self.close_lease(close.lease),
            Operation::Tick | Operation::Unassigned(_) => Outcome::Done,
            Operation::SetLevel(set) => self.set_level(set.level),
            Operation::OpenSession(open) => self.open_session(open),
            Operation::SetValue(set) => self.set_value(set),
            Operation::ForceRelease(force) => self.force_release(force),
            Operation::AbandonAcquire(abandon) => self.abandon(*abandon),
            Operation::ChangeLimits(change) => self.change_limits(change),
            Operation::Restore(restore) => self.restore_cluster(restore),
            Operation::EndGracePeriod => self.end_grace_period(),
            Operation::ChangeAccess(change) => self.change_access(change, None),
            Operation::ConditionalChangeAccess { change, version } => self.change_access(change, Some(*version)),
            Operation::Hold(hold) => self.hold(hold),
            Operation::EndHold(end) => self.end_hold(*end),
            Operation::AbandonHolds(holds) => self.abandon_holds(holds),
            Operation::CancelWaits(cancel) => self.cancel_waits(cancel),
            Operation::RaiseCounters(raise) => self.raise_counters(raise.minimum),
            Operation::RaiseTokens { minimum } => self.raise_tokens(*minimum),
            Operation::ShortenGracePeriod(shorten) => self.shorten_grace_period(shorten.until.0),
            Operation::UpdateGrant(update) => self.update_grant(update),
            Operation::DeleteLatch(delete) => self.delete_latch(delete),
            Operation::ChangeSetting(change) => self.change_setting(change),
            Operation::SetWallClock { unix_ms } => self.set_wall_clock(*unix_ms),
            Operation::SetRedisMove(change) => self.set_redis_move(change),
        }
    }

    fn emit(&mut self, namespace: &str, kind: EventKind) {
        let revision = Revision { index: self.index, ordinal: self.events.len() as u32 };
        self.events.push(Event { revision, time: LogTime(self.now), namespace: namespace.into(), kind });
    }
}

fn exit_status_of(operation: &Operation) -> Option<i32> {
    match operation {
        Operation::Release(release) => release.exit_status,
        Operation::EndHold(end) => end.exit_status,
        _ => None,
    }
}

/// Returns the lowest format level that supports an operation.
///
/// Level 1 has exclusive locks with dedicated leases, single-token releases, and renewals that never shorten a lease.
/// Level 2 adds the rest of the lock model, such as sessions and the other modes. Level 3 adds abandoned calls,
/// individual limit changes, detection of stale exact renewals, restores, access control and holds. Level 4 adds
/// raising the counters. Level 5 adds the minimum hold, grant updates and settings. Level 6 adds exit statuses, and the
/// states of patterns in a restore. Level 7 adds moves from and to a Redis. Level 8 adds raising the tokens alone, and
/// finished moves. Level 9 adds conditional changes of access, and the exit status 0. Level 10 adds `Lock` calls,
/// the release of a hold that names a token, stored limits, priorities and cancelled waits.
fn required_level(operation: &Operation) -> u32 {
    let needs_level_2 = match operation {
        Operation::AbandonHolds(_) => return LEVEL_LOCK_CALLS,
        Operation::CancelWaits(_) => return LEVEL_CANCELLED_WAITS,
        Operation::Acquire(acquire) if acquire.priority != 0 => return LEVEL_PRIORITIES,
        Operation::Hold(hold) if hold.acquire.priority != 0 => return LEVEL_PRIORITIES,
        Operation::Hold(hold) if hold.call.is_some() => return LEVEL_LOCK_CALLS,
        Operation::EndHold(end) if end.token.is_some() => return LEVEL_LOCK_CALLS,
        _ if exit_status_of(operation) == Some(0) => return LEVEL_REPORTED_SUCCESS,
        _ if exit_status_of(operation).is_some() => return LEVEL_EXIT_STATUS,
        Operation::SetRedisMove(change) => return redis_moves::level_of(&change.record),
        Operation::Restore(restore) if !restore.redis_moves.is_empty() => {
            return restore.redis_moves.iter().map(redis_moves::level_of).max().unwrap_or_default();
        }
        Operation::Restore(restore) if !restore.pattern_states.is_empty() => return LEVEL_PATTERN_STATES,
        Operation::Acquire(acquire) if acquire.min_hold_ms > 0 => return LEVEL_MIN_HOLD,
        Operation::Hold(hold) if hold.acquire.min_hold_ms > 0 => return LEVEL_MIN_HOLD,
        Operation::Acquire(acquire) if matches!(acquire.lease, LeaseRequest::Hold { .. }) => return LEVEL_HOLDS,
        Operation::Acquire(acquire) => {
            !matches!(acquire.lease, LeaseRequest::Dedicated { .. })
                || acquire.locks.iter().any(|lock| lock.mode != Mode::Exclusive)
                || acquire.actor.is_some()
                || acquire.lock_delay_ms > 0
                || !acquire.value.is_empty()
        }
        Operation::Release(release) => release.all_or_nothing || release.locks.len() != 1,
        Operation::Renew(renew) => {
            renew.all_or_nothing || renew.leases.iter().any(|renewal| renewal.exact_for_token.is_some())
        }
        Operation::OpenSession(_) | Operation::SetValue(_) | Operation::ForceRelease(_) => true,
        Operation::Bootstrap(_)
        | Operation::CancelAcquire(_)
        | Operation::CloseLease(_)
        | Operation::Tick
        | Operation::Unassigned(_)
        | Operation::SetLevel(_) => false,
        Operation::AbandonAcquire(_) => return LEVEL_RESEND_TRACKING,
        Operation::ChangeLimits(_) => return LEVEL_CHANGE_LIMITS,
        Operation::ConditionalRenew(_) => return LEVEL_RENEWAL_COUNTS,
        Operation::Restore(_) | Operation::EndGracePeriod => return LEVEL_RESTORE,
        Operation::ChangeAccess(_) => return LEVEL_ACCESS,
        Operation::ConditionalChangeAccess { .. } => return LEVEL_ACCESS_VERSIONS,
        Operation::Hold(_) | Operation::EndHold(_) => return LEVEL_HOLDS,
        Operation::RaiseCounters(_) => return LEVEL_RAISE_COUNTERS,
        Operation::RaiseTokens { .. } => return LEVEL_RAISE_TOKENS,
        Operation::ShortenGracePeriod(_) => return LEVEL_SHORTEN_GRACE_PERIOD,
        Operation::UpdateGrant(_) | Operation::DeleteLatch(_) => return LEVEL_GRANT_UPDATES,
        Operation::ChangeSetting(ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) => {
            return change_setting::level_of(setting);
        }
        Operation::SetWallClock { .. } => return LEVEL_SETTINGS,
    };
    if needs_level_2 { 2 } else { 1 }
}

fn invalid_field(field: impl Into<String>) -> Outcome {
    Outcome::Rejected(Rejection::Invalid { field: field.into(), problem: String::new() })
}

fn limit_reached(limit: &str, max: u64) -> Outcome {
    Outcome::Rejected(Rejection::LimitReached { limit: limit.to_owned(), max })
}
