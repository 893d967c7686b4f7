//! Converts the state to and from rows for checkpoints and snapshots.

use super::state::StateMachine;
use crate::tables::change_tracker::ChangedRows;
use crate::tables::keys::request_page;
use crate::tables::schema::Tables;
use crate::{EntryId, HEADER_KEY, RestoreError, Revision};

/// A changed row to be written to the checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowChange {
    /// A one-byte table tag followed by the key within the table.
    pub key: Vec<u8>,
    /// The encoded row, or `None` if the row was removed.
    pub value: Option<Vec<u8>>,
}

/// The rows that changed since changes were last taken. Always includes the header row, which holds the applied entry,
/// membership, log time, counters, format level, limits and state hash.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The rows, sorted by key.
    pub rows: Vec<RowChange>,
    /// The last applied entry reflected in these rows.
    pub last_applied: Option<EntryId>,
    /// See [`StateMachine::event_revision_bound`].
    pub event_revision_bound: Revision,
    /// See [`StateMachine::stored_bytes`].
    pub stored_bytes: u64,
}

impl Changes {
    /// Returns the number of changed request rows that are the only change on their checkpoint page. Such rows are
    /// expensive to write. They are typical of holds, whose request ids are random.
    #[must_use]
    pub fn lone_request_row_count(&self) -> usize {
        let same_page = |one: &RowChange, next: &RowChange| request_page(&one.key) == request_page(&next.key);
        self.rows.chunk_by(same_page).filter(|rows| rows.len() == 1 && request_page(&rows[0].key).is_some()).count()
    }
}

/// Changed rows that have been taken from the state but not yet sorted.
#[derive(Debug)]
pub struct UnsortedChanges {
    header: Vec<u8>,
    rows: ChangedRows,
    last_applied: Option<EntryId>,
    event_revision_bound: Revision,
    stored_bytes: u64,
}

impl UnsortedChanges {
    /// Sorts the rows by key, with the header first.
    #[must_use]
    pub fn into_changes(self) -> Changes {
        let header = RowChange { key: HEADER_KEY.to_vec(), value: Some(self.header) };
        let rows = self.rows.into_rows().map(|(key, value)| RowChange { key, value });
        let rows = std::iter::once(header).chain(rows).collect();
        let Self { last_applied, event_revision_bound, stored_bytes, .. } = self;
        Changes { rows, last_applied, event_revision_bound, stored_bytes }
    }
}

impl StateMachine {
    /// Takes the rows that changed since the last call, sorted by key with the header first.
    pub fn take_changes(&mut self) -> Changes {
        self.take_unsorted_changes().into_changes()
    }

    /// Like `take_changes`, but defers sorting so that it does not block access to the state.
    pub fn take_unsorted_changes(&mut self) -> UnsortedChanges {
        let rows = self.tables.take_changed_rows();
        let header = self.tables.header_row();
        let stored_bytes = self.stored_bytes();
        UnsortedChanges {
            header,
            rows,
            last_applied: self.last_applied(),
            event_revision_bound: self.event_revision_bound,
            stored_bytes,
        }
    }

    /// Returns the number of rows changed since the last [`Self::take_changes`], excluding the header and rows that
    /// were both inserted and deleted in that time. Cheap to call.
    #[must_use]
    pub fn changed_row_count(&self) -> usize {
        self.tables.tracker().changed_row_count()
    }

    /// Returns the approximate size of the rows in a checkpoint or snapshot, in bytes. Cheap to call. Excludes changes
    /// since the last [`Self::take_changes`] or [`Self::state_hash`].
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.tables.tracker().total_bytes()
    }

    /// Returns all rows in snapshot order, header first.
    #[must_use]
    pub fn to_rows(&mut self) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.iter_rows().collect()
    }

    pub(crate) fn iter_rows(&mut self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.tables.rows()
    }

    /// Builds the state from rows sorted by key, and verifies the state hash. The new state has no pending checkpoint
    /// changes.
    pub fn from_rows(rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<Self, RestoreError> {
        let tables = Tables::from_rows(rows)?;
        let last_revision_of = |entry: EntryId| Revision { index: entry.index, ordinal: u32::MAX };
        let event_revision_bound = tables.header().last_applied.map(last_revision_of).unwrap_or_default();
        Ok(Self { tables, event_revision_bound, ..Self::default() })
    }

    /// Restores the newest event revision, which a checkpoint stores separately from the rows.
    pub(crate) fn set_event_revision_bound(&mut self, newest: Revision) {
        self.event_revision_bound = newest;
    }
}
