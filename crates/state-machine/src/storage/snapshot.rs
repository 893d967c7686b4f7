//! Snapshot files: magic, format version, cluster id, log id, membership, rows, CRC.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use leasehold_failpoints::failpoint;

use super::backlog::Base;
use super::files::if_found;
use super::merged_rows::MergedRows;
use super::snapshot_format::{FileRow, Head, Reader, Writer};
use super::temporary::TemporaryFile;
use super::{Checkpoint, SnapshotError, SnapshotHead, removal};
use crate::{ClusterId, EntryId, HEADER_KEY, RestoreError, RowsCheck, StateHead, StateMachine, decode_head};

/// Begin and end of the names of snapshot files; log index and term stand between, so that names sort as positions do.
pub(super) const FILE_PREFIX: &str = "snapshot-";
const FILE_SUFFIX: &str = ".snap";

/// A snapshot file that was checked from magic to CRC.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    /// Where it lies.
    pub path: PathBuf,
    /// Its head.
    pub head: SnapshotHead,
    /// Size in bytes.
    pub bytes: u64,
    /// It was received, and has not got its name yet.
    pub(super) unnamed: Option<Arc<TemporaryFile>>,
}

impl Checkpoint {
    /// Replaces everything by the rows of a snapshot file, which are read one by one. A crash has the same effect as in
    /// [`Self::replace`].
    pub fn install(&self, snapshot: &SnapshotFile) -> Result<(), SnapshotError> {
        let (_, rows) = snapshot.rows()?;
        self.replace_all(rows)
    }
}

impl SnapshotFile {
    /// Writes the checkpoint into a new file in `dir`, and holds the checkpoint meanwhile. The file gets its name when
    /// it is complete and durable. If the rows do not have the recorded state hash there is no snapshot, because the
    /// log is purged behind it. The checkpoint is flushed too, so that a power cut does not put it behind the snapshot.
    /// Older snapshots stay until [`Self::remove_older`]. None: there is nothing to write.
    ///
    /// The snapshot includes the backlog. [`SnapshotError::Damaged`] reports that the snapshot on which the backlog is
    /// based cannot be read: use [`Self::write_state`] and [`Checkpoint::defer_install`] then.
    pub fn write(dir: &Path, checkpoint: &Checkpoint) -> Result<Option<Self>, SnapshotError> {
        let hold = checkpoint.hold();
        if checkpoint.has_backlog() {
            return Self::write_backlog(dir, checkpoint).map(Some);
        }
        let Some(head) = hold.head()? else { return Ok(None) };
        let mut new = NewSnapshot::create(dir, head)?;
        let mut check = RowsCheck::default();
        for row in hold.rows()? {
            let (key, value) = row?;
            check.row(&key, &value).map_err(|error| checkpoint.unusable(error))?;
            new.row(&key, &value)?;
        }
        check.finish().map_err(|error| checkpoint.unusable(error))?;
        drop(hold);
        let snapshot = new.finish()?;
        checkpoint.flush()?;
        Ok(Some(snapshot))
    }

    /// Merges the backlog with its base, and makes the result the new base. The caller must hold the checkpoint.
    fn write_backlog(dir: &Path, checkpoint: &Checkpoint) -> Result<Self, SnapshotError> {
        let (reading, base, changes) = checkpoint.backlog().read();
        let mut rows = MergedRows::new(checkpoint, base, changes)?;
        let (mut key, mut value) = (Vec::new(), Vec::new());
        if !rows.row(&mut key, &mut value)? || key != HEADER_KEY {
            return Err(rows.invalid(RestoreError::NoHeader));
        }
        let head =
            decode_head(&value).map_err(|source| rows.invalid(RestoreError::Row { key: key.clone(), source }))?;
        let mut new = NewSnapshot::create(dir, head.into())?;
        let mut check = RowsCheck::default();
        loop {
            check.row(&key, &value).map_err(|error| rows.invalid(error))?;
            new.row(&key, &value)?;
            if !rows.row(&mut key, &mut value)? {
                break;
            }
        }
        check.finish().map_err(|error| rows.invalid(error))?;
        let snapshot = new.finish()?;
        match Base::open(&snapshot.path) {
            Ok(base) => reading.rebase(Some(base)),
            // The backlog is still valid with its old base.
            Err(error) => tracing::warn!(%error, "cannot reopen a new snapshot: keeping the checkpoint backlog"),
        }
        Ok(snapshot)
    }

