//! Tests that a full state is preserved across checkpoints, crashes and snapshots.

use proptest::prelude::*;

use super::super::SnapshotReceiver;
use super::*;
use crate::{
    Acquire, Batch, BootstrapCluster, Command, LEVEL_MAX, LeaseRequest, Limits, LockRequest, LogTime, Mode, Operation,
    RequestId, StateMachine, Wait,
};

/// Applies entries with consecutive indexes.
pub(super) struct TestLog {
    pub(super) state: StateMachine,
    next_index: u64,
}

impl TestLog {
    pub(super) fn bootstrapped() -> Self {
        let mut log = Self { state: StateMachine::new(), next_index: 2 };
        log.state.apply_membership(entry_id(1, 1), b"three nodes".to_vec());
        log.apply(
            0,
            Operation::Bootstrap(BootstrapCluster {
                cluster: CLUSTER,
                counter_start: 1 << 20,
                limits: Limits::default(),
                level: LEVEL_MAX,
            }),
        );
        log
    }

    fn apply(&mut self, step_ms: u64, operation: Operation) {
        let stamped_by = entry_id(0, 1).leader;
        let time = LogTime(self.state.now().0 + step_ms);
        let commands = vec![Command::new(operation)];
        self.state.apply(entry_id(self.next_index, 1), &Batch { time, stamped_by, commands });
        self.next_index += 1;
    }

    pub(super) fn acquire(&mut self, lock: u32, ttl_ms: u64) {
        self.apply(
            50,
            Operation::Acquire(Acquire {
                request: RequestId { client: 7, counter: self.next_index },
                attempt: 1,
                lowest_unanswered: 1,
                namespace: "default".to_owned(),
                locks: vec![LockRequest { name: format!("lock-{lock}"), mode: Mode::Exclusive }],
                owner: "somebody".to_owned(),
                metadata: String::new(),
                lease: LeaseRequest::Dedicated { ttl_ms },
                wait: Wait::For { wait_ms: 5_000 },
                ..Acquire::default()
            }),
        );
    }

    fn with_locks(count: u32) -> Self {
        let mut log = Self::bootstrapped();
        for lock in 0..count {
            log.acquire(lock % (count / 2).max(1), 1_000 + u64::from(lock) * 10);
        }
        log
    }
}

pub(super) fn assert_same_state(actual: &mut StateMachine, expected: &mut StateMachine) {
    assert_eq!(actual.last_applied(), expected.last_applied());
    assert_eq!(actual.now(), expected.now());
    assert_eq!(actual.state_hash(), expected.state_hash());
    assert_eq!(actual.to_rows(), expected.to_rows());
}

#[test]
fn snapshot_of_checkpoint_restores_same_state() {
    let dir = tempfile::tempdir().unwrap();
    let (snapshots, received) = (dir.path().join("snapshots"), dir.path().join("received"));
    let checkpoint = Checkpoint::open(&dir.path().join("checkpoint")).unwrap();
    assert!(SnapshotFile::write(&snapshots, &checkpoint).unwrap().is_none(), "nothing was applied");

    let mut log = TestLog::with_locks(300);
    checkpoint.write(log.state.take_changes()).unwrap();
    let snapshot = SnapshotFile::write(&snapshots, &checkpoint).unwrap().unwrap();
    assert_eq!(snapshot.header.last_entry, log.state.last_applied());
    assert_eq!(snapshot.header.cluster, Some(CLUSTER));
    assert_eq!(snapshot.header.membership, Some((entry_id(1, 1), b"three nodes".to_vec())));
    assert!(!checkpoint.is_pinned());
    assert_same_state(&mut snapshot.load().unwrap(), &mut log.state);
    assert_same_state(&mut checkpoint.load().unwrap().unwrap(), &mut log.state);

    // Transfer the snapshot to an empty node, which must produce an identical file.
    let mut receiver = SnapshotReceiver::create(&received, Some(CLUSTER)).unwrap();
    receiver.write_chunk(&std::fs::read(&snapshot.path).unwrap()).unwrap();
    let arrived = receiver.finish().unwrap();
    let other = Checkpoint::open(&dir.path().join("other")).unwrap();
    other.install(&arrived).unwrap();
    assert_same_state(&mut other.load().unwrap().unwrap(), &mut log.state);
    let again = SnapshotFile::write(&dir.path().join("again"), &other).unwrap().unwrap();
    assert_eq!(std::fs::read(&again.path).unwrap(), std::fs::read(&snapshot.path).unwrap());
    let from_state = SnapshotFile::write_from_state(&dir.path().join("of-state"), &mut log.state).unwrap();
    assert_eq!(std::fs::read(&from_state.path).unwrap(), std::fs::read(&snapshot.path).unwrap());
}

