//! Applies committed entries to the state. This is the node's implementation of openraft's state machine.
//!
//! Entries are applied inline, without yielding. A thread of their own is slower, and yielding delays heartbeats.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use leasehold_failpoints::failpoint;
use leasehold_state_machine::storage::{SnapshotError, SnapshotFile};
use leasehold_state_machine::{EntryId, StateMachine, codec};
use openraft::entry::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot, SnapshotMeta};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use parking_lot::RwLockWriteGuard;

use crate::apply::checkpointer::Checkpointer;
use crate::apply::published::PublishedState;
use crate::apply::snapshots::{DISK_FULL_RETRY_DELAY, SnapshotStore};
use crate::apply::state_ahead::StateAheadOfLog;
use crate::apply::state_hashes::StateHashes;
use crate::apply::throttle::ApplyThrottle;
use crate::storage::descriptors::{self, retry_while_exhausted, to_io_error};
use crate::storage::format_level::UnsupportedLevel;
use crate::types::runtime::spawn_blocking;
use crate::types::{
    BatchBytes, LogId, Outcomes, Payload, RaftId, StoredMembership, TypeConfig, entry_id, log_id, stored_membership,
};

/// Maximum time that each entry waits for a snapshot build to finish, once that build has blocked checkpoint writes for
/// too long.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_millis(20);

/// The only writer of the replicated state.
#[derive(Clone)]
pub(crate) struct Applier {
    published: Arc<PublishedState>,
    checkpointer: Arc<Checkpointer>,
    snapshots: Arc<SnapshotStore>,
    state_ahead: Arc<StateAheadOfLog>,
    node_id: RaftId,
    throttle: ApplyThrottle,
}

impl Applier {
    pub(crate) fn new(
        node_id: RaftId,
        published: Arc<PublishedState>,
        checkpointer: Arc<Checkpointer>,
        snapshots: Arc<SnapshotStore>,
    ) -> Self {
        Self {
            published,
            checkpointer,
            snapshots,
            state_ahead: Arc::default(),
            node_id,
            throttle: ApplyThrottle::default(),
        }
    }

    /// Configures the applier for a recovered state that may be ahead of the log.
    pub(crate) fn with_state_ahead(self, state_ahead: Arc<StateAheadOfLog>) -> Self {
        Self { state_ahead, ..self }
    }

    /// Starts the leader clock once this node has applied an entry that it wrote as the leader.
    fn start_clock_if_leading(&self, entry: EntryId) {
        let log_clock = &self.published.log_clock;
        if entry.leader.node == self.node_id.0 && !log_clock.is_running_for(entry.leader) {
            let applied = self.published.state.read().now();
            log_clock.start(entry.leader, applied);
        }
    }

