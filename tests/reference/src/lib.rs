//! The reference model: the whole lock model a second time. It was written from the description, and shares only the
//! types of commands and answers with the state machine.
//!
//! Property tests run random logs through both. The checker replays the logs of real clusters through the model
//! (invariant C1). The description leaves some choices open, such as which of several cycles a refusal names. There the
//! model takes the choice of the log, once it has checked that it is a right one.
//!
//! All tables are ordered maps, searched in the plainest way that does not make a replay quadratic. The modules follow
//! the life of a request: `acquire` and its checks, `queue`, `deadlock`, `endings`. The others have one command each.

mod access;
mod acquire;
mod cancel;
mod check;
mod deadlock;
mod endings;
mod expiry;
mod hold;
mod losses;
mod queue;
mod renew;
mod requests;
mod rows;
mod sessions;
mod settings;
mod tables;
mod tokens;
mod views;

pub use queue::go_together;

use leasehold_state_machine::{
    Batch, Bounds, Command, EntryId, Event, EventKind, LEVEL_ACCESS, LEVEL_COUNTERS, LEVEL_FIRST, LEVEL_HOLDS,
    LEVEL_LIMITS, LEVEL_REFOUND, LEVEL_RENEWALS, LEVEL_REPEATS, LEVEL_SHORTER_QUIET, LeaseRequest, Limits, LogTime,
    Mode, Operation, Outcome, Refusal, Revision,
};

use std::collections::{BTreeMap, BTreeSet};
use tables::Tables;

/// The results of one entry, by the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effects {
    /// One for each command. The texts of [`Refusal::Invalid`] are empty, because they are for people.
    pub outcomes: Vec<Outcome>,
    /// In apply order.
    pub events: Vec<Event>,
}

/// The lock model.
#[derive(Debug, Clone)]
pub struct Model {
    bounds: Bounds,
    now: u64,
    founded: bool,
    index: u64,
    level: u32,
    next_token: u64,
    next_lease: u64,
    limits: Limits,
    own_limits: BTreeMap<String, settings::OwnLimits>,
    /// The last moment at which nothing is granted, until the cluster is opened.
    quiet_until: Option<u64>,
    tables: Tables,
    access: access::Access,
    /// Who sent the command that runs.
    who: access::Who,
    /// When each token was released that a release ended.
    released_at: BTreeMap<u64, u64>,
    /// How many more side effects the entry that is being applied may have.
    side_effects_left: usize,
    /// Events of the entry that is being applied.
    events: Vec<Event>,
    /// The outcome that the log has for the command that runs.
    observed: Option<Outcome>,
}

