//! Recovers the log and the state from the data directory at startup (RULES.md, M67 and M68).

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;
use leasehold_state_machine::storage::{Checkpoint, CheckpointError, SnapshotError, SnapshotFile, files};
use leasehold_state_machine::{EntryId, StateMachine};
use openraft::entry::EntryPayload;
use openraft::storage::RaftLogStorage as _;

use crate::apply::deferral;
use crate::apply::state_ahead::StateAheadOfLog;
use crate::options::DeferralThresholds;
use crate::storage::data_dir::DataDir;
use crate::storage::format_level::{LevelGuard, UnsupportedLevel};
use crate::storage::log::LogStore;
use crate::storage::remedy::{self, REPLACE_DIR_ADVICE};
use crate::storage::{Backend, Storage};
use crate::types::runtime::spawn_blocking;
use crate::types::{LogId, StartError, StoredMembership, entry_id, log_id, stored_membership};

/// Maximum number of bytes per log read.
const LOG_READ_BYTES_MAX: usize = 4 << 20;

/// The contents of a data directory after recovery. All parts are consistent with each other.
pub(crate) struct RecoveredStorage {
    pub(crate) log: LogStore,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) state: StateMachine,
    pub(crate) snapshot: Option<SnapshotFile>,
    /// Tracks entries that are in the state but missing from the log.
    pub(crate) state_ahead: StateAheadOfLog,
}

/// Opens the log, the checkpoint and the newest snapshot, and reconciles them. Fails, leaving the stored state
/// unchanged, if its format level is higher than this node supports.
pub(crate) async fn recover(
    dir: &DataDir,
    storage: Storage,
    level_max: u32,
    thresholds: DeferralThresholds,
) -> Result<RecoveredStorage, StartError> {
    let (log_dir, checkpoint_dir, snapshot_dir) = (dir.log_dir(), dir.checkpoint_dir(), dir.snapshot_dir());
    let work = move || open_storage(&storage, &log_dir, &checkpoint_dir, &snapshot_dir, level_max, thresholds);
    let mut recovered = spawn_blocking(work).await.map_err(data_error)??;
    if let Some(applied) = recovered.state.last_applied()
        && !recovered.log.covers(log_id(applied)).map_err(log_error)?
    {
        // A follower applies entries before they are on its own disk, and installs a snapshot before updating its log,
        // so the state can be ahead of the log after a crash. The log may also end in uncommitted entries from a former
        // leader.
        let last = recovered.log.last_log_id().map(|id| id.index);
        tracing::warn!(applied = applied.index, last, "the checkpoint is ahead of the log");
        let resumed = match recovered.find_resume_point(applied)? {
            Some((committed, state_ahead)) => {
                recovered.state_ahead = state_ahead;
                committed
            }
            None => {
                recovered.snapshot = recovered.ensure_snapshot(applied, dir.snapshot_dir()).await?;
                log_id(applied)
            }
        };
        resume_log_after(&mut recovered.log, resumed).await?;
    }
    Ok(recovered)
}

fn data_error(error: impl Display) -> StartError {
    StartError::Data(error.to_string())
}

fn log_error(error: io::Error) -> StartError {
    StartError::Data(format!("the log cannot be used: {error}"))
}

