//! Reads the data directory of a stopped node, for `leasehold debug log`, the checker (invariant C1) and backups.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::time::SystemTime;

use leasehold_platform::settings::display_path;
use leasehold_state_machine::storage::SnapshotFile;
use leasehold_state_machine::{
    AccessEntry, Batch, ChangeAccess, Command, EntryId, LEVEL_MAX, LeaderStamp, Operation, Outcome, StateMachine,
    TokenHash, codec,
};
use openraft::entry::EntryPayload;
use serde::Serialize;

use crate::storage::backup::Backup;
use crate::storage::data_dir::DataDir;
use crate::storage::format_level::LevelGuard;
use crate::storage::log::LogStore;
use crate::storage::{Storage, past_addresses};
use crate::types::clock::Clock;
use crate::types::{Entry, Term, entry_id, stored_membership, voter_members};

/// The reason why a log could not be dumped completely.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// The path is not a node's data directory, or the node is running.
    #[error("{0}")]
    BadDataDir(String),
    /// The data is corrupt or was written by an incompatible build.
    #[error("{0}")]
    BadData(String),
    /// An I/O error occurred.
    #[error("cannot read the directory or write the dump: {0}")]
    Io(#[from] std::io::Error),
}

fn data_error(error: impl std::fmt::Display) -> DumpError {
    DumpError::BadData(error.to_string())
}

const READ_BYTES_MAX: usize = 4 << 20;

/// Returns the election count in the low bits of a raw term. This is the term number shown to users.
#[must_use]
pub fn election_count(term: u64) -> u64 {
    Term(term).election_count()
}

/// One line of the dump.
#[derive(Default, Serialize)]
struct DumpLine {
    index: u64,
    term: u64,
    leader: u64,
    kind: &'static str,
    /// The log time that the leader assigned to the entry, in ms.
    #[serde(rename = "at")]
    entry_time: Option<u64>,
    #[serde(rename = "stamped")]
    leader_stamp: Option<LeaderStamp>,
    /// Whether the entry is covered by the last commit index that this node persisted.
    committed: bool,
    commands: Vec<Command>,
    /// `None` for entries included in the snapshot that the replay starts from.
    outcomes: Option<Vec<Outcome>>,
    /// Log time after the entry, in ms.
    #[serde(rename = "now")]
    time_after_apply: Option<u64>,
    /// State hash after the entry, in hexadecimal.
    hash: Option<String>,
}

/// Maps the hashes of config-file passwords to their names. A password could be guessed from its hash, so a dump shows
/// the hash of the name instead.
#[derive(Default)]
struct PasswordRedactor(BTreeMap<TokenHash, String>);

impl PasswordRedactor {
    fn add_entry(&mut self, entry: &AccessEntry) {
        self.0.extend(entry.password_hash().map(|hash| (hash, entry.name.clone())));
    }

    fn add_operation(&mut self, operation: &Operation) {
        match operation {
            Operation::ChangeAccess(ChangeAccess::RegisterPassword { name, token, .. }) => {
                self.0.insert(*token, name.clone());
            }
            Operation::Restore(restore) => restore.access_entries.iter().for_each(|entry| self.add_entry(entry)),
            _ => {}
        }
    }

    fn redact(&self, line: String) -> String {
        let placeholder = |name: &String| TokenHash::from_token(name.as_bytes()).to_string();
        self.0.iter().fold(line, |line, (hash, name)| line.replace(&hash.to_string(), &placeholder(name)))
    }
}

/// Writes each log entry as one line of JSON, in index order, with its outcomes and the state hash after it.
///
/// These are computed by replaying the log onto the newest snapshot, or onto an empty state if the log has never been
/// purged. If a snapshot is used, the first line has the kind `snapshot` and identifies the last entry that it
/// includes.
///
/// The node must not be running. This function blocks, and must be called within the async runtime.
pub fn dump_log(data_dir: &Path, out: &mut dyn Write) -> Result<(), DumpError> {
    dump_log_with_storage(&Storage::on_disk(), data_dir, out)
}

/// Like [`dump_log`], but with a custom storage backend.
pub fn dump_log_with_storage(storage: &Storage, data_dir: &Path, out: &mut dyn Write) -> Result<(), DumpError> {
    let StoppedNode { _dir, log, mut state } = StoppedNode::open(storage, data_dir)?;
    let mut passwords = PasswordRedactor::default();
    state.access_entries().for_each(|entry| passwords.add_entry(entry));
    let mut write = |line: &DumpLine| -> Result<(), DumpError> {
        line.commands.iter().for_each(|command| passwords.add_operation(&command.operation));
        let text = serde_json::to_string(line).map_err(std::io::Error::from)?;
        Ok(writeln!(out, "{}", passwords.redact(text))?)
    };
    if let Some(last) = state.last_applied() {
        write(&snapshot_line(&mut state, last))?;
    }
    replay_log(&log, &mut state, write)
}

