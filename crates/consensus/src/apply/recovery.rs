//! What a node finds in its data folder when it starts (RULES.md, M67 and M68).

use std::io;
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;
use leasehold_state_machine::storage::{Checkpoint, CheckpointError, SnapshotError, SnapshotFile, files};
use leasehold_state_machine::{EntryId, StateMachine};
use openraft::entry::EntryPayload;
use openraft::storage::RaftLogStorage as _;

use crate::apply::deferral;
use crate::apply::head_start::HeadStart;
use crate::storage::data_dir::DataDir;
use crate::storage::format_level::{AboveLevel, LevelGuard};
use crate::storage::log::LogStore;
use crate::storage::remedy::{self, REPLACE};
use crate::storage::{Backend, Storage};
use crate::types::runtime::spawn_blocking;
use crate::types::{LogId, StartError, StoredMembership, entry_id, log_id, stored_membership};

/// How much of the log is read at a time.
const READ_BYTES: usize = 4 << 20;

/// Everything that was found in a data folder. The parts agree with each other.
pub(crate) struct Recovered {
    pub(crate) log: LogStore,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) state: StateMachine,
    pub(crate) snapshot: Option<SnapshotFile>,
    /// What the tables have and the log lacks.
    pub(crate) head_start: HeadStart,
}

/// Opens the log, the checkpoint and the newest snapshot, and makes them agree. Refuses tables of a higher level than
/// this node supports, and leaves them as they are.
pub(crate) async fn recover(dir: &DataDir, storage: Storage, level_max: u32) -> Result<Recovered, StartError> {
    let (log_dir, checkpoint_dir, snapshot_dir) = (dir.log(), dir.checkpoint(), dir.snapshots());
    let work = move || open_all(&storage, &log_dir, &checkpoint_dir, &snapshot_dir, level_max);
    let mut recovered = spawn_blocking(work).await.map_err(|error| StartError::Data(error.to_string()))??;
    if let Some(applied) = recovered.state.applied()
        && !reaches(&recovered.log, log_id(applied))?
    {
        // A follower applies entries before they are on its own disk, and installs a snapshot before its log knows of
        // it. So after a crash the tables can be ahead of the log. The log may also end in entries that a former leader
        // never committed.
        let last = recovered.log.last().map(|id| id.index);
        tracing::warn!(applied = applied.index, last, "the checkpoint is ahead of the log");
        let resumed = match behind(&recovered, applied)? {
            Some((committed, head_start)) => {
                recovered.head_start = head_start;
                committed
            }
            None => {
                recovered.snapshot = snapshot_of(&recovered, applied, dir.snapshots()).await?;
                log_id(applied)
            }
        };
        continue_from(&mut recovered.log, resumed).await?;
    }
    Ok(recovered)
}

fn log_error(error: io::Error) -> StartError {
    StartError::Data(format!("the log cannot be used: {error}"))
}

/// Whether the log has this committed entry, or has had it.
fn reaches(log: &LogStore, id: LogId) -> Result<bool, StartError> {
    let is_long_enough = log.last().is_some_and(|last| last.index >= id.index);
    Ok(is_long_enough && !log.contradicts(id).map_err(log_error)?)
}

