//! Snapshot files, which contain a magic number, format version, cluster ID, log ID, membership, rows and a CRC.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use leasehold_failpoints::failpoint;

use super::backlog::BaseSnapshot;
use super::files::ignore_not_found;
use super::merged_rows::MergedRows;
use super::snapshot_format::{RowResult, SnapshotReader, SnapshotWriter, StoredSnapshotHeader};
use super::temporary_file::TemporaryFile;
use super::{Checkpoint, SnapshotError, SnapshotHeader, file_removal};
use crate::{ClusterId, EntryId, HEADER_KEY, HashVerifier, RestoreError, StateHeader, StateMachine, decode_header};

/// Snapshot file names have the log index and term between this prefix and the suffix, so they sort by log position.
pub(super) const FILE_PREFIX: &str = "snapshot-";
const FILE_SUFFIX: &str = ".snap";

/// A snapshot file that has been fully validated.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    pub path: PathBuf,
    pub header: SnapshotHeader,
    /// Size in bytes.
    pub size_bytes: u64,
    /// Set for a received snapshot that has not been persisted yet.
    pub(super) temp_file: Option<Arc<TemporaryFile>>,
}

impl Checkpoint {
    /// Replaces the checkpoint by streaming the rows of a snapshot file. A crash has the same effect as in
    /// [`Self::replace`].
    pub fn install(&self, snapshot: &SnapshotFile) -> Result<(), SnapshotError> {
        let (_, rows) = snapshot.read_rows()?;
        self.try_replace(rows)
    }
}

impl SnapshotFile {
    /// Writes a snapshot of the checkpoint to a new file in `dir`, pinning the checkpoint meanwhile. Returns `None` if
    /// there is nothing to write.
    ///
    /// The file gets its final name once it is complete and durable. The write fails if the rows do not match the
    /// recorded state hash, because the log is purged after a snapshot. The checkpoint is also flushed, so that a power
    /// failure cannot leave it older than the snapshot. Older snapshots remain until [`Self::remove_older`].
    ///
    /// The snapshot includes the backlog. [`SnapshotError::Corrupt`] means that the backlog's base snapshot cannot be
    /// read; recover with [`Self::write_from_state`] and [`Checkpoint::defer_install`].
    pub fn write(dir: &Path, checkpoint: &Checkpoint) -> Result<Option<Self>, SnapshotError> {
        let pin = checkpoint.pin();
        if checkpoint.has_backlog() {
            return Self::write_from_backlog(dir, checkpoint).map(Some);
        }
        let Some(header) = pin.header()? else { return Ok(None) };
        let mut builder = SnapshotBuilder::create(dir, header)?;
        let mut verifier = HashVerifier::default();
        for row in pin.rows()? {
            let (key, value) = row?;
            verifier.add_row(&key, &value).map_err(|error| checkpoint.restore_error(error))?;
            builder.write_row(&key, &value)?;
        }
        verifier.finish().map_err(|error| checkpoint.restore_error(error))?;
        drop(pin);
        let snapshot = builder.finish()?;
        checkpoint.flush()?;
        Ok(Some(snapshot))
    }

    /// Merges the backlog with its base and makes the result the new base. The caller must have pinned the checkpoint.
    fn write_from_backlog(dir: &Path, checkpoint: &Checkpoint) -> Result<Self, SnapshotError> {
        let (guard, base, changes) = checkpoint.backlog().begin_read();
        let mut rows = MergedRows::new(checkpoint, base, changes)?;
        let (mut key, mut value) = (Vec::new(), Vec::new());
        if !rows.read_row(&mut key, &mut value)? || key != HEADER_KEY {
            return Err(rows.invalid_state_error(RestoreError::MissingHeader));
        }
        let header = decode_header(&value)
            .map_err(|source| rows.invalid_state_error(RestoreError::InvalidRow { key: key.clone(), source }))?;
        let mut builder = SnapshotBuilder::create(dir, header.into())?;
        let mut verifier = HashVerifier::default();
        loop {
            verifier.add_row(&key, &value).map_err(|error| rows.invalid_state_error(error))?;
            builder.write_row(&key, &value)?;
            if !rows.read_row(&mut key, &mut value)? {
                break;
            }
        }
        verifier.finish().map_err(|error| rows.invalid_state_error(error))?;
        let snapshot = builder.finish()?;
        match BaseSnapshot::open(&snapshot.path) {
            Ok(base) => guard.rebase(Some(base)),
            // The backlog is still valid with its old base.
            Err(error) => tracing::warn!(%error, "cannot reopen a new snapshot: keeping the checkpoint backlog"),
        }
        Ok(snapshot)
    }

