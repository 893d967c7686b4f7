//! Tests of checkpoints, snapshots and restarts on a quiet node, and on one that applies many holds.

use std::path::Path;
use std::sync::Arc;

use leasehold_state_machine::{
    Acquire, Batch, BootstrapCluster, ClusterId, Command, EndHold, EntryId, HeldLock, Hold, LEVEL_MAX, LeaderStamp,
    LeaseRequest, Limits, LockRequest, LogTime, Mode, Operation, Outcome, REQUEST_RETENTION_MS, Release, RequestId,
};
use openraft::storage::RaftSnapshotBuilder as _;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::apply::applier::Applier;
use crate::apply::checkpointer::Checkpointer;
use crate::apply::published::PublishedState;
use crate::apply::recovery::recover;
use crate::apply::snapshots::SnapshotStore;
use crate::apply::throttle::UNTHROTTLED_ROWS_MAX;
use crate::storage::Storage;
use crate::storage::data_dir::DataDir;
use crate::testing::{ManualTime, NoopObserver, TEST_TIMEOUT};
use crate::types::RaftId;
use crate::types::clock::Clock;

const LEADER: LeaderStamp = LeaderStamp { term: 1, node: 1 };

/// The state and storage of a node, without Raft.
struct DeferralFixture {
    published: Arc<PublishedState>,
    checkpointer: Arc<Checkpointer>,
    applier: Applier,
    time: Arc<ManualTime>,
}

impl DeferralFixture {
    async fn open(path: &Path) -> Self {
        let dir = DataDir::lock(path).unwrap();
        let recovered = recover(&dir, Storage::on_disk(), LEVEL_MAX, DeferralThresholds::default()).await.unwrap();
        let time = Arc::new(ManualTime::default());
        let published =
            PublishedState::new(Clock::new(time.clone()), recovered.state, 0, LEVEL_MAX, Arc::new(NoopObserver));
        let snapshots = SnapshotStore::new(dir.snapshot_dir(), recovered.snapshot, &published);
        let checkpointer = Checkpointer::new(
            Arc::clone(&published),
            recovered.checkpoint,
            Arc::clone(&snapshots),
            DeferralThresholds::default(),
        );
        let applier = Applier::new(RaftId(LEADER.node), Arc::clone(&published), Arc::clone(&checkpointer), snapshots);
        Self { published, checkpointer, applier, time }
    }

    async fn bootstrap(path: &Path) -> Self {
        let node = Self::open(path).await;
        let bootstrap =
            BootstrapCluster { cluster: ClusterId(7), counter_start: 1, limits: Limits::default(), level: LEVEL_MAX };
        node.apply([Operation::Bootstrap(bootstrap)]);
        node.checkpointer.checkpoint_now().await.unwrap();
        node
    }

    fn apply(&self, operations: impl IntoIterator<Item = Operation>) -> Vec<Outcome> {
        self.apply_at(LogTime(0), operations)
    }

    fn apply_at(&self, time: LogTime, operations: impl IntoIterator<Item = Operation>) -> Vec<Outcome> {
        let batch = Batch { time, stamped_by: LEADER, commands: operations.into_iter().map(Command::new).collect() };
        let mut state = self.published.state.write();
        let index = state.last_applied().map_or(1, |entry| entry.index + 1);
        let outcomes = state.apply(EntryId { leader: LEADER, index }, &batch).outcomes;
        self.published.set_applied_index(index);
        outcomes
    }

    /// Adds ended requests whose counters are `step` apart.
    fn end_holds(&self, client: u64, count: u64, step: u64) {
        self.apply((1..=count).map(|n| {
            Operation::EndHold(EndHold {
                request: RequestId { client, counter: n * step },
                exit_status: None,
                token: None,
            })
        }));
    }

    fn state_hash(&self) -> u128 {
        self.published.state.write().state_hash()
    }

    fn hash_on_disk(&self) -> u128 {
        self.checkpointer.checkpoint().header().unwrap().unwrap().state_hash
    }

