//! Snapshots and checkpoints that are made from a backlog.

use proptest::prelude::*;

use super::tables::{TestLog, assert_same_state};
use super::*;

#[derive(Debug, Clone)]
enum BacklogStep {
    Acquire(u32, u64),
    Write,
    Defer,
    Snapshot,
    FlushBacklog,
}

fn step_strategy() -> impl Strategy<Value = BacklogStep> {
    prop_oneof![
        12 => (0..12_u32, 100..1_000_u64).prop_map(|(lock, ttl_ms)| BacklogStep::Acquire(lock, ttl_ms)),
        2 => Just(BacklogStep::Write),
        3 => Just(BacklogStep::Defer),
        2 => Just(BacklogStep::Snapshot),
        1 => Just(BacklogStep::FlushBacklog),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn deferred_changes_reach_snapshots_and_checkpoint(steps in prop::collection::vec(step_strategy(), 1..80)) {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = dir.path().join("snapshots");
        let checkpoint = Checkpoint::open(&dir.path().join("checkpoint")).unwrap();
        let mut log = TestLog::bootstrapped();
        checkpoint.write(log.state.take_changes()).unwrap();
        let (mut taken, mut on_disk) = (log.state.to_rows(), log.state.to_rows());
        for step in steps.into_iter().chain([BacklogStep::Defer, BacklogStep::Snapshot, BacklogStep::FlushBacklog]) {
            match step {
                BacklogStep::Acquire(lock, ttl_ms) => log.acquire(lock, ttl_ms),
                BacklogStep::Write => {
                    checkpoint.write(log.state.take_changes()).unwrap();
                    taken = log.state.to_rows();
                }
                BacklogStep::Defer => {
                    checkpoint.defer_write(log.state.take_changes());
                    taken = log.state.to_rows();
                    prop_assert!(checkpoint.has_backlog());
                }
                BacklogStep::Snapshot => {
                    let snapshot = SnapshotFile::write(&snapshots, &checkpoint).unwrap().unwrap();
                    prop_assert_eq!(&snapshot.load().unwrap().to_rows(), &taken);
                    snapshot.remove_older(&snapshots).unwrap();
                }
                BacklogStep::FlushBacklog => {
                    checkpoint.flush_backlog().unwrap();
                    prop_assert!(!checkpoint.has_backlog());
                }
            }
            if !checkpoint.has_backlog() {
                on_disk.clone_from(&taken);
            }
            prop_assert_eq!(&checkpoint.load().unwrap().unwrap().to_rows(), &on_disk);
        }
    }
}

/// Returns an empty checkpoint whose backlog has a base snapshot of the log's state and one further change.
fn checkpoint_with_base_snapshot(dir: &Path) -> (TestLog, Checkpoint, SnapshotFile) {
    let checkpoint = Checkpoint::open(&dir.join("checkpoint")).unwrap();
    let mut log = TestLog::bootstrapped();
    (0..20).for_each(|lock| log.acquire(lock, 60_000));
    drop(log.state.take_unsorted_changes());
    let base = SnapshotFile::write_from_state(&dir.join("snapshots"), &mut log.state).unwrap();
    checkpoint.defer_install(&base).unwrap();
    log.acquire(99, 60_000);
    checkpoint.write(log.state.take_changes()).unwrap();
    (log, checkpoint, base)
}

#[test]
fn base_snapshot_stays_usable_after_its_file_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, checkpoint, _) = checkpoint_with_base_snapshot(dir.path());
    assert!(checkpoint.load().unwrap().is_none());
    SnapshotFile::remove_all(&dir.path().join("snapshots")).unwrap();
    checkpoint.flush_backlog().unwrap();
    assert_same_state(&mut checkpoint.load().unwrap().unwrap(), &mut log.state);
}

#[test]
fn corrupt_base_snapshot_fails_snapshot_and_backlog_flush() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = dir.path().join("snapshots");
    let (mut log, checkpoint, base) = checkpoint_with_base_snapshot(dir.path());
    let intact = std::fs::read(&base.path).unwrap();
    for offset in [8, 100, intact.len() / 2, intact.len() - 1] {
        let mut bytes = intact.clone();
        bytes[offset] ^= 1;
        std::fs::write(&base.path, bytes).unwrap();
        assert!(matches!(SnapshotFile::write(&snapshots, &checkpoint), Err(SnapshotError::Corrupt { .. })), "{offset}");
        assert!(matches!(checkpoint.flush_backlog(), Err(SnapshotError::Corrupt { .. })), "{offset}");
        assert!(checkpoint.load().unwrap().is_none());
        assert_eq!(file_names_in(&snapshots).len(), 1);
    }
    // No change was lost by the failures.
    std::fs::write(&base.path, intact).unwrap();
    checkpoint.flush_backlog().unwrap();
    assert_same_state(&mut checkpoint.load().unwrap().unwrap(), &mut log.state);
}

#[test]
fn snapshot_install_drops_backlog() {
    let dir = tempfile::tempdir().unwrap();
    let (_, checkpoint, base) = checkpoint_with_base_snapshot(dir.path());
    checkpoint.install(&base).unwrap();
    assert!(!checkpoint.has_backlog());
    assert_same_state(&mut checkpoint.load().unwrap().unwrap(), &mut base.load().unwrap());
}
