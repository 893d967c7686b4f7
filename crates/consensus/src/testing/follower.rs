//! openraft on real storage, without the node around it. The test plays the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_platform::net::Dialer;
use leasehold_state_machine::storage::{Checkpoint, CheckpointPin, SnapshotFile};
use leasehold_state_machine::{LEVEL_MAX, StateMachine};
use openraft::entry::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::SnapshotOf;
use tempfile::TempDir;

use super::{NoopObserver, TEST_TIMEOUT};
use crate::apply::applier::{Applier, to_raft_snapshot};
use crate::apply::checkpointer::Checkpointer;
use crate::apply::published::PublishedState;
use crate::apply::recovery::{RecoveredStorage, recover};
use crate::apply::snapshots::SnapshotStore;
use crate::options::Tuning;
use crate::raft::network::Network;
use crate::raft::{Raft, config};
use crate::storage::Storage;
use crate::storage::data_dir::DataDir;
use crate::storage::identity::IdentityFile;
use crate::storage::log::LogStore;
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::types::clock::Clock;
use crate::types::runtime::spawn;
use crate::types::timing::AdaptiveTiming;
use crate::types::{Entry, LeaderId, LogId, RaftId, Term, TypeConfig, Vote, entry_id};

/// A follower with an empty log. It has no membership, so it never campaigns.
pub(crate) struct Follower {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) log: LogStore,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) network: Arc<Network>,
    dir: TempDir,
}

impl Follower {
    pub(crate) async fn start() -> Self {
        let (dir, tuning, id) = (TempDir::new().unwrap(), Tuning::default(), RaftId(3));
        let data_dir = DataDir::lock(dir.path()).unwrap();
        let identity = Arc::new(IdentityFile::open(dir.path(), id.number()).unwrap());
        let RecoveredStorage { log, checkpoint, state, .. } =
            recover(&data_dir, Storage::on_disk(), LEVEL_MAX, tuning.deferral).await.unwrap();
        let published = PublishedState::new(Clock::system(), state, 0, LEVEL_MAX, Arc::new(NoopObserver));
        let snapshots = SnapshotStore::new(data_dir.snapshot_dir(), None, &published);
        let checkpointer =
            Checkpointer::new(Arc::clone(&published), checkpoint.clone(), Arc::clone(&snapshots), tuning.deferral);
        let applier = Applier::new(id, Arc::clone(&published), checkpointer, Arc::clone(&snapshots));
        let book = AddressBook::new(String::new(), BTreeMap::new(), Vec::new());
        let transport = Transport::new(identity, Dialer::tcp(), book, AdaptiveTiming::default(), Clock::system());
        let network =
            Network::new(transport, snapshots, published.commit_notices(log.watch_appended_index(), tuning.heartbeat));
        let config = config::build_config(&tuning).unwrap();
        let raft = Raft::new(id, config, Arc::clone(&network), log.clone(), applier).await.unwrap();
        Self { raft, published, log, checkpoint, network, dir }
    }

    /// Writes a snapshot of an empty state that ends at `last`.
    pub(crate) fn snapshot_at(&self, last: LogId) -> SnapshotOf<TypeConfig, SnapshotFile> {
        let mut state = StateMachine::new();
        state.apply_blank(entry_id(last));
        to_raft_snapshot(SnapshotFile::write_from_state(self.dir.path(), &mut state).unwrap()).unwrap()
    }

    /// Starts to install a snapshot that ends at `last`. The installation cannot finish until the pin is dropped.
    pub(crate) async fn block_snapshot_installation(&self, last: LogId) -> CheckpointPin {
        let checkpoint_pin = self.checkpoint.pin();
        let (raft, snapshot) = (self.raft.clone(), self.snapshot_at(last));
        let install = spawn(async move { raft.install_full_snapshot(vote(1), snapshot).await });
        while self.raft.with_raft_state(|state| state.local_committed().is_none()).await.unwrap() {
            assert!(!install.is_finished());
        }
        checkpoint_pin
    }

    pub(crate) async fn wait_until_applied(&self, index: u64) {
        let mut applied = self.published.watch_applied_index();
        let reached = tokio::time::timeout(TEST_TIMEOUT, applied.wait_for(|applied| *applied == index)).await;
        assert!(reached.is_ok(), "entry {index} should be applied");
    }
}

pub(crate) fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId { term: Term(term), node_id: RaftId(1) }, committed: true }
}

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId { leader_id: vote(term).leader_id, index }
}

/// Returns an append of blank entries from the leader of `term`, without a commit index.
pub(crate) fn append_request(
    term: u64,
    prev_log_id: Option<LogId>,
    indexes: impl IntoIterator<Item = u64>,
) -> AppendEntriesRequest<TypeConfig> {
    let entry = |index| Entry { log_id: log_id(term, index), payload: EntryPayload::Blank };
    let entries = indexes.into_iter().map(entry).collect();
    AppendEntriesRequest { vote: vote(term), prev_log_id, leader_commit: None, entries }
}
