//! Tests of recovery when a crash has left the log, the checkpoint and the snapshot at different indexes.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;

use leasehold_state_machine::{LEVEL_MAX, LeaderStamp, codec};
use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt as _;
use tempfile::TempDir;

use super::*;
use crate::types::{Entry, Member, Membership, RaftId, TypeConfig, leader_id};

const LEADER: LeaderStamp = LeaderStamp { term: 2, node: 1 };

fn log_id_at(index: u64) -> LogId {
    LogId { leader_id: leader_id(LEADER), index }
}

fn state_at(index: u64) -> StateMachine {
    let mut state = StateMachine::new();
    state.apply_blank(EntryId { leader: LEADER, index });
    state
}

/// Creates a data directory with the log entries `from..=to` and a checkpoint at the index `checkpoint`.
async fn prepare_data_dir(from: u64, to: u64, checkpoint: u64) -> (TempDir, DataDir) {
    let temp_dir = TempDir::new().unwrap();
    let dir = DataDir::lock(temp_dir.path()).unwrap();
    let mut log = LogStore::open(&dir.log_dir(), &Storage::on_disk()).unwrap();
    let (done, flushed) = TypeConfig::oneshot();
    let entries: Vec<Entry> =
        (0..=to).map(|index| Entry { log_id: log_id_at(index), payload: EntryPayload::Blank }).collect();
    log.append(entries, IOFlushed::signal(done)).await.unwrap();
    flushed.await.unwrap().unwrap();
    if from > 0 {
        log.purge_through(log_id_at(from - 1)).await.unwrap();
    }
    let store = Checkpoint::open(&dir.checkpoint_dir()).unwrap();
    store.write(state_at(checkpoint).take_changes()).unwrap();
    store.flush().unwrap();
    (temp_dir, dir)
}

async fn recover_from_disk(dir: &DataDir) -> Result<RecoveredStorage, StartError> {
    recover(dir, Storage::on_disk(), LEVEL_MAX, DeferralThresholds::default()).await
}

#[tokio::test]
async fn recovery_uses_checkpoint_within_log() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 5).await;
    let recovered = recover_from_disk(&dir).await.unwrap();
    assert_eq!((applied_index(&recovered.state), recovered.log.last_log_id()), (Some(5), Some(log_id_at(9))));
}

/// The log starts after the checkpoint, so using the checkpoint would skip entries and the node's state would diverge.
#[tokio::test]
async fn checkpoint_before_purge_point_is_not_used() {
    let (_temp_dir, dir) = prepare_data_dir(8, 9, 5).await;
    let error = recover_from_disk(&dir).await.err().expect("recovery should fail").to_string();
    assert!(error.contains("begins after entry 7"), "{error}");
    SnapshotFile::write_from_state(&dir.snapshot_dir(), &mut state_at(8)).unwrap();
    let recovered = recover_from_disk(&dir).await.unwrap();
    assert_eq!(applied_index(&recovered.state), Some(8));
}

/// A follower may apply entries before it flushes them, so its log can end before its checkpoint. openraft would treat
/// such a log as lost.
#[tokio::test]
async fn log_shorter_than_checkpoint_is_purged_to_checkpoint() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 20).await;
    let recovered = recover_from_disk(&dir).await.unwrap();
    assert_eq!(applied_index(&recovered.state), Some(20));
    assert_eq!(
        (recovered.log.last_purged_id(), recovered.log.last_log_id()),
        (Some(log_id_at(20)), Some(log_id_at(20)))
    );
}

/// A partitioned leader wrote entries that no other node has. It then reconnected, installed a snapshot, and was killed
/// before updating its log. openraft would reject that log on every start.
#[tokio::test]
async fn log_conflicting_with_snapshot_resumes_from_snapshot() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 2).await;
    let leader = LeaderStamp { term: LEADER.term + 1, node: 2 };
    let last = LogId { leader_id: leader_id(leader), index: 7 };
    let mut state = StateMachine::new();
    state.apply_blank(EntryId { leader, index: 7 });
    SnapshotFile::write_from_state(&dir.snapshot_dir(), &mut state).unwrap();
    for start in 0..2 {
        let recovered = recover_from_disk(&dir).await.unwrap();
        assert_eq!(
            (applied_index(&recovered.state), recovered.log.last_purged_id(), recovered.log.last_log_id()),
            (Some(7), Some(last), Some(last)),
            "{start}"
        );
    }
}

/// A corrupt snapshot must not prevent startup while the checkpoint is intact.
#[tokio::test]
async fn corrupt_snapshot_is_rebuilt_from_checkpoint() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 5).await;
    std::fs::create_dir_all(dir.snapshot_dir()).unwrap();
    let corrupt = SnapshotFile::write_from_state(&dir.snapshot_dir(), &mut state_at(4)).unwrap().path;
    let mut bytes = std::fs::read(&corrupt).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&corrupt, bytes).unwrap();
    let recovered = recover_from_disk(&dir).await.unwrap();
    assert_eq!(
        (applied_index(&recovered.state), recovered.snapshot.unwrap().header.last_entry.unwrap().index),
        (Some(5), 5)
    );
}