    fn apply_batch(&self, entry: EntryId, bytes: &BatchBytes) -> io::Result<Outcomes> {
        let batch = codec::decode_batch(&bytes.0).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("log entry {}: {error}", entry.index))
        })?;
        if batch.stamped_by == entry.leader {
            self.published.log_clock.record_commit(entry.leader);
        }
        let mut state = self.published.state.write();
        // Check before applying anything. A partially applied entry would leave a state that no other node has.
        self.published.level_guard.check_batch(entry.index, &batch, &state).map_err(unsupported_level_error)?;
        // Only the leader that wrote an entry counts it in the statistics. It is thus counted once per cluster, and not
        // again when a node replays its log.
        let is_own_entry = entry.leader.node == self.node_id.0;
        state.set_stats_enabled(is_own_entry && self.published.log_clock.is_leader_in_term(entry.leader.term));
        let effects = state.apply(entry, &batch);
        assert_eq!(effects.outcomes.len(), batch.commands.len(), "one outcome per command");
        // If the entry ends a wait that belongs to another node, notify the followers of the commit immediately, so
        // that they can respond to the waiter.
        let ended_waits = effects.ended_wait_count();
        if ended_waits > 0 && ended_waits > self.published.observer.count_local_waits(&effects.events) {
            self.published.urgent_commit.raise_to(entry.index);
        }
        let state = RwLockWriteGuard::downgrade(state);
        self.published.observer.on_applied(effects.events, &state);
        self.published.publish(&state);
        Ok(Outcomes(effects.outcomes))
    }

    /// Slows down applying if a snapshot build has pinned the checkpoint for too long. Changed rows accumulate in
    /// memory while it is pinned.
    async fn throttle_for_snapshot(&self) -> io::Result<()> {
        let checkpoint = self.checkpointer.checkpoint();
        // The checkpoint is rarely pinned, so check that first to avoid locking the state for every entry.
        if checkpoint.is_pinned() && checkpoint.is_pin_limit_exceeded(self.published.state.read().changed_row_count()) {
            let checkpoint = checkpoint.clone();
            spawn_blocking(move || checkpoint.wait_until_unpinned(SNAPSHOT_WAIT_MAX))
                .await
                .map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn apply_entry(&self, id: LogId, payload: &Payload) -> io::Result<Outcomes> {
        let entry = entry_id(id);
        self.published.raise_state_index_bound(entry.index);
        let outcomes = match payload {
            EntryPayload::Blank => {
                self.published.state.write().apply_blank(entry);
                Outcomes::default()
            }
            EntryPayload::Normal(bytes) => self.apply_batch(entry, bytes)?,
            EntryPayload::Membership(membership) => {
                self.published.state.write().apply_membership(entry, codec::encode(membership));
                if membership.get_joint_config().len() > 1 {
                    failpoint!("membership::joint::after", pass);
                }
                Outcomes::default()
            }
        };
        debug_assert!(self.published.state.read().last_applied() == Some(entry), "the state records every entry");
        if StateHashes::should_record(entry.index) {
            let hash = self.published.state.write().state_hash();
            self.published.state_hashes.lock().record(entry, hash);
        }
        self.start_clock_if_leading(entry);
        Ok(outcomes)
    }
}

fn unsupported_level_error(error: UnsupportedLevel) -> io::Error {
    io::Error::new(ErrorKind::Unsupported, error)
}

pub(crate) fn to_raft_snapshot(file: SnapshotFile) -> io::Result<SnapshotOf<TypeConfig, SnapshotFile>> {
    let membership = file.header.membership.as_ref().map(|(entry, encoded)| (*entry, encoded.as_slice()));
    let last_log_id = file.header.last_entry.map(log_id);
    let last_membership = stored_membership(membership)?;
    Ok(Snapshot { meta: SnapshotMeta { last_log_id, last_membership }, snapshot: file })
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        if let Some(reported) = self.state_ahead.reported_applied() {
            return Ok(reported);
        }
        let state = self.published.state.read();
        Ok((state.last_applied().map(log_id), stored_membership(state.membership())?))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + openraft::OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            if self.state_ahead.check_already_applied(entry_id(entry.log_id))? {
                continue;
            }
            self.throttle_for_snapshot().await?;
            failpoint!("apply::entry::before")?;
            let outcomes = self.apply_entry(entry.log_id, &entry.payload)?;
            failpoint!("apply::entry::after")?;
            self.published.set_applied_index(entry.log_id.index);
            if let Some(responder) = responder {
                responder.send(outcomes);
                failpoint!("apply::answer::after", pass);
            }
            let changed = self.published.state.read().changed_row_count();
            if let Some(wait) = self.throttle.record_applied(changed, &self.checkpointer.write_rate) {
                tokio::time::sleep(wait).await;
            }
            self.checkpointer.checkpoint_during_replay(changed).await?;
            // openraft passes a backlog in one call, which must not keep other tasks from running.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self::SnapshotBuilder> {
        (force || !self.state_ahead.is_active()).then(|| self.clone())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<TypeConfig>, snapshot: SnapshotFile) -> io::Result<()> {
        failpoint!("install::snapshot::before")?;
        let assign_name = move || retry_while_exhausted(|| snapshot.clone().persist().map_err(to_io_error));
        let snapshot = spawn_blocking(assign_name).await.map_err(io::Error::other)??;
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let published = Arc::clone(&self.published);
        let file = snapshot.clone();
        let read_header = move || retry_while_exhausted(|| file.state_header().map_err(to_io_error));
        let header = spawn_blocking(read_header).await.map_err(io::Error::other)??;
        let level_guard = &self.published.level_guard;
        level_guard.check_state("snapshot", &snapshot.path, header.level).map_err(unsupported_level_error)?;
        // The file is durable, so recovery will find it regardless of what happens to the checkpoint. Remove older
        // snapshots now, because the checkpoint may need their disk space.
        self.snapshots.set_newest(snapshot.clone()).await;
        if let Some(last) = meta.last_log_id
            && self.state_ahead.check_already_applied(entry_id(last))?
        {
            return Ok(());
        }
        self.published.raise_state_index_bound(index);
        let swap = move |state| {
            failpoint!("install::tables::before", pass);
            let mut current = published.state.write();
            let previous = std::mem::replace(&mut *current, state);
            published.state_hashes.lock().clear();
            let current = RwLockWriteGuard::downgrade(current);
            published.observer.reset(&current);
            published.publish(&current);
            drop(current);
            // Dropping a state with a million locks is slow, so do it in the background.
            drop(spawn_blocking(move || drop(previous)));
            failpoint!("install::tables::after", pass);
        };
        self.checkpointer.install_snapshot(snapshot, swap).await?;
        self.published.set_applied_index(index);
        failpoint!("install::snapshot::after")?;
        tracing::info!(log_index = index, "installed a snapshot");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        self.snapshots.newest.lock().clone().map(to_raft_snapshot).transpose()
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Applier {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotFile>, io::Error> {
        failpoint!("snapshot::build::before")?;
        self.checkpointer.checkpoint_now().await?;
        let dir = self.snapshots.dir.clone();
        let checkpoint = self.checkpointer.checkpoint().clone();
        let write = move || -> Result<SnapshotFile, SnapshotError> {
            match SnapshotFile::write(&dir, &checkpoint)? {
                Some(file) => Ok(file),
                // Nothing has been applied yet, so write a snapshot of the empty state.
                None => SnapshotFile::write_from_state(&dir, &mut StateMachine::new()),
            }
        };
        let file = loop {
            self.snapshots.wait_for_disk_space().await;
            let mut written = spawn_blocking(write.clone()).await.map_err(io::Error::other)?;
            if let Err(error @ SnapshotError::Corrupt { .. }) = &written {
                tracing::error!(%error, "the previous snapshot is corrupt: pausing this node to write one from memory");
                written = self.checkpointer.snapshot_from_memory(self.snapshots.dir.clone()).await?;
            }
            match written {
                Err(ref error @ SnapshotError::Io { ref source, .. }) if source.kind() == ErrorKind::StorageFull => {
                    tracing::warn!(%error, "failed to write a snapshot: the disk is full; will retry");
                    tokio::time::sleep(DISK_FULL_RETRY_DELAY).await;
                }
                // Retry: the disk is fine and nothing is waiting for the snapshot, whereas an error would make openraft
                // stop the node.
                Err(ref error @ SnapshotError::Io { ref source, .. }) if descriptors::is_fd_exhaustion(source) => {
                    tracing::warn!(%error, "snapshot delayed: this node is waiting for a free file descriptor");
                    tokio::time::sleep(descriptors::RETRY_DELAY).await;
                }
                written => break written.map_err(io::Error::other)?,
            }
        };
        self.snapshots.set_newest(file.clone()).await;
        let index = file.header.last_entry.map_or(0, |id| id.index);
        tracing::info!(log_index = index, bytes = file.size_bytes, "wrote a snapshot");
        self.snapshots.transfers.wait_until_purgeable(index).await;
        failpoint!("snapshot::build::after")?;
        to_raft_snapshot(file)
    }
}

#[cfg(test)]
#[path = "applier_tests.rs"]
mod tests;
