//! The state machine: the tables, and what it notes while it applies an entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::bounds::Bounds;
use crate::tables::keys::LockKey;
use crate::tables::owners::PrincipalId;
use crate::tables::schema::Tables;
use crate::{ApplyStats, ClusterId, EntryId, Event, EventKind, LogTime, Revision};

/// Who calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ClientIdentity {
    /// Somebody without a name, who needs none. It may do everything but change access.
    #[default]
    Anonymous,
    /// Somebody without a name, while everybody needs a token.
    Unauthenticated,
    Secret,
    Principal(PrincipalId),
}

/// The replicated tables.
#[derive(Debug, Default)]
pub struct StateMachine {
    pub(super) tables: Tables,
    pub(super) bounds: Bounds,
    /// Locks that a waiter may be able to take now.
    pub(super) freed_locks: BTreeSet<LockKey>,
    /// How many more side effects this entry may have: see [`crate::SIDE_EFFECTS_PER_ENTRY_MAX`].
    pub(super) side_effects_left: usize,
    /// How many more steps the deadlock searches of this entry may take: see [`crate::DEADLOCK_STEPS_PER_ENTRY_MAX`].
    pub(super) deadlock_steps_left: usize,
    /// How many more bytes the refusals of this entry may say of holders: see [`crate::HOLDER_LIST_BYTES_PER_ENTRY_MAX`].
    pub(super) holder_list_bytes_left: usize,
    /// Who sent the command that runs.
    pub(super) identity: ClientIdentity,
    /// Events of the entry that is being applied.
    pub(super) events: Vec<Event>,
    /// An entry is being applied. This stays true if that panics.
    pub(super) applying: bool,
    /// For metrics. Nothing else depends on it.
    pub(super) stats: ApplyStats,
    /// See [`Self::newest_event`]. This is no part of the tables, because a node that was sent a snapshot knows less.
    pub(super) newest_event: Revision,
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

    /// False once an entry has panicked while it was applied. The tables are then in a state that no other node has, so
    /// they must not be kept or sent.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        !self.applying
    }

    /// Whether the entries from here on count in [`Self::stats`].
    pub fn set_stats_enabled(&mut self, enabled: bool) {
        self.stats.enabled = enabled;
    }

    /// What was counted since this state was made.
    #[must_use]
    pub fn stats(&self) -> &ApplyStats {
        &self.stats
    }

    /// The last applied entry.
    #[must_use]
    pub fn applied(&self) -> Option<EntryId> {
        self.tables.header().applied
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
        self.tables.header().membership.as_ref().map(|(entry, encoded)| (*entry, encoded.as_slice()))
    }

    /// Log time.
    #[must_use]
    pub fn now(&self) -> LogTime {
        self.tables.now()
    }

    /// The id of the cluster, once it is founded.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.tables.header().cluster
    }

    /// The format level in force.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.tables.header().level
    }

    /// The sum, modulo 2^128, of the hashes of all rows, header included. The hash function has a fixed key.
    pub fn state_hash(&mut self) -> u128 {
        self.tables.state_hash()
    }

    /// The same without changing anything. What it computes is not kept.
    #[must_use]
    pub fn peek_state_hash(&self) -> u128 {
        self.tables.peek_state_hash()
    }

    pub(super) fn consume_side_effect_budget(&mut self, count: usize) {
        self.side_effects_left = self.side_effects_left.saturating_sub(count);
    }

    pub(super) fn emit(&mut self, namespace: Arc<str>, kind: EventKind) {
        let index = self.tables.header().applied.map_or(0, |entry| entry.index);
        let ordinal = u32::try_from(self.events.len()).expect("an entry has fewer than 2^32 events");
        let revision = Revision { index, ordinal };
        self.events.push(Event { revision, at: self.now(), namespace, kind });
    }
}

/// Lets the tests of the tables damage them.
#[cfg(test)]
impl StateMachine {
    pub(crate) fn tables(&self) -> &Tables {
        &self.tables
    }

    pub(crate) fn tables_mut(&mut self) -> &mut Tables {
        &mut self.tables
    }
}
