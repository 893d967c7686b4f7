//! The replicated tables, and the only place where they change.
//!
//! [`StateMachine::apply`] takes one log entry. It moves log time, ends what is due, hands freed locks over, then runs
//! the commands. Each command has a file of its own. What frees a lock adds it to `freed`, and
//! [`StateMachine::hand_over`] empties that list at fixed points. So nothing is granted in the middle of an expiry.

pub(crate) mod access;
mod acquire;
mod awaited;
mod bounds;
mod busy;
mod callers;
mod cancel;
mod close_lease;
mod convert;
mod deadlock;
mod denials;
mod ending;
mod expiry;
mod force_release;
mod founding;
mod grant;
mod hold;
mod longest_lease;
mod named;
mod open_session;
pub(crate) mod origin;
mod principal_grants;
mod raise_counters;
mod release;
mod remember;
mod renew;
pub(crate) mod restore;
mod set_value;
mod settings;
mod usage;
mod validate;
mod views;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use crate::containers::table::seed_tables;
pub use crate::tables::all::ACROSS_HOLDS;
use crate::tables::all::Tables;
pub use crate::tables::keys::HEADER_KEY;
use crate::tables::keys::LockKey;
pub(crate) use crate::tables::keys::{GROUP_ROWS, row_group};
pub use bounds::Bounds;
use callers::Caller;
pub use longest_lease::LongestLease;
pub(crate) use restore::RowsCheck;
pub use restore::{RestoreError, StateHead, Taken, decode_head};

use crate::{
    Batch, ClusterId, Command, DEADLOCK_SEARCHES_MAX, EntryId, Event, EventKind, HELD_BYTES_PER_ENTRY_MAX, LogTime,
    Operation, Outcome, Refusal, Revision, Tally,
};

/// The results of one entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// One for each command, in order.
    pub outcomes: Vec<Outcome>,
    /// In the order in which they happened.
    pub events: Vec<Event>,
}

impl Effects {
    /// Whether a call of an earlier entry may be waiting for this one: a wait was granted, or ended without a grant.
    /// May be false for a granted wait if a command of this entry was answered with an older grant.
    #[must_use]
    pub fn end_waits(&self) -> bool {
        let granted = self.events.iter().filter(|event| matches!(event.kind, EventKind::Granted { .. })).count();
        let answered = self.outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Granted(_))).count();
        granted > answered || self.events.iter().any(|event| matches!(event.kind, EventKind::WaitEnded { .. }))
    }
}

/// One changed row of the tables, for the checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowChange {
    /// The tag of the table (one byte), then the key within the table.
    pub key: Vec<u8>,
    /// The encoded row. None: the row was removed.
    pub value: Option<Vec<u8>>,
}

/// The rows that changed since the last call. The header row is always among them: applied entry, membership, log time,
/// counters, level, limits, state hash.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// In key order.
    pub rows: Vec<RowChange>,
    /// The last applied entry that is included in these rows.
    pub applied: Option<EntryId>,
    /// See [`StateMachine::newest_event`].
    pub newest_event: Revision,
    /// See [`StateMachine::stored_bytes`].
    pub stored_bytes: u64,
}

/// The replicated tables.
#[derive(Debug, Default)]
pub struct StateMachine {
    tables: Tables,
    bounds: Bounds,
    /// Locks that a waiter may be able to take now.
    freed: BTreeSet<LockKey>,
    /// How many more side effects this entry may have: see [`crate::SIDE_EFFECTS_PER_ENTRY_MAX`].
    side_effects_left: usize,
    /// How many more steps the deadlock searches of this entry may take: see [`crate::DEADLOCK_SEARCHES_MAX`].
    search_steps_left: usize,
    /// How many more bytes the refusals of this entry may say of holders: see [`crate::HELD_BYTES_PER_ENTRY_MAX`].
    held_bytes_left: usize,
    /// Who sent the command that runs.
    caller: Caller,
    /// Events of the entry that is being applied.
    events: Vec<Event>,
    /// An entry is being applied. This stays true if that panics.
    applying: bool,
    /// For metrics. Nothing else depends on it.
    tally: Tally,
    /// See [`Self::newest_event`]. This is no part of the tables, because a node that was sent a snapshot knows less.
    newest_event: Revision,
}

impl StateMachine {
    /// An empty state, before the cluster is founded.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces capacities that are constants of the build, so that tests can reach them. All nodes of a cluster must
    /// have the same.
    #[must_use]
    pub fn with_bounds(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    /// Applies an ordinary entry.
    ///
    /// # Panics
    /// When the entry does not follow the last applied one, or an invariant of the tables is broken.
    pub fn apply(&mut self, entry: EntryId, batch: &Batch) -> Effects {
        self.applying = true;
        self.advance(entry);
        if batch.stamped_by == entry.leader {
            self.tables.header.now = self.tables.header.now.max(batch.at);
        }
        self.search_steps_left = DEADLOCK_SEARCHES_MAX;
        self.held_bytes_left = HELD_BYTES_PER_ENTRY_MAX;
        self.side_effects_left = self.bounds.side_effects_per_entry_max;
        self.raise_counters_first(&batch.commands);
        self.expire_due(&batch.commands);
        self.hand_over();
        // Most commands cause one or two events.
        self.events.reserve(2 * batch.commands.len());
        let outcomes = batch.commands.iter().map(|command| self.run(command)).collect();
        // Afterwards `earliest_deadline` tells the leader whether more is due.
        self.tables.first_due(self.now());
        self.tables.settle_many();
        self.applying = false;
        self.newest_event = self.events.last().map_or(self.newest_event, |event| event.revision);
        Effects { outcomes, events: std::mem::take(&mut self.events) }
    }

    /// False once an entry has panicked while it was applied. The tables are then in a state that no other node has, so
    /// they must not be kept or sent.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        !self.applying
    }