    /// Returns whether sled's file contains the current header row, which every checkpoint includes.
    fn is_state_in_sled_file(&self, path: &Path) -> bool {
        let (_, header) = self.published.state.write().to_rows().swap_remove(0);
        let file = std::fs::read(path.join("checkpoint/db")).unwrap();
        file.windows(header.len()).any(|bytes| bytes == header)
    }

    async fn build_snapshot(&mut self) -> SnapshotFile {
        let file = self.applier.build_snapshot().await.unwrap().snapshot;
        assert_eq!(file.load().unwrap().state_hash(), self.state_hash());
        file
    }
}

fn acquire(name: &str, client: u64, lease: LeaseRequest) -> Acquire {
    Acquire {
        request: RequestId { client, counter: 1 },
        attempt: 1,
        owner: "alice".into(),
        namespace: "default".into(),
        locks: vec![LockRequest { name: name.into(), mode: Mode::Exclusive }],
        lease,
        ..Acquire::default()
    }
}

#[tokio::test]
async fn grants_and_releases_on_quiet_node_reach_sled_within_five_seconds() {
    let dir = TempDir::new().unwrap();
    let node = DeferralFixture::bootstrap(dir.path()).await;
    let stop = CancellationToken::new();
    let task = node.checkpointer.run(Duration::from_millis(5), stop.clone(), |error| panic!("{error}"));
    let apply_and_await_flush = async |operation| {
        let outcome = node.apply([operation]).remove(0);
        node.time.advance(Duration::from_secs(5));
        let flushed = async {
            while !node.is_state_in_sled_file(dir.path()) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, flushed).await.unwrap_or_else(|_| panic!("not in sled: {outcome:?}"));
        outcome
    };

    let lock = acquire("lock", 1, LeaseRequest::Dedicated { ttl_ms: 60_000 });
    let Outcome::Granted(granted) = apply_and_await_flush(Operation::Acquire(lock)).await else { panic!("no grant") };
    let locks = vec![HeldLock { name: "lock".into(), token: granted.grants[0].token }];
    let release = Release { namespace: "default".into(), locks, all_or_nothing: false, exit_status: None };
    apply_and_await_flush(Operation::Release(release)).await;

    let hold = Hold { acquire: acquire("hold", 2, LeaseRequest::Hold { ttl_ms: 60_000 }), token: None, call: None };
    let end = EndHold { request: hold.acquire.request, exit_status: None, token: None };
    assert!(matches!(apply_and_await_flush(Operation::Hold(hold)).await, Outcome::Granted(_)));
    apply_and_await_flush(Operation::EndHold(end)).await;
    stop.cancel();
    task.await.unwrap();
}

#[tokio::test]
async fn idle_node_does_not_flush_and_busy_node_spaces_flushes() {
    let dir = TempDir::new().unwrap();
    let node = DeferralFixture::bootstrap(dir.path()).await;
    let mut flushed_at = None;
    let mut is_flushed_after = async |elapsed| {
        node.checkpointer.checkpoint_now().await.unwrap();
        node.time.advance(elapsed);
        node.checkpointer.flush_if_due(&mut flushed_at, Duration::from_millis(300)).await.unwrap();
        node.is_state_in_sled_file(dir.path())
    };
    node.apply([Operation::Acquire(acquire("lock", 1, LeaseRequest::Dedicated { ttl_ms: 3_600_000 }))]);
    assert!(is_flushed_after(Duration::ZERO).await);
    node.end_holds(2, 1, 1);
    assert!(!is_flushed_after(Duration::from_secs(4)).await);
    assert!(is_flushed_after(Duration::from_millis(600)).await);

    node.apply_at(LogTime(1_000), []);
    assert!(!is_flushed_after(Duration::from_secs(60)).await, "only the log time has changed");
    node.apply_at(LogTime(600_000), []);
    assert!(node.published.state.read().changed_row_count() > 0);
    assert!(!is_flushed_after(Duration::from_secs(60)).await, "only expired records have been deleted");
}

