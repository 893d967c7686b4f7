//! What a node finds in its data folder when it starts (RULES.md, M67 and M68).

use std::io;
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;
use leasehold_state_machine::storage::{Checkpoint, CheckpointError, SnapshotError, SnapshotFile, files};
use leasehold_state_machine::{EntryId, StateMachine};
use openraft::entry::EntryPayload;
use openraft::storage::RaftLogStorage as _;

use crate::apply::deferral;
use crate::apply::state_ahead::StateAheadOfLog;
use crate::storage::data_dir::DataDir;
use crate::storage::format_level::{LevelGuard, UnsupportedLevel};
use crate::storage::log::LogStore;
use crate::storage::remedy::{self, REPLACE_DATA_DIR};
use crate::storage::{Backend, Storage};
use crate::types::runtime::spawn_blocking;
use crate::types::{LogId, StartError, StoredMembership, entry_id, log_id, stored_membership};

/// How much of the log is read at a time.
const READ_BYTES: usize = 4 << 20;

/// Everything that was found in a data folder. The parts agree with each other.
pub(crate) struct RecoveredStorage {
    pub(crate) log: LogStore,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) state: StateMachine,
    pub(crate) snapshot: Option<SnapshotFile>,
    /// What the tables have and the log lacks.
    pub(crate) state_ahead: StateAheadOfLog,
}

/// Opens the log, the checkpoint and the newest snapshot, and makes them agree. Refuses tables of a higher level than
/// this node supports, and leaves them as they are.
pub(crate) async fn recover(dir: &DataDir, storage: Storage, level_max: u32) -> Result<RecoveredStorage, StartError> {
    let (log_dir, checkpoint_dir, snapshot_dir) = (dir.log(), dir.checkpoint(), dir.snapshots());
    let work = move || open_all(&storage, &log_dir, &checkpoint_dir, &snapshot_dir, level_max);
    let mut recovered = spawn_blocking(work).await.map_err(|error| StartError::Data(error.to_string()))??;
    if let Some(applied) = recovered.state.applied()
        && !log_covers(&recovered.log, log_id(applied))?
    {
        // A follower applies entries before they are on its own disk, and installs a snapshot before its log knows of
        // it. So after a crash the tables can be ahead of the log. The log may also end in entries that a former leader
        // never committed.
        let last = recovered.log.last().map(|id| id.index);
        tracing::warn!(applied = applied.index, last, "the checkpoint is ahead of the log");
        let resumed = match find_resume_point(&recovered, applied)? {
            Some((committed, state_ahead)) => {
                recovered.state_ahead = state_ahead;
                committed
            }
            None => {
                recovered.snapshot = ensure_snapshot(&recovered, applied, dir.snapshots()).await?;
                log_id(applied)
            }
        };
        resume_log_after(&mut recovered.log, resumed).await?;
    }
    Ok(recovered)
}

fn log_error(error: io::Error) -> StartError {
    StartError::Data(format!("the log cannot be used: {error}"))
}

/// Whether the log has this committed entry, or has had it.
fn log_covers(log: &LogStore, id: LogId) -> Result<bool, StartError> {
    let is_long_enough = log.last().is_some_and(|last| last.index >= id.index);
    Ok(is_long_enough && !log.conflicts_with(id).map_err(log_error)?)
}

/// The last entry that log or snapshot show to be committed, for tables that go further. The other nodes send again
/// what follows it. None: there may be no other node, or nothing is known to be committed.
fn find_resume_point(
    recovered: &RecoveredStorage,
    applied: EntryId,
) -> Result<Option<(LogId, StateAheadOfLog)>, StartError> {
    let data_error = |error: io::Error| StartError::Data(error.to_string());
    let RecoveredStorage { log, snapshot, state, .. } = recovered;
    let membership = stored_membership(state.membership()).map_err(data_error)?;
    let in_snapshot = snapshot.as_ref().and_then(|file| file.header.last_entry).map(log_id);
    let committed = log.committed().max(log.purged()).max(in_snapshot);
    let Some(committed) = committed.filter(|_| membership.membership().voter_ids().count() > 1) else {
        return Ok(None);
    };
    if entry_id(committed) >= applied {
        return Ok(None);
    }
    let membership = if membership.log_id().is_some_and(|id| id <= committed) {
        membership
    } else {
        let recorded = snapshot.as_ref().and_then(|file| file.header.membership.as_ref());
        let recorded = recorded.map(|(entry, encoded)| (*entry, encoded.as_slice()));
        let in_snapshot = stored_membership(recorded).map_err(data_error)?;
        let in_log = last_membership(log).map_err(log_error)?;
        in_log.filter(|found| found.log_id() > in_snapshot.log_id()).unwrap_or(in_snapshot)
    };
    Ok(Some((committed, StateAheadOfLog::new(applied, committed, membership))))
}

