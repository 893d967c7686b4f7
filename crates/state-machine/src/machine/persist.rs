//! The state as rows for checkpoints and snapshots, and back.

use super::state::StateMachine;
use crate::tables::change_tracker::ChangedRows;
use crate::tables::keys::request_page;
use crate::tables::schema::Tables;
use crate::{EntryId, HEADER_KEY, RestoreError, Revision};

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

impl Changes {
    /// How many changed requests share their page of the checkpoint with no other changed row. These are expensive to
    /// write. The requests of holds are scattered like this, because their ids are random.
    #[must_use]
    pub fn scattered_request_count(&self) -> usize {
        let same_page = |one: &RowChange, next: &RowChange| request_page(&one.key) == request_page(&next.key);
        self.rows.chunk_by(same_page).filter(|rows| rows.len() == 1 && request_page(&rows[0].key).is_some()).count()
    }
}

/// Rows that were taken from the tables and are not sorted yet.
#[derive(Debug)]
pub struct UnsortedChanges {
    header: Vec<u8>,
    rows: ChangedRows,
    applied: Option<EntryId>,
    newest_event: Revision,
    stored_bytes: u64,
}

impl UnsortedChanges {
    /// In key order, the header first.
    #[must_use]
    pub fn into_changes(self) -> Changes {
        let header = RowChange { key: HEADER_KEY.to_vec(), value: Some(self.header) };
        let rows = self.rows.into_rows().map(|(key, value)| RowChange { key, value });
        let rows = std::iter::once(header).chain(rows).collect();
        let Self { applied, newest_event, stored_bytes, .. } = self;
        Changes { rows, applied, newest_event, stored_bytes }
    }
}

impl StateMachine {
    /// Takes the rows that changed since the last call, in key order, the header first.
    pub fn take_changes(&mut self) -> Changes {
        self.take_unsorted_changes().into_changes()
    }

    /// The same, but the rows are sorted later, when no caller has to wait for the tables.
    pub fn take_unsorted_changes(&mut self) -> UnsortedChanges {
        let rows = self.tables.take_changed_rows();
        UnsortedChanges {
            header: self.tables.header_row(),
            rows,
            applied: self.applied(),
            newest_event: self.newest_event,
            stored_bytes: self.stored_bytes(),
        }
    }

    /// How many rows changed since the last [`Self::take_changes`], without the header and without those that came and
    /// went in between. This is cheap.
    #[must_use]
    pub fn changed_row_count(&self) -> usize {
        self.tables.changed_row_count()
    }

    /// About how many bytes the rows take in a checkpoint or a snapshot. This is cheap. It leaves out what changed since
    /// the last [`Self::take_changes`] or [`Self::state_hash`].
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.tables.stored_bytes()
    }

    /// Every row, header first, as a snapshot contains them.
    #[must_use]
    pub fn rows(&mut self) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.iter_rows().collect()
    }

    pub(crate) fn iter_rows(&mut self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.tables.rows()
    }

    /// Builds the tables from rows in key order, and checks their hash. Afterwards no change waits for the checkpoint.
    pub fn from_rows(rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<Self, RestoreError> {
        let tables = Tables::from_rows(rows)?;
        let last_revision_of = |entry: EntryId| Revision { index: entry.index, ordinal: u32::MAX };
        let newest_event = tables.header().applied.map(last_revision_of).unwrap_or_default();
        Ok(Self { tables, newest_event, ..Self::default() })
    }

    /// Takes over what a checkpoint has noted beside the rows.
    pub(crate) fn set_newest_event(&mut self, newest: Revision) {
        self.newest_event = newest;
    }
}