impl Model {
    /// An empty model. `bounds` must be those of the machine that it is compared with.
    #[must_use]
    pub fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            now: 0,
            founded: false,
            index: 0,
            level: LEVEL_FIRST,
            next_token: 0,
            next_lease: 0,
            limits: Limits::default(),
            own_limits: BTreeMap::new(),
            quiet_until: None,
            tables: Tables::default(),
            access: access::Access::default(),
            who: access::Who::Nobody,
            released_at: BTreeMap::new(),
            side_effects_left: 0,
            events: Vec::new(),
            observed: None,
        }
    }

    /// Applies an ordinary entry. `observed` are the outcomes to compare with, for the choices that the model leaves
    /// open.
    pub fn apply(&mut self, entry: EntryId, batch: &Batch, observed: &[Outcome]) -> Effects {
        self.index = entry.index;
        if batch.stamped_by == entry.leader {
            self.now = self.now.max(batch.at.0);
        }
        self.side_effects_left = self.bounds.side_effects_per_entry_max;
        // What an expiry hands over has a new token already.
        if let [first, ..] = &batch.commands[..]
            && matches!(first.operation, Operation::RaiseCounters(_))
        {
            self.run(first);
        }
        self.expire(&batch.commands);
        self.hand_over();
        let mut outcomes = Vec::new();
        for (at, command) in batch.commands.iter().enumerate() {
            self.observed = observed.get(at).cloned();
            outcomes.push(self.run(command));
            self.hand_over();
        }
        Effects { outcomes, events: std::mem::take(&mut self.events) }
    }

    fn run(&mut self, command: &Command) -> Outcome {
        let operation = &command.operation;
        if !self.founded && !matches!(operation, Operation::Found(_) | Operation::Refound(_)) {
            return Outcome::Refused(Refusal::NotFounded);
        }
        if let Some(not_after) = command.not_after.filter(|not_after| self.now > not_after.0) {
            return Outcome::Refused(Refusal::TooLate { not_after, now: LogTime(self.now) });
        }
        let needed = level_of(operation);
        if self.founded && needed > self.level {
            return Outcome::Refused(Refusal::Level { needed, level: self.level });
        }
        if self.founded
            && let Err(denied) = self.admit_caller(command)
        {
            return Outcome::Refused(Refusal::Denied(denied));
        }
        match operation {
            Operation::Found(found) => self.found(found),
            Operation::Acquire(acquire) => self.acquire(acquire),
            Operation::CancelAcquire(cancel) => self.cancel(*cancel),
            Operation::Release(release) => self.release(release),
            Operation::Renew(renew) => self.renew(renew, &BTreeSet::new()),
            Operation::RenewSeen(renew) => self.renew_seen(renew),
            Operation::CloseLease(close) => self.close(close.lease),
            Operation::Tick => Outcome::Done,
            Operation::SetLimits(set) => self.set_limits(set),
            Operation::SetLevel(set) => self.set_level(set.level),
            Operation::OpenSession(open) => self.open_session(open),
            Operation::SetValue(set) => self.set_value(set),
            Operation::ForceRelease(force) => self.force_release(force),
            Operation::AbandonAcquire(abandon) => self.abandon(*abandon),
            Operation::ChangeLimits(change) => self.change_limits(change),
            Operation::Refound(refound) => self.refound(refound),
            Operation::Open => self.open(),
            Operation::ChangeAccess(change) => self.change_access(change),
            Operation::Hold(hold) => self.hold(hold),
            Operation::EndHold(end) => self.end_hold(*end),
            Operation::RaiseCounters(raise) => self.raise_counters(raise.to),
            Operation::ShortenQuiet(shorten) => self.shorten_quiet(shorten.until.0),
        }
    }

    fn emit(&mut self, namespace: &str, kind: EventKind) {
        let revision = Revision { index: self.index, ordinal: self.events.len() as u32 };
        self.events.push(Event { revision, at: LogTime(self.now), namespace: namespace.into(), kind });
    }
}

/// Level 1 has exclusive locks under leases of their own, releases of one token, and renewals that never shorten. Level
/// 3 knows which calls may be abandoned, changes limits one by one, notices exact renewals that come late, takes the
/// place of lost clusters, asks who calls, and has holds. Level 4 raises its counters.
fn level_of(operation: &Operation) -> u32 {
    let whole_model = match operation {
        Operation::Acquire(acquire) if matches!(acquire.lease, LeaseRequest::Hold { .. }) => return LEVEL_HOLDS,
        Operation::Acquire(acquire) => {
            !matches!(acquire.lease, LeaseRequest::Own { .. })
                || acquire.locks.iter().any(|lock| lock.mode != Mode::Exclusive)
                || acquire.actor.is_some()
                || acquire.lock_delay_ms > 0
                || !acquire.value.is_empty()
        }
        Operation::Release(release) => release.all_or_nothing || release.locks.len() != 1,
        Operation::Renew(renew) => renew.all_or_nothing || renew.leases.iter().any(|one| one.exact.is_some()),
        Operation::OpenSession(_) | Operation::SetValue(_) | Operation::ForceRelease(_) => true,
        Operation::Found(_)
        | Operation::CancelAcquire(_)
        | Operation::CloseLease(_)
        | Operation::Tick
        | Operation::SetLimits(_)
        | Operation::SetLevel(_) => false,
        Operation::AbandonAcquire(_) => return LEVEL_REPEATS,
        Operation::ChangeLimits(_) => return LEVEL_LIMITS,
        Operation::RenewSeen(_) => return LEVEL_RENEWALS,
        Operation::Refound(_) | Operation::Open => return LEVEL_REFOUND,
        Operation::ChangeAccess(_) => return LEVEL_ACCESS,
        Operation::Hold(_) | Operation::EndHold(_) => return LEVEL_HOLDS,
        Operation::RaiseCounters(_) => return LEVEL_COUNTERS,
        Operation::ShortenQuiet(_) => return LEVEL_SHORTER_QUIET,
    };
    if whole_model { 2 } else { 1 }
}

fn invalid(field: impl Into<String>) -> Outcome {
    Outcome::Refused(Refusal::Invalid { field: field.into(), problem: String::new() })
}

fn limit_reached(limit: &str, max: u64) -> Outcome {
    Outcome::Refused(Refusal::LimitReached { limit: limit.to_owned(), max })
}
