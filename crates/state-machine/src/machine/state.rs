//! The state machine: the replicated state, plus scratch state used while applying an entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::bounds::Bounds;
use crate::tables::keys::LockKey;
use crate::tables::owners::PrincipalId;
use crate::tables::schema::Tables;
use crate::{ApplyStats, ClusterId, EntryId, Event, EventKind, LogTime, Revision};

/// The identity of the client that sent a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ClientIdentity {
    /// A client without an access token while tokens are optional. May do everything except manage access.
    #[default]
    Anonymous,
    /// A client without an access token while tokens are required.
    Unauthenticated,
    ClusterSecret,
    Principal(PrincipalId),
}

/// The replicated state machine.
#[derive(Debug, Default)]
pub struct StateMachine {
    pub(super) tables: Tables,
    pub(super) bounds: Bounds,
    /// Locks that may have become grantable to a waiter.
    pub(super) freed_locks: BTreeSet<LockKey>,
    /// The current entry's remaining side-effect budget. See [`crate::SIDE_EFFECTS_PER_ENTRY_MAX`].
    pub(super) side_effects_left: usize,
    /// The current entry's remaining budget for adjusting waiters to stored limits. It is separate from
    /// `side_effects_left`, so that a large pool does not postpone the grants of all other locks.
    pub(super) adjustments_left: usize,
    /// The current entry's remaining deadlock search budget. See [`crate::DEADLOCK_STEPS_PER_ENTRY_MAX`].
    pub(super) deadlock_steps_left: usize,
    /// The current entry's remaining byte budget for holder lists. See [`crate::HOLDER_LIST_BYTES_PER_ENTRY_MAX`].
    pub(super) holder_list_bytes_left: usize,
    /// The sender of the current command.
    pub(super) identity: ClientIdentity,
    /// The exit status of the current command, if that is a release that has one.
    pub(super) exit_status: Option<i32>,
    /// The events emitted so far by the current entry.
    pub(super) events: Vec<Event>,
    /// True while an entry is being applied. Remains true if `apply` panics.
    pub(super) is_applying: bool,
    /// Used only for metrics.
    pub(super) stats: ApplyStats,
    /// See [`Self::event_revision_bound`]. Not part of the replicated state, because a node that installed a snapshot
    /// has only an upper bound.
    pub(super) event_revision_bound: Revision,
}

impl StateMachine {
    /// Creates an empty state that has not been bootstrapped.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Overrides the built-in bounds so that tests can reach them. All nodes of a cluster must use the same bounds.
    #[must_use]
    pub fn with_bounds(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    /// Returns false if `apply` has panicked. The state then differs from that of every other node and must not be
    /// persisted or sent.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        !self.is_applying
    }

    /// Sets whether subsequent entries are counted in [`Self::stats`].
    pub fn set_stats_enabled(&mut self, enabled: bool) {
        self.stats.enabled = enabled;
    }

    /// Returns the statistics collected since this state machine was created.
    #[must_use]
    pub fn stats(&self) -> &ApplyStats {
        &self.stats
    }

    /// Returns the last applied entry.
    #[must_use]
    pub fn last_applied(&self) -> Option<EntryId> {
        self.tables.header().last_applied
    }

    /// Returns an upper bound on the revisions of all events up to the last applied entry. This is the revision of the
    /// newest event if available. For a state built from rows, it is the end of the last entry that they include.
    #[must_use]
    pub fn event_revision_bound(&self) -> Revision {
        self.event_revision_bound
    }

    /// Returns the latest membership and the entry that recorded it.
    #[must_use]
    pub fn membership(&self) -> Option<(EntryId, &[u8])> {
        self.tables.header().membership.as_ref().map(|(entry, encoded)| (*entry, encoded.as_slice()))
    }

    /// Returns the current log time.
    #[must_use]
    pub fn now(&self) -> LogTime {
        self.tables.now()
    }

    /// Returns the cluster id, or `None` before the bootstrap.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.tables.header().cluster
    }

    /// Returns the current format level.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.tables.header().level
    }

    /// Returns the sum, modulo 2^128, of the hashes of all rows, including the header. The hash function uses a fixed
    /// key.
    pub fn state_hash(&mut self) -> u128 {
        self.tables.state_hash()
    }

    /// Like `state_hash`, but does not cache the hashes that it computes.
    #[must_use]
    pub fn peek_state_hash(&self) -> u128 {
        self.tables.peek_state_hash()
    }

    pub(super) fn consume_side_effect_budget(&mut self, count: usize) {
        self.side_effects_left = self.side_effects_left.saturating_sub(count);
    }

    pub(super) fn emit_event(&mut self, namespace: Arc<str>, kind: EventKind) {
        let index = self.tables.header().last_applied.map_or(0, |entry| entry.index);
        let ordinal = u32::try_from(self.events.len()).expect("an entry has fewer than 2^32 events");
        let revision = Revision { index, ordinal };
        self.events.push(Event { revision, time: self.now(), namespace, kind });
    }
}

/// Direct access to the tables, so that their tests can corrupt them.
#[cfg(test)]
impl StateMachine {
    pub(crate) fn tables(&self) -> &Tables {
        &self.tables
    }

    pub(crate) fn tables_mut(&mut self) -> &mut Tables {
        &mut self.tables
    }
}