#[test]
fn high_request_rate_defers_changes_until_retention_ends() {
    let seconds = Duration::from_secs;
    let deferral = DeferralPolicy::new(DeferralThresholds::default(), seconds(0));
    assert!(!deferral.should_defer(299, seconds(0)));
    assert!(!deferral.should_defer(999, seconds(1)));
    assert!(deferral.should_defer(1_000, seconds(2)));
    assert!(deferral.should_defer(2_000, seconds(1_000)));
    assert!(!deferral.should_defer(10, seconds(1_001)));
    assert!(!deferral.is_flush_due(seconds(1_000) + Duration::from_millis(REQUEST_RETENTION_MS)));
    assert!(deferral.is_flush_due(seconds(1_000) + DeferralThresholds::default().flush_delay));
}

#[tokio::test]
async fn scattered_requests_are_checkpointed_only_after_load_ends() {
    let dir = TempDir::new().unwrap();
    let mut node = DeferralFixture::bootstrap(dir.path()).await;
    node.end_holds(1, 1_000, 1);
    node.checkpointer.checkpoint_now().await.unwrap();
    let before = node.state_hash();
    assert_eq!(node.hash_on_disk(), before, "consecutive requests are written at once");

    node.end_holds(2, 1_000, 1 << 20);
    node.build_snapshot().await;
    node.end_holds(3, 1, 1);
    node.checkpointer.checkpoint_now().await.unwrap();
    assert_eq!(node.hash_on_disk(), before);
    let stats = DeferralStats { is_deferring: true, deferred_checkpoints: 2, backlog_flushes: 0 };
    assert_eq!(node.checkpointer.deferral_stats(), stats);

    node.time.advance(DeferralThresholds::default().flush_delay);
    let stop = CancellationToken::new();
    let task = node.checkpointer.run(Duration::from_millis(5), stop.clone(), |error| panic!("{error}"));
    let caught_up = async {
        while node.checkpointer.checkpoint().has_backlog() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, caught_up).await.unwrap();
    stop.cancel();
    task.await.unwrap();
    assert_eq!(node.checkpointer.deferral_stats(), DeferralStats { is_deferring: false, backlog_flushes: 1, ..stats });
    assert_eq!(node.checkpointer.checkpoint().load().unwrap().unwrap().state_hash(), node.state_hash());
}

#[tokio::test]
async fn restart_from_large_snapshot_does_not_rewrite_checkpoint() {
    let dir = TempDir::new().unwrap();
    let mut node = DeferralFixture::bootstrap(dir.path()).await;
    let before = node.state_hash();
    node.end_holds(1, DeferralThresholds::default().direct_install_rows_max, 1 << 20);
    node.applier.build_snapshot().await.unwrap();
    let expected = node.state_hash();
    drop(node);

    let mut node = DeferralFixture::open(dir.path()).await;
    assert_eq!((node.state_hash(), node.hash_on_disk()), (expected, before));
    node.end_holds(2, 1, 1);
    let file = node.applier.build_snapshot().await.unwrap().snapshot;
    assert_eq!(file.state_header().unwrap().state_hash, node.state_hash());
}

#[tokio::test]
async fn corrupt_base_snapshot_is_replaced_from_memory() {
    let dir = TempDir::new().unwrap();
    let mut node = DeferralFixture::bootstrap(dir.path()).await;
    node.end_holds(1, 1_000, 1 << 20);
    let base = node.build_snapshot().await;
    let mut bytes = std::fs::read(&base.path).unwrap();
    bytes[5_000] ^= 1;
    std::fs::write(&base.path, bytes).unwrap();
    for client in [2, 3] {
        node.end_holds(client, 10, 1);
        node.build_snapshot().await;
    }
}

#[tokio::test]
async fn replay_at_startup_does_not_accumulate_changed_rows() {
    let dir = TempDir::new().unwrap();
    let node = DeferralFixture::bootstrap(dir.path()).await;
    node.end_holds(1, UNTHROTTLED_ROWS_MAX as u64, 1 << 20);
    let changed = || node.published.state.read().changed_row_count();
    node.checkpointer.checkpoint_during_replay(changed()).await.unwrap();
    assert_eq!(changed(), 0);
}