/// The last entry that log or snapshot show to be committed, for tables that go further. The other nodes send again
/// what follows it. None: there may be no other node, or nothing is known to be committed.
fn behind(recovered: &Recovered, applied: EntryId) -> Result<Option<(LogId, HeadStart)>, StartError> {
    let data = |error: io::Error| StartError::Data(error.to_string());
    let Recovered { log, snapshot, state, .. } = recovered;
    let membership = stored_membership(state.membership()).map_err(data)?;
    let in_snapshot = snapshot.as_ref().and_then(|file| file.head.last).map(log_id);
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
        let recorded = snapshot.as_ref().and_then(|file| file.head.membership.as_ref());
        let recorded = recorded.map(|(entry, encoded)| (*entry, encoded.as_slice()));
        let in_snapshot = stored_membership(recorded).map_err(data)?;
        let in_log = last_membership(log).map_err(log_error)?;
        in_log.filter(|found| found.log_id() > in_snapshot.log_id()).unwrap_or(in_snapshot)
    };
    Ok(Some((committed, HeadStart::new(applied, committed, membership))))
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
async fn snapshot_of(
    recovered: &Recovered,
    applied: EntryId,
    dir: PathBuf,
) -> Result<Option<SnapshotFile>, StartError> {
    let snapshot = recovered.snapshot.clone();
    if snapshot.as_ref().is_some_and(|file| file.head.last == Some(applied)) {
        return Ok(snapshot);
    }
    let checkpoint = recovered.checkpoint.clone();
    let written = spawn_blocking(move || SnapshotFile::write(&dir, &checkpoint)).await;
    let written = written.map_err(|error| StartError::Data(error.to_string()))?;
    Ok(written.map_err(|error| StartError::Data(error.to_string()))?.or(snapshot))
}

/// Makes the log go on after this entry, which is in a snapshot if the log does not reach it: openraft insists on that,
/// and a power cut may take the checkpoint.
async fn continue_from(log: &mut LogStore, id: LogId) -> Result<(), StartError> {
    if reaches(log, id)? {
        return Ok(());
    }
    if log.contradicts(id).map_err(log_error)? {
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
) -> Result<Recovered, StartError> {
    let data = |error: &dyn std::fmt::Display| StartError::Data(error.to_string());
    let log = LogStore::open(log_dir, storage).map_err(|error| data(&error))?;
    failpoint!("recovery::log::after").map_err(|error| data(&error))?;
    std::fs::create_dir_all(snapshot_dir).map_err(|error| data(&error))?;
    // The folders of the log and the snapshots must outlast a power cut. Without them the node would take itself for a
    // new one.
    files::sync_parent(snapshot_dir).map_err(|error| data(&error))?;
    let (snapshot, damage) = match SnapshotFile::newest(snapshot_dir) {
        Err(damage @ SnapshotError::Damaged { .. }) => (None, Some(damage)),
        found => (found.map_err(|error| data(&remedy::of_snapshot(&error)))?, None),
    };
    failpoint!("recovery::snapshot::after").map_err(|error| data(&error))?;
    let purged = log.purged().map(|id| id.index);
    let level = LevelGuard::new(level_max);
    // A snapshot that ends before the log begins is of no use.
    let snapshot = snapshot.filter(|file| file.head.last.map(|id| id.index) >= purged);
    let expendable = purged.is_none() || snapshot.is_some();
    let (checkpoint, state) = open_checkpoint(storage.backend(), checkpoint_dir, &level, expendable)?;
    failpoint!("recovery::checkpoint::after").map_err(|error| data(&error))?;
    let source = choose(state, snapshot.as_ref(), purged);
    let state = match source.map_err(|missing| damage.map_or(missing, |damage| data(&remedy::of_snapshot(&damage))))? {
        Source::Checkpoint(state) => *state,
        Source::Nothing => {
            // A crash cut off the replacement of the checkpoint, before there was any snapshot. What is left of it is
            // of no use.
            if checkpoint.is_replacing() {
                checkpoint.replace(Vec::new()).map_err(|error| data(&error))?;
                tracing::info!("rebuilding the state from the log");
            }
            StateMachine::new()
        }
        Source::Snapshot(file) => {
            let head = file.state_head().map_err(|error| data(&error))?;
            level.check_tables("snapshot", &file.path, head.level).map_err(above)?;
            let state = file.load().map_err(|error| data(&error))?;
            // The checkpoint may need the room that older snapshots take.
            file.remove_older(snapshot_dir).map_err(|error| data(&error))?;
            failpoint!("recovery::install::before").map_err(|error| data(&error))?;
            deferral::install(&checkpoint, file).map_err(|error| data(&error))?;
            failpoint!("recovery::install::after").map_err(|error| data(&error))?;
            tracing::info!(log_index = index_of(&state), "rebuilt the state from snapshot {}", file.path.display());
            state
        }
    };
    // What is purged must be in a snapshot. openraft sends the newest snapshot to other nodes, however old it is.
    let snapshot = match snapshot {
        None if purged.is_some() => {
            // None that is there can be used, and a full disk has no other room.
            SnapshotFile::remove_all(snapshot_dir).map_err(|error| data(&error))?;
            SnapshotFile::write(snapshot_dir, &checkpoint).map_err(|error| data(&error))?
        }
        snapshot => snapshot,
    };
    Ok(Recovered { log, checkpoint, state, snapshot, head_start: HeadStart::default() })
}

enum Source<'a> {
    Checkpoint(Box<StateMachine>),
    Snapshot(&'a SnapshotFile),
    Nothing,
}

fn index_of(state: &StateMachine) -> Option<u64> {
    state.applied().map(|id| id.index)
}

/// Chooses the newest state that the log continues. A snapshot given here is one of these. A checkpoint behind the
/// purge point is not.
fn choose(
    checkpoint: Option<StateMachine>,
    snapshot: Option<&SnapshotFile>,
    purged: Option<u64>,
) -> Result<Source<'_>, StartError> {
    let checkpoint = checkpoint.filter(|state| index_of(state) >= purged);
    match (checkpoint, snapshot) {
        (Some(state), Some(file)) if file.head.last > state.applied() => Ok(Source::Snapshot(file)),
        (Some(state), _) => Ok(Source::Checkpoint(Box::new(state))),
        (None, Some(file)) => Ok(Source::Snapshot(file)),
        (None, None) => match purged {
            None => Ok(Source::Nothing),
            Some(purged) => Err(StartError::Data(format!(
                "the log begins after entry {purged}, and neither the checkpoint nor a snapshot covers the earlier \
                 entries. {REPLACE}"
            ))),
        },
    }
}

