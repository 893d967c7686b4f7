//! Snapshots and checkpoints that are made from a backlog.

use proptest::prelude::*;

use super::tables::{Log, assert_same};
use super::*;

#[derive(Debug, Clone)]
enum Step {
    Acquire(u32, u64),
    Write,
    Defer,
    Snapshot,
    CatchUp,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..12_u32, 100..1_000_u64).prop_map(|(lock, ttl_ms)| Step::Acquire(lock, ttl_ms)),
        2 => Just(Step::Write),
        3 => Just(Step::Defer),
        2 => Just(Step::Snapshot),
        1 => Just(Step::CatchUp),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn deferred_changes_reach_every_snapshot_and_finally_the_checkpoint(steps in prop::collection::vec(step(), 1..80)) {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = dir.path().join("snapshots");
        let checkpoint = Checkpoint::open(&dir.path().join("checkpoint")).unwrap();
        let mut log = Log::founded();
        checkpoint.write(log.state.take_changes()).unwrap();
        let (mut taken, mut on_disk) = (log.state.rows(), log.state.rows());
        for step in steps.into_iter().chain([Step::Defer, Step::Snapshot, Step::CatchUp]) {
            match step {
                Step::Acquire(lock, ttl_ms) => log.acquire(lock, ttl_ms),
                Step::Write => {
                    checkpoint.write(log.state.take_changes()).unwrap();
                    taken = log.state.rows();
                }
                Step::Defer => {
                    checkpoint.defer(log.state.take_changes());
                    taken = log.state.rows();
                    prop_assert!(checkpoint.has_backlog());
                }
                Step::Snapshot => {
                    let snapshot = SnapshotFile::write(&snapshots, &checkpoint).unwrap().unwrap();
                    prop_assert_eq!(&snapshot.load().unwrap().rows(), &taken);
                    snapshot.remove_older(&snapshots).unwrap();
                }
                Step::CatchUp => {
                    checkpoint.catch_up().unwrap();
                    prop_assert!(!checkpoint.has_backlog());
                }
            }
            if !checkpoint.has_backlog() {
                on_disk.clone_from(&taken);
            }
            prop_assert_eq!(&checkpoint.load().unwrap().unwrap().rows(), &on_disk);
        }
    }
}

/// An empty checkpoint that continues from a snapshot of the log's state, with one more deferred change.
fn continued_from_snapshot(dir: &Path) -> (Log, Checkpoint, SnapshotFile) {
    let checkpoint = Checkpoint::open(&dir.join("checkpoint")).unwrap();
    let mut log = Log::founded();
    (0..20).for_each(|lock| log.acquire(lock, 60_000));
    drop(log.state.take());
    let base = SnapshotFile::write_state(&dir.join("snapshots"), &mut log.state).unwrap();
    checkpoint.defer_install(&base).unwrap();
    log.acquire(99, 60_000);
    checkpoint.write(log.state.take_changes()).unwrap();
    (log, checkpoint, base)
}

#[test]
fn the_base_snapshot_stays_usable_after_its_file_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, checkpoint, _) = continued_from_snapshot(dir.path());
    assert!(checkpoint.load().unwrap().is_none());
    SnapshotFile::remove_all(&dir.path().join("snapshots")).unwrap();
    checkpoint.catch_up().unwrap();
    assert_same(&mut checkpoint.load().unwrap().unwrap(), &mut log.state);
}

#[test]
fn a_corrupt_base_snapshot_yields_neither_snapshot_nor_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = dir.path().join("snapshots");
    let (mut log, checkpoint, base) = continued_from_snapshot(dir.path());
    let intact = std::fs::read(&base.path).unwrap();
    for offset in [8, 100, intact.len() / 2, intact.len() - 1] {
        let mut bytes = intact.clone();
        bytes[offset] ^= 1;
        std::fs::write(&base.path, bytes).unwrap();
        assert!(matches!(SnapshotFile::write(&snapshots, &checkpoint), Err(SnapshotError::Damaged { .. })), "{offset}");
        assert!(matches!(checkpoint.catch_up(), Err(SnapshotError::Damaged { .. })), "{offset}");
        assert!(checkpoint.load().unwrap().is_none());
        assert_eq!(names_in(&snapshots).len(), 1);
    }
    // The failures have not dropped any change.
    std::fs::write(&base.path, intact).unwrap();
    checkpoint.catch_up().unwrap();
    assert_same(&mut checkpoint.load().unwrap().unwrap(), &mut log.state);
}

#[test]
fn installing_a_snapshot_drops_the_backlog() {
    let dir = tempfile::tempdir().unwrap();
    let (_, checkpoint, base) = continued_from_snapshot(dir.path());
    checkpoint.install(&base).unwrap();
    assert!(!checkpoint.has_backlog());
    assert_same(&mut checkpoint.load().unwrap().unwrap(), &mut base.load().unwrap());
}