/// The snapshot ends before the log starts. openraft would keep sending it to a peer, and that peer would never catch
/// up.
#[tokio::test]
async fn snapshot_before_purge_point_is_rebuilt() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 5).await;
    std::fs::create_dir_all(dir.snapshot_dir()).unwrap();
    SnapshotFile::write_from_state(&dir.snapshot_dir(), &mut state_at(1)).unwrap();
    let recovered = recover_from_disk(&dir).await.unwrap();
    assert_eq!(recovered.snapshot.unwrap().header.last_entry.unwrap().index, 5);
}

/// Writes a snapshot at the index `snapshot` and a checkpoint at index 20, for a cluster with three voters.
fn write_state_ahead_of_log(dir: &DataDir, snapshot: u64) {
    let nodes: BTreeMap<RaftId, Member> = (1..=3).map(|node| (RaftId(node), Member::default())).collect();
    let voters = Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap();
    let mut state = StateMachine::new();
    state.apply_membership(EntryId { leader: LEADER, index: 1 }, codec::encode(&voters));
    state.apply_blank(EntryId { leader: LEADER, index: snapshot });
    SnapshotFile::write_from_state(&dir.snapshot_dir(), &mut state).unwrap();
    state.apply_blank(EntryId { leader: LEADER, index: 20 });
    let store = Checkpoint::open(&dir.checkpoint_dir()).unwrap();
    store.write(state.take_changes()).unwrap();
    store.flush().unwrap();
}

/// The disk may be too full for a new snapshot. The leader resends the missing entries instead.
#[tokio::test]
async fn state_ahead_of_log_needs_no_new_snapshot_with_multiple_voters() {
    // The first snapshot ends within the log, and the second ends beyond it.
    for (snapshot, log_purged) in [(5, 2), (12, 12)] {
        let (_temp_dir, dir) = prepare_data_dir(3, 9, 2).await;
        write_state_ahead_of_log(&dir, snapshot);
        let recovered = recover_from_disk(&dir).await.unwrap();
        assert_eq!(
            (applied_index(&recovered.state), recovered.log.last_purged_id()),
            (Some(20), Some(log_id_at(log_purged)))
        );
        assert_eq!(recovered.log.last_log_id(), Some(log_id_at(log_purged.max(9))));
        let (reported, membership) = recovered.state_ahead.reported_applied().unwrap();
        assert_eq!((reported, membership.membership().voter_ids().count()), (Some(log_id_at(snapshot)), 3));
        assert_eq!(
            std::fs::read_dir(dir.snapshot_dir()).unwrap().count(),
            1,
            "a second snapshot might not fit on disk"
        );
    }
}

/// The disk may have no space for a second copy of the snapshot.
#[tokio::test]
async fn installed_snapshot_ahead_of_log_is_not_rewritten() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 20).await;
    std::fs::create_dir_all(dir.snapshot_dir()).unwrap();
    let installed = SnapshotFile::write_from_state(&dir.snapshot_dir(), &mut state_at(20)).unwrap().path;
    let before = std::fs::metadata(&installed).unwrap().ino();
    let recovered = recover_from_disk(&dir).await.unwrap();
    assert_eq!((applied_index(&recovered.state), recovered.log.last_purged_id()), (Some(20), Some(log_id_at(20))));
    assert_eq!(
        (recovered.snapshot.unwrap().path, std::fs::metadata(&installed).unwrap().ino()),
        (installed.clone(), before)
    );
}

/// A leftover `.opening` file shows that a process died while reading the checkpoint. That does not prove corruption:
/// the process may have been killed for an unrelated reason.
#[tokio::test]
async fn irreplaceable_checkpoint_is_retried_and_never_discarded() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 5).await;
    std::fs::write(dir.checkpoint_dir().with_extension("opening"), []).unwrap();
    let recovered = recover_from_disk(&dir).await.unwrap();
    assert_eq!(applied_index(&recovered.state), Some(5));
    drop(recovered);
    // Recovery wrote a snapshot. Remove it and repeat with a corrupt checkpoint.
    std::fs::remove_dir_all(dir.snapshot_dir()).unwrap();
    let rows = dir.checkpoint_dir().join("db");
    std::fs::write(&rows, b"this is no database, this is garbage of a length that looks like something").unwrap();
    let error = recover_from_disk(&dir).await.err().expect("recovery should fail").to_string();
    assert!(error.contains(dir.checkpoint_dir().to_str().unwrap()) && error.contains("left unchanged"), "{error}");
    assert!(std::fs::read(&rows).unwrap().starts_with(b"this is no database"));
}

/// Until the first snapshot, the log contains every entry.
#[tokio::test]
async fn interrupted_checkpoint_replacement_is_rebuilt_from_log() {
    let (_temp_dir, dir) = prepare_data_dir(0, 9, 5).await;
    let store = Checkpoint::open(&dir.checkpoint_dir()).unwrap();
    let rows = std::iter::once((b"a".to_vec(), Vec::new())).chain(std::iter::from_fn(|| panic!("simulated crash")));
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| store.replace(rows))).unwrap_err();
    assert!(store.is_replacing());
    store.flush().unwrap();
    drop(store);
    let recovered = recover_from_disk(&dir).await.unwrap();
    assert_eq!((applied_index(&recovered.state), recovered.log.last_log_id()), (None, Some(log_id_at(9))));
    // The checkpoint is writable again.
    recovered.checkpoint.write(state_at(7).take_changes()).unwrap();
    assert_eq!(recovered.checkpoint.load().unwrap().as_ref().and_then(applied_index), Some(7));
}