    /// Writes a snapshot of the in-memory state.
    pub fn write_from_state(dir: &Path, state: &mut StateMachine) -> Result<Self, SnapshotError> {
        let mut builder = SnapshotBuilder::create(dir, StoredSnapshotHeader::from_state(state))?;
        for (key, value) in state.iter_rows() {
            builder.write_row(&key, &value)?;
        }
        builder.finish()
    }

    /// Opens a snapshot and validates the whole file in one streaming pass.
    pub fn open(path: &Path) -> Result<Self, SnapshotError> {
        let (mut reader, header) = SnapshotReader::open(path)?;
        let (mut key, mut value) = (Vec::new(), Vec::new());
        while reader.read_row(&mut key, &mut value)? {}
        let header = header.with_row_count(reader.row_count);
        Ok(Self { path: path.to_owned(), header, size_bytes: reader.bytes_read, temp_file: None })
    }

    /// Returns the newest valid snapshot in `dir`, if any, and removes files left by interrupted writes.
    ///
    /// Corrupt snapshots are logged and skipped; they cause an error only if no valid one remains. The caller must
    /// check that its log reaches back to the returned snapshot. An unsupported format version is an error.
    pub fn open_newest(dir: &Path) -> Result<Option<Self>, SnapshotError> {
        let mut files = list_snapshots(dir)?;
        ignore_not_found(TemporaryFile::remove_stale(dir, FILE_PREFIX)).map_err(io_error(dir))?;
        files.sort_unstable();
        let mut corrupt = None;
        for (position, path) in files.into_iter().rev() {
            match Self::open_expecting(position, &path) {
                Ok(snapshot) => return Ok(Some(snapshot)),
                Err(error @ SnapshotError::Corrupt { .. }) => {
                    tracing::warn!(path = %path.display(), %error, "ignoring a snapshot");
                    corrupt = corrupt.or(Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        corrupt.map_or(Ok(None), Err)
    }

    /// Durably renames a received snapshot to its final name. Otherwise the file is removed when the last clone of
    /// `self` is dropped.
    pub fn persist(mut self) -> Result<Self, SnapshotError> {
        if let Some(temporary) = self.temp_file.take() {
            let path = self.path.with_file_name(file_name(self.header.last_entry));
            temporary.rename(&path).map_err(io_error(&path))?;
            self.path = path;
        }
        Ok(self)
    }

    /// Loads the state from the snapshot.
    pub fn load(&self) -> Result<StateMachine, SnapshotError> {
        failpoint!("snapshot::load::before").map_err(|error| io_error(&self.path)(error))?;
        let (header, rows) = self.read_rows()?;
        let mut failed = None;
        let state = StateMachine::from_rows(rows.map_while(|row| row.map_err(|error| failed = Some(error)).ok()));
        if let Some(error) = failed {
            return Err(error);
        }
        let corrupt = |problem| SnapshotError::Corrupt { path: self.path.clone(), problem };
        let state = state.map_err(|error| corrupt(error.to_string()))?;
        if StoredSnapshotHeader::from_state(&state) != header {
            return Err(corrupt("its header does not match its rows".to_owned()));
        }
        Ok(state)
    }

    /// Reads only the header row, because this build may not support the format of the others.
    pub fn state_header(&self) -> Result<StateHeader, SnapshotError> {
        let corrupt = |problem| SnapshotError::Corrupt { path: self.path.clone(), problem };
        let (_, mut rows) = self.read_rows()?;
        match rows.next().transpose()? {
            Some((key, value)) if key == HEADER_KEY => {
                decode_header(&value).map_err(|error| corrupt(format!("its header row: {error}")))
            }
            _ => Err(corrupt("it does not begin with the header row".to_owned())),
        }
    }

    /// Fails if the snapshot belongs to another cluster.
    pub fn check_cluster(&self, expected: ClusterId) -> Result<(), SnapshotError> {
        if self.header.cluster == Some(expected) {
            return Ok(());
        }
        Err(SnapshotError::WrongCluster { path: self.path.clone(), found: self.header.cluster, expected })
    }

    /// Opens the file for sending. It stays fully readable even if it is removed concurrently.
    pub fn open_reader(&self) -> Result<File, SnapshotError> {
        file_removal::open_shared(&self.path).map_err(io_error(&self.path))
    }

    /// Removes all snapshots in `dir` that are older than `self`, including corrupt ones.
    pub fn remove_older(&self, dir: &Path) -> Result<(), SnapshotError> {
        let own_position = snapshot_position(self.header.last_entry);
        for (position, path) in list_snapshots(dir)? {
            if position < own_position {
                failpoint!("snapshot::remove::before").map_err(|error| io_error(&path)(error))?;
                file_removal::remove(&path).map_err(io_error(&path))?;
                failpoint!("snapshot::remove::after").map_err(|error| io_error(&path)(error))?;
            }
        }
        Ok(())
    }

    /// Removes all snapshots in `dir`.
    pub fn remove_all(dir: &Path) -> Result<(), SnapshotError> {
        for (_, path) in list_snapshots(dir)? {
            file_removal::remove(&path).map_err(io_error(&path))?;
        }
        Ok(())
    }

    /// Returns the header and the rows. The file is only known to be intact once the iterator has finished without an
    /// error.
    pub(super) fn read_rows(
        &self,
    ) -> Result<(StoredSnapshotHeader, impl Iterator<Item = RowResult> + use<>), SnapshotError> {
        let (reader, header) = SnapshotReader::open(&self.path)?;
        Ok((header, reader.into_rows()))
    }

    fn open_expecting(expected: SnapshotPosition, path: &Path) -> Result<Self, SnapshotError> {
        let snapshot = Self::open(path)?;
        let (index, term) = snapshot_position(snapshot.header.last_entry);
        if (index, term) != expected {
            let problem = format!("its last log entry (index {index}, term {term}) does not match its file name");
            return Err(SnapshotError::Corrupt { path: path.to_owned(), problem });
        }
        Ok(snapshot)
    }
}

pub(super) struct SnapshotBuilder {
    dir: PathBuf,
    header: StoredSnapshotHeader,
    writer: SnapshotWriter,
    temp_file: TemporaryFile,
}

impl SnapshotBuilder {
    pub(super) fn create(dir: &Path, header: StoredSnapshotHeader) -> Result<Self, SnapshotError> {
        let (temp_file, file) = TemporaryFile::create(dir, FILE_PREFIX).map_err(io_error(dir))?;
        let writer = SnapshotWriter::new(file, &header).map_err(io_error(temp_file.path()))?;
        Ok(Self { dir: dir.to_owned(), header, writer, temp_file })
    }

    pub(super) fn write_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), SnapshotError> {
        let written = failpoint!("snapshot::row::before").and_then(|()| self.writer.write_row(key, value));
        written.map_err(io_error(self.temp_file.path()))
    }

    pub(super) fn finish(self) -> Result<SnapshotFile, SnapshotError> {
        let Self { dir, header, writer, temp_file } = self;
        let finished = failpoint!("snapshot::end::before").and_then(|()| writer.finish());
        let (file, rows, size_bytes) = finished.map_err(io_error(temp_file.path()))?;
        drop(file);
        let path = dir.join(file_name(header.last_entry));
        temp_file.sync().and_then(|()| temp_file.rename(&path)).map_err(io_error(&path))?;
        Ok(SnapshotFile { path, header: header.with_row_count(rows), size_bytes, temp_file: None })
    }
}

/// Log index and term, by which snapshots are ordered.
type SnapshotPosition = (u64, u64);

fn snapshot_position(last: Option<EntryId>) -> SnapshotPosition {
    last.map_or((0, 0), |last| (last.index, last.leader.term))
}

pub(super) fn file_name(last: Option<EntryId>) -> String {
    let (index, term) = snapshot_position(last);
    format!("{FILE_PREFIX}{index:020}-{term:020}{FILE_SUFFIX}")
}

fn parse_file_name(name: &str) -> Option<SnapshotPosition> {
    let (index, term) = name.strip_prefix(FILE_PREFIX)?.strip_suffix(FILE_SUFFIX)?.split_once('-')?;
    Some((index.parse().ok()?, term.parse().ok()?))
}

fn list_snapshots(dir: &Path) -> Result<Vec<(SnapshotPosition, PathBuf)>, SnapshotError> {
    let Some(entries) = ignore_not_found(std::fs::read_dir(dir)).map_err(io_error(dir))? else { return Ok(Vec::new()) };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry.map_err(io_error(dir))?.path();
        if let Some(position) = path.file_name().and_then(|name| name.to_str()).and_then(parse_file_name) {
            files.push((position, path));
        }
    }
    Ok(files)
}

pub(super) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
    let path = path.to_owned();
    |source| SnapshotError::Io { path, source }
}