/// Creates a backup from the data directory of a stopped node. All log entries are applied, because entries beyond the
/// node's commit index may have been acknowledged to clients.
///
/// This function blocks, and must be called within the async runtime.
pub fn backup_from_data_dir(data_dir: &Path) -> Result<Backup, DumpError> {
    // Use the time of the last log write as the backup's creation time, because the cluster may have issued more
    // fencing tokens since this node stopped.
    let last_written = std::fs::metadata(data_dir.join("log").join("mark")).and_then(|mark| mark.modified()).ok();
    let last_written = last_written.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    let StoppedNode { _dir, log, mut state } = StoppedNode::open(&Storage::on_disk(), data_dir)?;
    replay_log(&log, &mut state, |_| Ok(()))?;
    let membership = stored_membership(state.membership())?;
    let voters = voter_members(membership.membership());
    let members = voters.map(|(id, member)| (id.number(), member.peer_address.clone())).collect();
    let time = last_written.unwrap_or_else(|| Clock::system().unix_time());
    let addresses = past_addresses::read(data_dir).addresses;
    Backup::from_state(&state, state.longest_lease_ms(), time, members, addresses).ok_or_else(|| {
        let dir = display_path(data_dir);
        DumpError::BadDataDir(format!("{dir} does not belong to a cluster yet: there is nothing to back up"))
    })
}

/// The log of a stopped node, and the state to replay it onto.
struct StoppedNode {
    /// Keeps the directory locked.
    _dir: DataDir,
    log: LogStore,
    state: StateMachine,
}

impl StoppedNode {
    fn open(storage: &Storage, data_dir: &Path) -> Result<Self, DumpError> {
        if !data_dir.join("log").exists() {
            let dir = display_path(data_dir);
            return Err(DumpError::BadDataDir(format!("{dir} is not a node's data directory: it has no log")));
        }
        let dir = DataDir::lock(data_dir).map_err(|error| DumpError::BadDataDir(error.to_string()))?;
        let log = LogStore::open(&dir.log_dir(), storage).map_err(data_error)?;
        let state = if log.last_purged_id().is_some() {
            let snapshot = SnapshotFile::open_newest(&dir.snapshot_dir()).map_err(data_error)?;
            let snapshot = snapshot.ok_or_else(|| data_error("the log was purged and there is no snapshot"))?;
            let header = snapshot.state_header().map_err(data_error)?;
            LevelGuard::new(LEVEL_MAX).check_state("snapshot", &snapshot.path, header.level).map_err(data_error)?;
            snapshot.load().map_err(data_error)?
        } else {
            StateMachine::new()
        };
        Ok(Self { _dir: dir, log, state })
    }
}

/// Applies all log entries, and calls `on_line` for each.
fn replay_log(
    log: &LogStore,
    state: &mut StateMachine,
    mut on_line: impl FnMut(&DumpLine) -> Result<(), DumpError>,
) -> Result<(), DumpError> {
    let purged = log.last_purged_id().map(|id| id.index);
    let committed = log.committed_id().map_or(0, |id| id.index);
    let (mut next, end) = (purged.map_or(0, |index| index + 1), log.last_log_id().map_or(0, |id| id.index + 1));
    while next < end {
        let entries = log.read(next, end, READ_BYTES_MAX).map_err(data_error)?;
        if entries.is_empty() {
            return Err(data_error(format!("log entry {next} is missing, although the log ends at entry {}", end - 1)));
        }
        for entry in entries {
            next = entry.log_id.index + 1;
            on_line(&replay_entry(state, entry, committed)?)?;
        }
    }
    Ok(())
}

/// Describes the snapshot that the replay starts from.
fn snapshot_line(state: &mut StateMachine, last: EntryId) -> DumpLine {
    DumpLine {
        index: last.index,
        term: last.leader.term,
        leader: last.leader.node,
        kind: "snapshot",
        committed: true,
        time_after_apply: Some(state.now().0),
        hash: Some(format!("{:032x}", state.state_hash())),
        ..DumpLine::default()
    }
}

fn replay_entry(state: &mut StateMachine, entry: Entry, committed: u64) -> Result<DumpLine, DumpError> {
    let id = entry_id(entry.log_id);
    let should_apply = state.last_applied().is_none_or(|applied| applied.index < id.index);
    let (kind, batch): (_, Option<Batch>) = match &entry.payload {
        EntryPayload::Blank => ("blank", None),
        EntryPayload::Membership(_) => ("membership", None),
        EntryPayload::Normal(bytes) => {
            let batch = codec::decode_batch(&bytes.0);
            ("normal", Some(batch.map_err(|error| DumpError::BadData(format!("log entry {}: {error}", id.index)))?))
        }
    };
    if let Some(batch) = batch.as_ref().filter(|_| should_apply) {
        LevelGuard::new(LEVEL_MAX).check_batch(id.index, batch, state).map_err(data_error)?;
    }
    let outcomes = should_apply.then(|| match (&entry.payload, &batch) {
        (EntryPayload::Membership(membership), _) => {
            state.apply_membership(id, codec::encode(membership));
            Vec::new()
        }
        (_, Some(batch)) => state.apply(id, batch).outcomes,
        (_, None) => {
            state.apply_blank(id);
            Vec::new()
        }
    });
    let (entry_time, leader_stamp) = batch.as_ref().map(|batch| (batch.time.0, batch.stamped_by)).unzip();
    Ok(DumpLine {
        index: id.index,
        term: id.leader.term,
        leader: id.leader.node,
        kind,
        entry_time,
        leader_stamp,
        committed: id.index <= committed,
        commands: batch.map(|batch| batch.commands).unwrap_or_default(),
        outcomes,
        time_after_apply: should_apply.then(|| state.now().0),
        hash: should_apply.then(|| format!("{:032x}", state.state_hash())),
    })
}