/// The last membership in the part of the log that is known to be committed.
fn last_membership(log: &LogStore) -> io::Result<Option<StoredMembership>> {
    let end = log.committed().map_or(0, |committed| committed.index + 1);
    let (mut next, mut found) = (log.purged().map_or(0, |purged| purged.index + 1), None);
    while next < end {
        let entries = log.read(next, end, READ_BYTES)?;
        let Some(last) = entries.last() else { break };
        next = last.log_id.index + 1;
        for entry in entries {
            if let EntryPayload::Membership(membership) = entry.payload {
                found = Some(StoredMembership::new(Some(entry.log_id), membership));
            }
        }
    }
    Ok(found)
}

/// A snapshot of the tables as they are. One that was just installed is enough, and there may be no room for another.
async fn ensure_snapshot(
    recovered: &RecoveredStorage,
    applied: EntryId,
    dir: PathBuf,
) -> Result<Option<SnapshotFile>, StartError> {
    let snapshot = recovered.snapshot.clone();
    if snapshot.as_ref().is_some_and(|file| file.header.last_entry == Some(applied)) {
        return Ok(snapshot);
    }
    let checkpoint = recovered.checkpoint.clone();
    let written = spawn_blocking(move || SnapshotFile::write(&dir, &checkpoint)).await;
    let written = written.map_err(|error| StartError::Data(error.to_string()))?;
    Ok(written.map_err(|error| StartError::Data(error.to_string()))?.or(snapshot))
}

/// Makes the log go on after this entry, which is in a snapshot if the log does not reach it: openraft insists on that,
/// and a power cut may take the checkpoint.
async fn resume_log_after(log: &mut LogStore, id: LogId) -> Result<(), StartError> {
    if log_covers(log, id)? {
        return Ok(());
    }
    if log.conflicts_with(id).map_err(log_error)? {
        // The snapshot holds everything that was acknowledged of this log.
        log.truncate_after(None).await.map_err(log_error)?;
    }
    log.purge_through(id).await.map_err(log_error)
}

fn open_all(
    storage: &Storage,
    log_dir: &Path,
    checkpoint_dir: &Path,
    snapshot_dir: &Path,
    level_max: u32,
) -> Result<RecoveredStorage, StartError> {
    let data_error = |error: &dyn std::fmt::Display| StartError::Data(error.to_string());
    let log = LogStore::open(log_dir, storage).map_err(|error| data_error(&error))?;
    failpoint!("recovery::log::after").map_err(|error| data_error(&error))?;
    std::fs::create_dir_all(snapshot_dir).map_err(|error| data_error(&error))?;
    // The folders of the log and the snapshots must outlast a power cut. Without them the node would take itself for a
    // new one.
    files::sync_parent(snapshot_dir).map_err(|error| data_error(&error))?;
    let (snapshot, corruption) = match SnapshotFile::newest(snapshot_dir) {
        Err(corruption @ SnapshotError::Corrupt { .. }) => (None, Some(corruption)),
        found => (found.map_err(|error| data_error(&remedy::describe_snapshot_error(&error)))?, None),
    };
    failpoint!("recovery::snapshot::after").map_err(|error| data_error(&error))?;
    let purged = log.purged().map(|id| id.index);
    let level = LevelGuard::new(level_max);
    // A snapshot that ends before the log begins is of no use.
    let snapshot = snapshot.filter(|file| file.header.last_entry.map(|id| id.index) >= purged);
    let can_rebuild = purged.is_none() || snapshot.is_some();
    let (checkpoint, state) = open_checkpoint(storage.backend(), checkpoint_dir, &level, can_rebuild)?;
    failpoint!("recovery::checkpoint::after").map_err(|error| data_error(&error))?;
    let source = choose_state_source(state, snapshot.as_ref(), purged);
    let state = match source.map_err(|missing| {
        corruption.map_or(missing, |corruption| data_error(&remedy::describe_snapshot_error(&corruption)))
    })? {
        StateSource::Checkpoint(state) => *state,
        StateSource::Empty => {
            // A crash cut off the replacement of the checkpoint, before there was any snapshot. What is left of it is
            // of no use.
            if checkpoint.is_replacing() {
                checkpoint.replace(Vec::new()).map_err(|error| data_error(&error))?;
                tracing::info!("rebuilding the state from the log");
            }
            StateMachine::new()
        }
        StateSource::Snapshot(file) => {
            let head = file.state_header().map_err(|error| data_error(&error))?;
            level.check_state("snapshot", &file.path, head.level).map_err(level_error)?;
            let state = file.load().map_err(|error| data_error(&error))?;
            // The checkpoint may need the room that older snapshots take.
            file.remove_older(snapshot_dir).map_err(|error| data_error(&error))?;
            failpoint!("recovery::install::before").map_err(|error| data_error(&error))?;
            deferral::install(&checkpoint, file).map_err(|error| data_error(&error))?;
            failpoint!("recovery::install::after").map_err(|error| data_error(&error))?;
            tracing::info!(
                log_index = applied_index(&state),
                "rebuilt the state from snapshot {}",
                file.path.display()
            );
            state
        }
    };
    // What is purged must be in a snapshot. openraft sends the newest snapshot to other nodes, however old it is.
    let snapshot = match snapshot {
        None if purged.is_some() => {
            // None that is there can be used, and a full disk has no other room.
            SnapshotFile::remove_all(snapshot_dir).map_err(|error| data_error(&error))?;
            SnapshotFile::write(snapshot_dir, &checkpoint).map_err(|error| data_error(&error))?
        }
        snapshot => snapshot,
    };
    Ok(RecoveredStorage { log, checkpoint, state, snapshot, state_ahead: StateAheadOfLog::default() })
}