    /// Writes a snapshot of the state in memory.
    pub fn write_state(dir: &Path, state: &mut StateMachine) -> Result<Self, SnapshotError> {
        let mut new = NewSnapshot::create(dir, Head::of(state))?;
        for (key, value) in state.iter_rows() {
            new.row(&key, &value)?;
        }
        new.finish()
    }

    /// Opens a file and checks all of it (streaming).
    pub fn open(path: &Path) -> Result<Self, SnapshotError> {
        let (mut reader, head) = Reader::open(path)?;
        let (mut key, mut value) = (Vec::new(), Vec::new());
        while reader.row(&mut key, &mut value)? {}
        let head = head.with_rows(reader.rows());
        Ok(Self { path: path.to_owned(), head, bytes: reader.bytes(), unnamed: None })
    }

    /// The newest valid snapshot in `dir`, if there is one. Damaged ones are logged, and are an error only if no valid
    /// one is left. The caller checks that its log reaches back to the snapshot that it gets. A snapshot of another
    /// format version is an error. Files that an interrupted write has left are removed.
    pub fn newest(dir: &Path) -> Result<Option<Self>, SnapshotError> {
        let mut files = list(dir)?;
        if_found(TemporaryFile::remove_left_over(dir, FILE_PREFIX)).map_err(io_error(dir))?;
        files.sort_unstable();
        let mut damaged = None;
        for (position, path) in files.into_iter().rev() {
            match Self::open_at(position, &path) {
                Ok(snapshot) => return Ok(Some(snapshot)),
                Err(error @ SnapshotError::Damaged { .. }) => {
                    tracing::warn!(path = %path.display(), %error, "ignoring a snapshot");
                    damaged = damaged.or(Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        damaged.map_or(Ok(None), Err)
    }

    /// Gives a received snapshot its name, durably. Without a name it is removed with the last copy of `self`.
    pub fn name(mut self) -> Result<Self, SnapshotError> {
        if let Some(temporary) = self.unnamed.take() {
            let path = self.path.with_file_name(file_name(self.head.last));
            temporary.rename(&path).map_err(io_error(&path))?;
            self.path = path;
        }
        Ok(self)
    }

    /// Reads the state.
    pub fn load(&self) -> Result<StateMachine, SnapshotError> {
        failpoint!("snapshot::load::before").map_err(|error| io_error(&self.path)(error))?;
        let (head, rows) = self.rows()?;
        let mut failed = None;
        let state = StateMachine::from_rows(rows.map_while(|row| row.map_err(|error| failed = Some(error)).ok()));
        if let Some(error) = failed {
            return Err(error);
        }
        let damaged = |problem| SnapshotError::Damaged { path: self.path.clone(), problem };
        let state = state.map_err(|error| damaged(error.to_string()))?;
        if Head::of(&state) != head {
            return Err(damaged("its header does not match its rows".to_owned()));
        }
        Ok(state)
    }

    /// What the header row says. The other rows are not read, because this build may not know their format.
    pub fn state_head(&self) -> Result<StateHead, SnapshotError> {
        let damaged = |problem| SnapshotError::Damaged { path: self.path.clone(), problem };
        let (_, mut rows) = self.rows()?;
        match rows.next().transpose()? {
            Some((key, value)) if key == HEADER_KEY => {
                decode_head(&value).map_err(|error| damaged(format!("its header row: {error}")))
            }
            _ => Err(damaged("it does not begin with the header row".to_owned())),
        }
    }

    /// Refuses a snapshot of another cluster.
    pub fn check_cluster(&self, expected: ClusterId) -> Result<(), SnapshotError> {
        if self.head.cluster == Some(expected) {
            return Ok(());
        }
        Err(SnapshotError::Cluster { path: self.path.clone(), found: self.head.cluster, expected })
    }

    /// Opens the file to send it. All of it stays readable if the file is removed meanwhile.
    pub fn reader(&self) -> Result<File, SnapshotError> {
        removal::open(&self.path).map_err(io_error(&self.path))
    }

    /// Removes all snapshots in `dir` that are older than `self`, damaged ones too.
    pub fn remove_older(&self, dir: &Path) -> Result<(), SnapshotError> {
        let own = position(self.head.last);
        for (position, path) in list(dir)? {
            if position < own {
                failpoint!("snapshot::remove::before").map_err(|error| io_error(&path)(error))?;
                removal::remove(&path).map_err(io_error(&path))?;
                failpoint!("snapshot::remove::after").map_err(|error| io_error(&path)(error))?;
            }
        }
        Ok(())
    }

    /// Removes all snapshots in `dir`.
    pub fn remove_all(dir: &Path) -> Result<(), SnapshotError> {
        for (_, path) in list(dir)? {
            removal::remove(&path).map_err(io_error(&path))?;
        }
        Ok(())
    }

    /// Head and rows. The file is known to be whole once the rows have ended without an error.
    pub(super) fn rows(&self) -> Result<(Head, impl Iterator<Item = FileRow> + use<>), SnapshotError> {
        let (reader, head) = Reader::open(&self.path)?;
        Ok((head, reader.into_rows()))
    }

    fn open_at(expected: Position, path: &Path) -> Result<Self, SnapshotError> {
        let snapshot = Self::open(path)?;
        let found = position(snapshot.head.last);
        if found != expected {
            let problem =
                format!("its last log entry (index {}, term {}) does not match its file name", found.0, found.1);
            return Err(SnapshotError::Damaged { path: path.to_owned(), problem });
        }
        Ok(snapshot)
    }
}

/// A snapshot being written.
pub(super) struct NewSnapshot {
    dir: PathBuf,
    head: Head,
    writer: Writer,
    temporary: TemporaryFile,
}

impl NewSnapshot {
    pub(super) fn create(dir: &Path, head: Head) -> Result<Self, SnapshotError> {
        let (temporary, file) = TemporaryFile::create(dir, FILE_PREFIX).map_err(io_error(dir))?;
        let writer = Writer::new(file, &head).map_err(io_error(temporary.path()))?;
        Ok(Self { dir: dir.to_owned(), head, writer, temporary })
    }

    pub(super) fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), SnapshotError> {
        let written = failpoint!("snapshot::row::before").and_then(|()| self.writer.row(key, value));
        written.map_err(io_error(self.temporary.path()))
    }

    pub(super) fn finish(self) -> Result<SnapshotFile, SnapshotError> {
        let Self { dir, head, writer, temporary } = self;
        let finished = failpoint!("snapshot::end::before").and_then(|()| writer.finish());
        let (file, rows, bytes) = finished.map_err(io_error(temporary.path()))?;
        drop(file);
        let path = dir.join(file_name(head.last));
        temporary.sync().and_then(|()| temporary.rename(&path)).map_err(io_error(&path))?;
        Ok(SnapshotFile { path, head: head.with_rows(rows), bytes, unnamed: None })
    }
}

/// Log index and term: what snapshots are ordered by.
type Position = (u64, u64);

fn position(last: Option<EntryId>) -> Position {
    last.map_or((0, 0), |last| (last.index, last.leader.term))
}

pub(super) fn file_name(last: Option<EntryId>) -> String {
    let (index, term) = position(last);
    format!("{FILE_PREFIX}{index:020}-{term:020}{FILE_SUFFIX}")
}

fn parse_file_name(name: &str) -> Option<Position> {
    let (index, term) = name.strip_prefix(FILE_PREFIX)?.strip_suffix(FILE_SUFFIX)?.split_once('-')?;
    Some((index.parse().ok()?, term.parse().ok()?))
}

fn list(dir: &Path) -> Result<Vec<(Position, PathBuf)>, SnapshotError> {
    let Some(entries) = if_found(std::fs::read_dir(dir)).map_err(io_error(dir))? else { return Ok(Vec::new()) };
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