fn above(error: AboveLevel) -> StartError {
    StartError::Level(error.to_string())
}

/// Opens the checkpoint. One that cannot be used is thrown away if the snapshot and the log hold everything
/// (`expendable`). One of a higher level than this node supports is not even read: it is whole, and for another build.
fn open_checkpoint(
    backend: &dyn Backend,
    dir: &Path,
    level: &LevelGuard,
    expendable: bool,
) -> Result<(Checkpoint, Option<StateMachine>), StartError> {
    let open = || {
        let checkpoint = backend.open_checkpoint(dir)?;
        let head = checkpoint.head()?;
        let refused = head.and_then(|head| level.check_tables("checkpoint", dir, head.level).err());
        let state = if refused.is_none() { checkpoint.load()? } else { None };
        Ok((checkpoint, state, refused))
    };
    let again = |error: &dyn std::fmt::Display| StartError::Data(format!("checkpoint {}: {error}", dir.display()));
    let mut opened = open();
    if !expendable && matches!(opened, Err(CheckpointError::Interrupted { .. })) {
        tracing::warn!(
            "the previous run exited while reading the checkpoint; retrying, because the checkpoint cannot be rebuilt"
        );
        Checkpoint::forget_attempt(dir).map_err(|error| again(&error))?;
        opened = open();
    }
    match opened {
        Ok((_, _, Some(refused))) => Err(above(refused)),
        Ok((checkpoint, state, None)) => Ok((checkpoint, state)),
        Err(error) if !error.is_discardable() => Err(StartError::Data(error.to_string())),
        Err(error) if !expendable => Err(StartError::Data(remedy::of_checkpoint(&error))),
        Err(error) => {
            tracing::warn!(%error, "the checkpoint cannot be used; rebuilding it from the snapshot and the log");
            backend.discard_checkpoint(dir).map_err(|error| again(&error))?;
            Ok((backend.open_checkpoint(dir).map_err(|error| again(&error))?, None))
        }
    }
}

#[cfg(test)]
#[path = "recovery_tests.rs"]
mod tests;