#[test]
fn state_hash_mismatch_fails_load_and_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(&dir.path().join("checkpoint")).unwrap();
    let mut log = TestLog::with_locks(20);
    let mut rows = log.state.to_rows();
    rows.pop();
    checkpoint.replace(rows).unwrap();
    let error = checkpoint.load().unwrap_err();
    assert!(
        matches!(error, CheckpointError::InvalidState { source: crate::RestoreError::HashMismatch { .. }, .. }),
        "{error}"
    );
    assert!(error.is_discardable());
    let snapshots = dir.path().join("snapshots");
    let error = SnapshotFile::write(&snapshots, &checkpoint).unwrap_err();
    assert!(matches!(error, SnapshotError::Checkpoint(CheckpointError::InvalidState { .. })), "{error}");
    assert!(file_names_in(&snapshots).is_empty());
    assert!(!checkpoint.is_pinned());
}

#[test]
fn checkpoint_missing_earlier_changes_fails_to_load() {
    let dir = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(dir.path()).unwrap();
    let mut log = TestLog::with_locks(20);
    drop(log.state.take_changes());
    log.acquire(999, 5_000);
    checkpoint.write(log.state.take_changes()).unwrap();
    assert!(matches!(checkpoint.load(), Err(CheckpointError::InvalidState { .. })));
}

#[test]
fn snapshot_with_mismatched_header_is_corrupt() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = TestLog::with_locks(20);
    let snapshot = write_snapshot(dir.path(), 4_711, 1, &log.state.to_rows().into_iter().collect());
    assert!(matches!(snapshot.load(), Err(SnapshotError::Corrupt { .. })));
}

#[derive(Debug, Clone)]
enum StorageStep {
    Acquire(u32, u64),
    Tick(u64),
    Checkpoint,
    Snapshot,
    Crash,
}

fn step_strategy() -> impl Strategy<Value = StorageStep> {
    prop_oneof![
        12 => (0..12_u32, 100..4_000_u64).prop_map(|(lock, ttl_ms)| StorageStep::Acquire(lock, ttl_ms)),
        4 => (0..900_u64).prop_map(StorageStep::Tick),
        3 => Just(StorageStep::Checkpoint),
        1 => Just(StorageStep::Snapshot),
        1 => Just(StorageStep::Crash),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn checkpoint_and_snapshots_restore_last_checkpointed_state(
        steps in prop::collection::vec(step_strategy(), 1..80)
    ) {
        let dir = tempfile::tempdir().unwrap();
        let (folder, snapshots) = (dir.path().join("checkpoint"), dir.path().join("snapshots"));
        let mut checkpoint = Checkpoint::open(&folder).unwrap();
        let mut log = TestLog::bootstrapped();
        // Rows and next log index as of the last checkpoint.
        let mut saved = None;
        for step in steps {
            match step {
                StorageStep::Acquire(lock, ttl_ms) => log.acquire(lock, ttl_ms),
                StorageStep::Tick(ms) => log.apply(ms, Operation::Tick),
                StorageStep::Checkpoint => {
                    checkpoint.write(log.state.take_changes()).unwrap();
                    saved = Some((log.state.to_rows(), log.next_index));
                }
                StorageStep::Snapshot => {
                    let snapshot = SnapshotFile::write(&snapshots, &checkpoint).unwrap();
                    prop_assert_eq!(snapshot.is_some(), saved.is_some());
                    if let (Some(snapshot), Some((rows, _))) = (snapshot, &saved) {
                        prop_assert_eq!(&snapshot.load().unwrap().to_rows(), rows);
                        prop_assert_eq!(SnapshotFile::open_newest(&snapshots).unwrap().unwrap().path, snapshot.path);
                    }
                }
                StorageStep::Crash => {
                    drop(checkpoint);
                    checkpoint = Checkpoint::open(&folder).unwrap();
                    let loaded = checkpoint.load().unwrap();
                    prop_assert_eq!(loaded.is_some(), saved.is_some());
                    log = match (loaded, &saved) {
                        (Some(mut state), Some((rows, next))) => {
                            prop_assert_eq!(&state.to_rows(), rows);
                            TestLog { state, next_index: *next }
                        }
                        _ => TestLog::bootstrapped(),
                    };
                }
            }
        }
    }
}