enum StateSource<'a> {
    Checkpoint(Box<StateMachine>),
    Snapshot(&'a SnapshotFile),
    Empty,
}

fn applied_index(state: &StateMachine) -> Option<u64> {
    state.applied().map(|id| id.index)
}

/// Chooses the newest state that the log continues. A snapshot given here is one of these. A checkpoint behind the
/// purge point is not.
fn choose_state_source(
    checkpoint: Option<StateMachine>,
    snapshot: Option<&SnapshotFile>,
    purged: Option<u64>,
) -> Result<StateSource<'_>, StartError> {
    let checkpoint = checkpoint.filter(|state| applied_index(state) >= purged);
    match (checkpoint, snapshot) {
        (Some(state), Some(file)) if file.header.last_entry > state.applied() => Ok(StateSource::Snapshot(file)),
        (Some(state), _) => Ok(StateSource::Checkpoint(Box::new(state))),
        (None, Some(file)) => Ok(StateSource::Snapshot(file)),
        (None, None) => match purged {
            None => Ok(StateSource::Empty),
            Some(purged) => Err(StartError::Data(format!(
                "the log begins after entry {purged}, and neither the checkpoint nor a snapshot covers the earlier \
                 entries. {REPLACE_DATA_DIR}"
            ))),
        },
    }
}

fn level_error(error: UnsupportedLevel) -> StartError {
    StartError::UnsupportedLevel(error.to_string())
}

/// Opens the checkpoint. One that cannot be used is thrown away if the snapshot and the log hold everything
/// (`expendable`). One of a higher level than this node supports is not even read: it is whole, and for another build.
fn open_checkpoint(
    backend: &dyn Backend,
    dir: &Path,
    level: &LevelGuard,
    can_rebuild: bool,
) -> Result<(Checkpoint, Option<StateMachine>), StartError> {
    let open = || {
        let checkpoint = backend.open_checkpoint(dir)?;
        let head = checkpoint.header()?;
        let rejection = head.and_then(|head| level.check_state("checkpoint", dir, head.level).err());
        let state = if rejection.is_none() { checkpoint.load()? } else { None };
        Ok((checkpoint, state, rejection))
    };
    let checkpoint_error =
        |error: &dyn std::fmt::Display| StartError::Data(format!("checkpoint {}: {error}", dir.display()));
    let mut opened = open();
    if !can_rebuild && matches!(opened, Err(CheckpointError::Interrupted { .. })) {
        tracing::warn!(
            "the previous run exited while reading the checkpoint; retrying, because the checkpoint cannot be rebuilt"
        );
        Checkpoint::remove_open_marker(dir).map_err(|error| checkpoint_error(&error))?;
        opened = open();
    }
    match opened {
        Ok((_, _, Some(rejection))) => Err(level_error(rejection)),
        Ok((checkpoint, state, None)) => Ok((checkpoint, state)),
        Err(error) if !error.is_discardable() => Err(StartError::Data(error.to_string())),
        Err(error) if !can_rebuild => Err(StartError::Data(remedy::describe_checkpoint_error(&error))),
        Err(error) => {
            tracing::warn!(%error, "the checkpoint cannot be used; rebuilding it from the snapshot and the log");
            backend.discard_checkpoint(dir).map_err(|error| checkpoint_error(&error))?;
            Ok((backend.open_checkpoint(dir).map_err(|error| checkpoint_error(&error))?, None))
        }
    }
}

#[cfg(test)]
#[path = "recovery_tests.rs"]
mod tests;
