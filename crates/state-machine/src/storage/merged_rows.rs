//! The current rows of a checkpoint that has a backlog: the rows of its base with the changes applied.

use std::cmp::Ordering;
use std::mem::swap;
use std::path::PathBuf;

use super::backlog::Base;
use super::checkpoint::Rows;
use super::packed_changes::MergedChanges;
use super::snapshot_format::{FileRow, Reader};
use super::{Checkpoint, SnapshotError};
use crate::RestoreError;

/// Every failure to read a base snapshot is reported as [`SnapshotError::Damaged`].
pub(super) struct MergedRows<'a> {
    checkpoint: &'a Checkpoint,
    source: Source<'a>,
    changes: MergedChanges,
    /// The next row of the source. None after its last row.
    next: Option<(Vec<u8>, Vec<u8>)>,
}

enum Source<'a> {
    Checkpoint(Rows<'a>),
    Snapshot(Box<Reader>),
}

impl<'a> MergedRows<'a> {
    pub(super) fn new(
        checkpoint: &'a Checkpoint,
        base: Option<Base>,
        changes: MergedChanges,
    ) -> Result<Self, SnapshotError> {
        let source = match base {
            None => Source::Checkpoint(checkpoint.load_rows()?),
            Some(Base { path, file }) => Source::Snapshot(Box::new(Reader::rewind(&path, file).map_err(as_damage)?.0)),
        };
        let mut rows = Self { checkpoint, source, changes, next: Some(Default::default()) };
        rows.advance_source()?;
        Ok(rows)
    }

    /// Reads the next row into the buffers. Returns false after the last one.
    pub(super) fn row(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<bool, SnapshotError> {
        loop {
            let change = self.changes.peek();
            let order = match (&self.next, change) {
                (None, None) => return Ok(false),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((next_key, _)), Some((changed_key, _))) => next_key.as_slice().cmp(changed_key),
            };
            if let (Ordering::Less, Some((next_key, next_value))) = (order, &mut self.next) {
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

    /// The remaining rows. The caller must stop at the first error.
    pub(super) fn into_rows(mut self) -> impl Iterator<Item = FileRow> {
        std::iter::from_fn(move || {
            let (mut key, mut value) = (Vec::new(), Vec::new());
            self.row(&mut key, &mut value).map(|found| found.then_some((key, value))).transpose()
        })
    }

    /// The error for rows that are not a valid state. It names the base.
    pub(super) fn invalid(&self, error: RestoreError) -> SnapshotError {
        match &self.source {
            Source::Checkpoint(_) => self.checkpoint.unusable(error).into(),
            Source::Snapshot(reader) => reader.damaged(error.to_string()),
        }
    }

    fn advance_source(&mut self) -> Result<(), SnapshotError> {
        match (&mut self.source, &mut self.next) {
            (_, None) => {}
            (Source::Checkpoint(rows), next) => *next = rows.next().transpose()?,
            (Source::Snapshot(reader), Some((key, value))) => {
                if !reader.row(key, value).map_err(as_damage)? {
                    self.next = None;
                }
            }
        }
        Ok(())
    }
}

fn as_damage(error: SnapshotError) -> SnapshotError {
    let damaged = |path: PathBuf, problem| SnapshotError::Damaged { path, problem };
    match error {
        SnapshotError::Io { path, source } => damaged(path, source.to_string()),
        SnapshotError::Version { path, found, .. } => damaged(path, format!("unexpected format version {found}")),
        other => other,
    }
}
