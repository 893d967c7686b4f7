//! The current rows of a checkpoint that has a backlog: the rows of its base with the changes applied.

use std::cmp::Ordering;
use std::mem::swap;

use super::backlog::BaseSnapshot;
use super::checkpoint::CheckpointRows;
use super::packed_changes::MergedChanges;
use super::snapshot_format::{RowResult, SnapshotReader};
use super::{Checkpoint, SnapshotError};
use crate::RestoreError;

/// A reader that merges the base rows with the backlog's changes, in key order. Every failure to read a base snapshot
/// is reported as [`SnapshotError::Corrupt`].
pub(super) struct MergedRows<'a> {
    checkpoint: &'a Checkpoint,
    source: RowSource<'a>,
    changes: MergedChanges,
    /// The next row of the source, or `None` once the source is exhausted.
    next_row: Option<(Vec<u8>, Vec<u8>)>,
}

enum RowSource<'a> {
    Checkpoint(CheckpointRows<'a>),
    Snapshot(Box<SnapshotReader>),
}

impl<'a> MergedRows<'a> {
    pub(super) fn new(
        checkpoint: &'a Checkpoint,
        base: Option<BaseSnapshot>,
        changes: MergedChanges,
    ) -> Result<Self, SnapshotError> {
        let source = match base {
            None => RowSource::Checkpoint(checkpoint.load_rows()?),
            Some(BaseSnapshot { path, file }) => {
                RowSource::Snapshot(Box::new(SnapshotReader::from_file(&path, file).map_err(into_corrupt_error)?.0))
            }
        };
        let mut rows = Self { checkpoint, source, changes, next_row: Some(Default::default()) };
        rows.advance_source()?;
        Ok(rows)
    }

    /// Reads the next row into the buffers. Returns false after the last one.
    pub(super) fn read_row(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<bool, SnapshotError> {
        loop {
            let change = self.changes.peek();
            let order = match (&self.next_row, change) {
                (None, None) => return Ok(false),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((next_key, _)), Some((changed_key, _))) => next_key.as_slice().cmp(changed_key),
            };
            if let (Ordering::Less, Some((next_key, next_value))) = (order, &mut self.next_row) {
                swap(key, next_key);
                swap(value, next_value);
                self.advance_source()?;
                return Ok(true);
            }
            let written = change.and_then(|(key, value)| Some((key, value?)));
            let is_written = written.is_some();
            if let Some((changed_key, changed_value)) = written {
                changed_key.clone_into(key);
                changed_value.clone_into(value);
            }
            self.changes.advance();
            if order.is_eq() {
                self.advance_source()?;
            }
            if is_written {
                return Ok(true);
            }
        }
    }

    /// Iterates over the remaining rows. The caller must stop at the first error.
    pub(super) fn into_rows(mut self) -> impl Iterator<Item = RowResult> {
        std::iter::from_fn(move || {
            let (mut key, mut value) = (Vec::new(), Vec::new());
            self.read_row(&mut key, &mut value).map(|found| found.then_some((key, value))).transpose()
        })
    }

    /// Builds the error for rows that are not a valid state, attributing it to the base.
    pub(super) fn invalid_state_error(&self, error: RestoreError) -> SnapshotError {
        match &self.source {
            RowSource::Checkpoint(_) => self.checkpoint.restore_error(error).into(),
            RowSource::Snapshot(reader) => reader.corrupt_error(error.to_string()),
        }
    }

    fn advance_source(&mut self) -> Result<(), SnapshotError> {
        match (&mut self.source, &mut self.next_row) {
            (_, None) => {}
            (RowSource::Checkpoint(rows), next) => *next = rows.next().transpose()?,
            (RowSource::Snapshot(reader), Some((key, value))) => {
                if !reader.read_row(key, value).map_err(into_corrupt_error)? {
                    self.next_row = None;
                }
            }
        }
        Ok(())
    }
}

fn into_corrupt_error(error: SnapshotError) -> SnapshotError {
    let corrupt = |path, problem| SnapshotError::Corrupt { path, problem };
    match error {
        SnapshotError::Io { path, source } => corrupt(path, source.to_string()),
        SnapshotError::UnsupportedVersion { path, found, .. } => {
            corrupt(path, format!("unexpected format version {found}"))
        }
        other => other,
    }
}