impl RecoveredStorage {
    /// For a state that is ahead of the log, finds the last entry that the log or the snapshot shows to be committed.
    /// The leader will resend the entries after it.
    ///
    /// Returns `None` if there is no other voter to resend them, or if there is no such entry before `applied`.
    fn find_resume_point(&self, applied: EntryId) -> Result<Option<(LogId, StateAheadOfLog)>, StartError> {
        let Self { log, snapshot, state, .. } = self;
        let membership = stored_membership(state.membership()).map_err(data_error)?;
        let in_snapshot = snapshot.as_ref().and_then(|file| file.header.last_entry).map(log_id);
        let committed = log.committed_id().max(log.last_purged_id()).max(in_snapshot);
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

    /// Returns a snapshot of the recovered state. An existing snapshot at the same entry is reused, because the disk
    /// may have no space for a second one.
    async fn ensure_snapshot(&self, applied: EntryId, dir: PathBuf) -> Result<Option<SnapshotFile>, StartError> {
        let snapshot = self.snapshot.clone();
        if snapshot.as_ref().is_some_and(|file| file.header.last_entry == Some(applied)) {
            return Ok(snapshot);
        }
        let checkpoint = self.checkpoint.clone();
        let written = spawn_blocking(move || SnapshotFile::write(&dir, &checkpoint)).await.map_err(data_error)?;
        Ok(written.map_err(data_error)?.or(snapshot))
    }
}

/// Returns the last membership in the part of the log that is known to be committed.
fn last_membership(log: &LogStore) -> io::Result<Option<StoredMembership>> {
    let end = log.committed_id().map_or(0, |committed| committed.index + 1);
    let (mut next, mut found) = (log.last_purged_id().map_or(0, |purged| purged.index + 1), None);
    while next < end {
        let entries = log.read(next, end, LOG_READ_BYTES_MAX)?;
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

/// Makes the log continue after `id`. If the log does not cover `id`, the caller must ensure that a snapshot includes
/// it. openraft requires this, and the checkpoint alone may not survive a power failure.
async fn resume_log_after(log: &mut LogStore, id: LogId) -> Result<(), StartError> {
    if log.covers(id).map_err(log_error)? {
        return Ok(());
    }
    if log.conflicts_with(id).map_err(log_error)? {
        // Safe to discard: the snapshot includes every entry of this log that was acknowledged.
        log.truncate_after(None).await.map_err(log_error)?;
    }
    log.purge_through(id).await.map_err(log_error)
}

fn open_storage(
    storage: &Storage,
    log_dir: &Path,
    checkpoint_dir: &Path,
    snapshot_dir: &Path,
    level_max: u32,
    thresholds: DeferralThresholds,
) -> Result<RecoveredStorage, StartError> {
    let log = LogStore::open(log_dir, storage).map_err(data_error)?;
    failpoint!("recovery::log::after").map_err(data_error)?;
    std::fs::create_dir_all(snapshot_dir).map_err(data_error)?;
    // The log and snapshot directories must survive a power failure, or the node would restart as a new node.
    files::sync_parent(snapshot_dir).map_err(data_error)?;
    let (snapshot, corruption) = match SnapshotFile::open_newest(snapshot_dir) {
        Err(corruption @ SnapshotError::Corrupt { .. }) => (None, Some(corruption)),
        found => (found.map_err(|error| StartError::Data(remedy::describe_snapshot_error(&error)))?, None),
    };
    failpoint!("recovery::snapshot::after").map_err(data_error)?;
    let purged = log.last_purged_id().map(|id| id.index);
    let level_guard = LevelGuard::new(level_max);
    // Ignore a snapshot that ends before the log begins.
    let snapshot = snapshot.filter(|file| file.header.last_entry.map(|id| id.index) >= purged);
    let can_rebuild = purged.is_none() || snapshot.is_some();
    let (checkpoint, state) = open_checkpoint(storage.backend(), checkpoint_dir, &level_guard, can_rebuild)?;
    failpoint!("recovery::checkpoint::after").map_err(data_error)?;
    let source = choose_state_source(state, snapshot.as_ref(), purged);
    let corruption = corruption.map(|corruption| StartError::Data(remedy::describe_snapshot_error(&corruption)));
    let state = match source.map_err(|missing| corruption.unwrap_or(missing))? {
        StateSource::Checkpoint(state) => *state,
        StateSource::Empty => {
            // A crash interrupted the replacement of the checkpoint before any snapshot existed. Discard the partial
            // checkpoint.
            if checkpoint.is_replacing() {
                checkpoint.replace(Vec::new()).map_err(data_error)?;
                tracing::info!("rebuilding the state from the log");
            }
            StateMachine::new()
        }
        StateSource::Snapshot(file) => {
            let header = file.state_header().map_err(data_error)?;
            level_guard.check_state("snapshot", &file.path, header.level).map_err(level_error)?;
            let state = file.load().map_err(data_error)?;
            // The checkpoint may need the disk space used by older snapshots.
            file.remove_older(snapshot_dir).map_err(data_error)?;
            failpoint!("recovery::install::before").map_err(data_error)?;
            deferral::install_snapshot(&checkpoint, file, thresholds).map_err(data_error)?;
            failpoint!("recovery::install::after").map_err(data_error)?;
            let log_index = applied_index(&state);
            tracing::info!(log_index, "rebuilt the state from snapshot {}", file.path.display());
            state
        }
    };
    // Purged entries must be covered by a snapshot, because openraft sends peers the newest snapshot however old it is.
    let snapshot = match snapshot {
        None if purged.is_some() => {
            // The existing snapshots are unusable, and a full disk needs their space for the new one.
            SnapshotFile::remove_all(snapshot_dir).map_err(data_error)?;
            SnapshotFile::write(snapshot_dir, &checkpoint).map_err(data_error)?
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
    state.last_applied().map(|id| id.index)
}

/// Chooses the newest state that the log can be replayed onto, which excludes a checkpoint from before the `purged`
/// index. The caller has already excluded such a snapshot.
fn choose_state_source(
    checkpoint: Option<StateMachine>,
    snapshot: Option<&SnapshotFile>,
    purged: Option<u64>,
) -> Result<StateSource<'_>, StartError> {
    let checkpoint = checkpoint.filter(|state| applied_index(state) >= purged);
    match (checkpoint, snapshot) {
        (Some(state), Some(file)) if file.header.last_entry > state.last_applied() => Ok(StateSource::Snapshot(file)),
        (Some(state), _) => Ok(StateSource::Checkpoint(Box::new(state))),
        (None, Some(file)) => Ok(StateSource::Snapshot(file)),
        (None, None) => match purged {
            None => Ok(StateSource::Empty),
            Some(purged) => Err(StartError::Data(format!(
                "the log begins after entry {purged}, and neither the checkpoint nor a snapshot covers the earlier \
                 entries. {REPLACE_DIR_ADVICE}"
            ))),
        },
    }
}

fn level_error(error: UnsupportedLevel) -> StartError {
    StartError::UnsupportedLevel(error.to_string())
}

/// Opens and loads the checkpoint. An unusable checkpoint is discarded if `can_rebuild` is set, meaning that the
/// snapshot and the log cover all entries. A checkpoint at an unsupported format level is neither loaded nor discarded,
/// because it is valid for a newer build.
fn open_checkpoint(
    backend: &dyn Backend,
    dir: &Path,
    level_guard: &LevelGuard,
    can_rebuild: bool,
) -> Result<(Checkpoint, Option<StateMachine>), StartError> {
    let open = || {
        let checkpoint = backend.open_checkpoint(dir)?;
        let header = checkpoint.header()?;
        let rejection = header.and_then(|header| level_guard.check_state("checkpoint", dir, header.level).err());
        let state = if rejection.is_none() { checkpoint.load()? } else { None };
        Ok((checkpoint, state, rejection))
    };
    let checkpoint_error = |error: &dyn Display| StartError::Data(format!("checkpoint {}: {error}", dir.display()));
    let mut opened = open();
    if !can_rebuild && matches!(opened, Err(CheckpointError::OpenInterrupted { .. })) {
        tracing::warn!(
            "the previous run exited while reading the checkpoint; retrying, because the checkpoint cannot be rebuilt"
        );
        Checkpoint::remove_open_marker(dir).map_err(|error| checkpoint_error(&error))?;
        opened = open();
    }
    match opened {
        Ok((_, _, Some(rejection))) => Err(level_error(rejection)),
        Ok((checkpoint, state, None)) => Ok((checkpoint, state)),
        Err(error) if !error.is_discardable() => Err(data_error(error)),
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