    /// Whether the entries from here on count in [`Self::tally`].
    pub fn set_counting(&mut self, counting: bool) {
        self.tally.counting = counting;
    }

    /// What was counted since this state was made.
    #[must_use]
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Applies an entry without log time and commands, such as the first one of a new leader.
    pub fn apply_blank(&mut self, entry: EntryId) {
        self.advance(entry);
    }

    /// Applies an entry that changes the membership. Only the consensus crate reads `encoded`.
    pub fn apply_membership(&mut self, entry: EntryId, encoded: Vec<u8>) {
        self.advance(entry);
        self.tables.header.membership = Some((entry, encoded));
    }

    /// The last applied entry.
    #[must_use]
    pub fn applied(&self) -> Option<EntryId> {
        self.tables.header.applied
    }

    /// No event up to the last applied entry is later than this. It is the newest event, if this node knows that. If
    /// the tables came from rows, it is the end of the entry that they include.
    #[must_use]
    pub fn newest_event(&self) -> Revision {
        self.newest_event
    }

    /// The last membership, and the entry that recorded it.
    #[must_use]
    pub fn membership(&self) -> Option<(EntryId, &[u8])> {
        self.tables.header.membership.as_ref().map(|(entry, encoded)| (*entry, encoded.as_slice()))
    }

    /// Log time.
    #[must_use]
    pub fn now(&self) -> LogTime {
        self.tables.now()
    }

    /// The id of the cluster, once it is founded.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.tables.header.cluster
    }

    /// The format level in force.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.tables.header.level
    }

    /// Nothing expires before this time. It can be too early after a renewal, but something is due whenever it has
    /// passed. None: nothing can expire. A quiet time counts, so that log time goes on until its end.
    #[must_use]
    pub fn earliest_deadline(&self) -> Option<LogTime> {
        let earliest = self.tables.deadlines.earliest();
        earliest.into_iter().chain(self.quiet_until().filter(|until| self.now() <= *until)).min()
    }

    /// The sum, modulo 2^128, of the hashes of all rows, header included. The hash function has a fixed key.
    pub fn state_hash(&mut self) -> u128 {
        self.tables.state_hash()
    }

    /// The same without changing anything. What it computes is not kept.
    #[must_use]
    pub fn look_at_hash(&self) -> u128 {
        self.tables.look_at_hash()
    }

    fn count_side_effects(&mut self, count: usize) {
        self.side_effects_left = self.side_effects_left.saturating_sub(count);
    }

    fn advance(&mut self, entry: EntryId) {
        let last = self.tables.header.applied;
        assert!(last.is_none_or(|last| last.index < entry.index), "entry {entry:?} follows {last:?}");
        self.tables.header.applied = Some(entry);
    }

    fn run(&mut self, command: &Command) -> Outcome {
        let outcome = self.admit(command).and_then(|()| match &command.operation {
            Operation::Found(found) => Ok(self.found(found)),
            Operation::Acquire(acquire) => self.acquire(acquire),
            Operation::CancelAcquire(cancel) => self.cancel(cancel),
            Operation::Release(release) => self.release(release),
            Operation::Renew(renew) => self.renew(renew, &[]),
            Operation::RenewSeen(renew) => self.renew_seen(renew),
            Operation::CloseLease(close) => Ok(self.close_lease(close)),
            Operation::Tick => Ok(Outcome::Done),
            Operation::SetLimits(set) => self.set_limits(set),
            Operation::SetLevel(set) => self.set_level(set),
            Operation::OpenSession(open) => self.open_session(open),
            Operation::SetValue(set) => self.set_value(set),
            Operation::ForceRelease(force) => self.force_release(force),
            Operation::AbandonAcquire(abandon) => self.abandon(*abandon),
            Operation::ChangeLimits(change) => self.change_limits(change),
            Operation::Refound(refound) => Ok(self.refound(refound)),
            Operation::Open => self.open(),
            Operation::ChangeAccess(change) => self.change_access(change),
            Operation::Hold(hold) => self.hold(hold),
            Operation::EndHold(end) => self.end_hold(end),
            Operation::RaiseCounters(raise) => Ok(self.raise_counters(*raise)),
            Operation::ShortenQuiet(shorten) => Ok(self.shorten_quiet(shorten.until)),
        });
        self.hand_over();
        outcome.unwrap_or_else(Outcome::Refused)
    }

    /// Checks what holds for every command.
    fn admit(&mut self, command: &Command) -> Result<(), Refusal> {
        let founds = matches!(command.operation, Operation::Found(_) | Operation::Refound(_));
        let is_founded = self.tables.header.cluster.is_some();
        if !is_founded && !founds {
            return Err(Refusal::NotFounded);
        }
        let now = self.now();
        if let Some(not_after) = command.not_after
            && now > not_after
        {
            return Err(Refusal::TooLate { not_after, now });
        }
        let (needed, level) = (command.operation.level(), self.level());
        // Before the founding no level is in force.
        if needed > level && is_founded {
            return Err(Refusal::Level { needed, level });
        }
        self.check_caller(command)
    }

    fn emit(&mut self, namespace: Arc<str>, kind: EventKind) {
        let index = self.tables.header.applied.map_or(0, |entry| entry.index);
        let ordinal = u32::try_from(self.events.len()).expect("an entry has fewer than 2^32 events");
        let revision = Revision { index, ordinal };
        self.events.push(Event { revision, at: self.now(), namespace, kind });
    }
}
