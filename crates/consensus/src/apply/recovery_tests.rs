//! Log, checkpoint and snapshot that a crash left at different positions.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;

use leasehold_state_machine::{LEVEL_MAX, LeaderStamp, codec};
use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft::type_config::TypeConfigExt as _;
use tempfile::TempDir;

use super::*;
use crate::types::{Entry, Member, Membership, TypeConfig, leader_id};

const LEADER: LeaderStamp = LeaderStamp { term: 2, node: 1 };

fn id(index: u64) -> LogId {
    LogId { leader_id: leader_id(LEADER), index }
}

fn applied_through(index: u64) -> StateMachine {
    let mut state = StateMachine::new();
    state.apply_blank(EntryId { leader: LEADER, index });
    state
}

/// A folder whose log holds the entries `from..=to`, whose checkpoint is of entry `checkpoint`.
async fn prepare_data_dir(from: u64, to: u64, checkpoint: u64) -> (TempDir, DataDir) {
    let temp_dir = TempDir::new().unwrap();
    let dir = DataDir::lock(temp_dir.path()).unwrap();
    let mut log = LogStore::open(&dir.log(), &Storage::files()).unwrap();
    let (done, flushed) = TypeConfig::oneshot();
    let entries: Vec<Entry> = (0..=to).map(|index| Entry { log_id: id(index), payload: EntryPayload::Blank }).collect();
    log.append(entries, IOFlushed::signal(done)).await.unwrap();
    flushed.await.unwrap().unwrap();
    if from > 0 {
        log.purge_through(id(from - 1)).await.unwrap();
    }
    let store = Checkpoint::open(&dir.checkpoint()).unwrap();
    store.write(applied_through(checkpoint).take_changes()).unwrap();
    store.flush().unwrap();
    (temp_dir, dir)
}

#[tokio::test]
async fn recovery_uses_checkpoint_within_log() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 5).await;
    let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!((applied_index(&recovered.state), recovered.log.last()), (Some(5), Some(id(9))));
}

/// The node would go on over a gap in the log, with other tables than the other nodes.
#[tokio::test]
async fn checkpoint_before_purge_point_is_not_used() {
    let (_temp_dir, dir) = prepare_data_dir(8, 9, 5).await;
    let error =
        recover(&dir, Storage::files(), LEVEL_MAX).await.err().expect("nothing is left to go on from").to_string();
    assert!(error.contains("begins after entry 7"), "{error}");
    SnapshotFile::write_state(&dir.snapshots(), &mut applied_through(8)).unwrap();
    let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!(applied_index(&recovered.state), Some(8));
}

/// A follower applies before its own flush. openraft takes a log that ends before the applied state for a lost one.
#[tokio::test]
async fn log_shorter_than_checkpoint_is_purged_to_checkpoint() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 20).await;
    let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!(applied_index(&recovered.state), Some(20));
    assert_eq!((recovered.log.purged(), recovered.log.last()), (Some(id(20)), Some(id(20))));
}

/// A leader that was cut off wrote entries that no other node has. It came back, installed a snapshot, and was killed
/// before its log knew of that. openraft refuses such a log at each start.
#[tokio::test]
async fn log_conflicting_with_snapshot_resumes_from_snapshot() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 2).await;
    let leader = LeaderStamp { term: LEADER.term + 1, node: 2 };
    let last = LogId { leader_id: leader_id(leader), index: 7 };
    let mut state = StateMachine::new();
    state.apply_blank(EntryId { leader, index: 7 });
    SnapshotFile::write_state(&dir.snapshots(), &mut state).unwrap();
    for start in 0..2 {
        let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
        assert_eq!(
            (applied_index(&recovered.state), recovered.log.purged(), recovered.log.last()),
            (Some(7), Some(last), Some(last)),
            "{start}"
        );
    }
}

/// One flipped bit is no reason to stay away while the checkpoint is whole.
#[tokio::test]
async fn corrupt_snapshot_is_rebuilt_from_checkpoint() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 5).await;
    std::fs::create_dir_all(dir.snapshots()).unwrap();
    let corrupt = SnapshotFile::write_state(&dir.snapshots(), &mut applied_through(4)).unwrap().path;
    let mut bytes = std::fs::read(&corrupt).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&corrupt, bytes).unwrap();
    let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!(
        (applied_index(&recovered.state), recovered.snapshot.unwrap().header.last_entry.unwrap().index),
        (Some(5), 5)
    );
}

/// openraft would send it to a peer again and again, which would never come to the beginning of the log.
#[tokio::test]
async fn snapshot_before_purge_point_is_rebuilt() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 5).await;
    std::fs::create_dir_all(dir.snapshots()).unwrap();
    SnapshotFile::write_state(&dir.snapshots(), &mut applied_through(1)).unwrap();
    let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!(recovered.snapshot.unwrap().header.last_entry.unwrap().index, 5);
}

/// Writes a snapshot of entry `snapshot`, and a checkpoint of entry 20, of a cluster with three voters.
fn write_state_ahead_of_log(dir: &DataDir, snapshot: u64) {
    let nodes: BTreeMap<u64, Member> = (1..=3).map(|node| (node, Member::default())).collect();
    let voters = Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap();
    let mut state = StateMachine::new();
    state.apply_membership(EntryId { leader: LEADER, index: 1 }, codec::encode(&voters));
    state.apply_blank(EntryId { leader: LEADER, index: snapshot });
    SnapshotFile::write_state(&dir.snapshots(), &mut state).unwrap();
    state.apply_blank(EntryId { leader: LEADER, index: 20 });
    let store = Checkpoint::open(&dir.checkpoint()).unwrap();
    store.write(state.take_changes()).unwrap();
    store.flush().unwrap();
}

/// The disk may be full. The other nodes send again what the log lacks.
#[tokio::test]
async fn state_ahead_of_log_needs_no_new_snapshot_with_multiple_voters() {
    // The log has the last entry of the first snapshot, and not that of the second.
    for (snapshot, log_purged) in [(5, 2), (12, 12)] {
        let (_temp_dir, dir) = prepare_data_dir(3, 9, 2).await;
        write_state_ahead_of_log(&dir, snapshot);
        let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
        assert_eq!((applied_index(&recovered.state), recovered.log.purged()), (Some(20), Some(id(log_purged))));
        assert_eq!(recovered.log.last(), Some(id(log_purged.max(9))));
        let (reported, membership) = recovered.state_ahead.reported_applied().unwrap();
        assert_eq!((reported, membership.membership().voter_ids().count()), (Some(id(snapshot)), 3));
        assert_eq!(std::fs::read_dir(dir.snapshots()).unwrap().count(), 1, "there may be no room for another one");
    }
}

/// There may be no room for it twice.
#[tokio::test]
async fn installed_snapshot_ahead_of_log_is_not_rewritten() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 20).await;
    std::fs::create_dir_all(dir.snapshots()).unwrap();
    let installed = SnapshotFile::write_state(&dir.snapshots(), &mut applied_through(20)).unwrap().path;
    let before = std::fs::metadata(&installed).unwrap().ino();
    let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!((applied_index(&recovered.state), recovered.log.purged()), (Some(20), Some(id(20))));
    assert_eq!(
        (recovered.snapshot.unwrap().path, std::fs::metadata(&installed).unwrap().ino()),
        (installed.clone(), before)
    );
}

/// A process that ended while it read the checkpoint may have been killed for any reason.
#[tokio::test]
async fn irreplaceable_checkpoint_is_retried_and_never_discarded() {
    let (_temp_dir, dir) = prepare_data_dir(3, 9, 5).await;
    std::fs::write(dir.checkpoint().with_extension("opening"), []).unwrap();
    let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!(applied_index(&recovered.state), Some(5));
    drop(recovered);
    // Now there is a snapshot; without it the same again, with garbage.
    std::fs::remove_dir_all(dir.snapshots()).unwrap();
    let rows = dir.checkpoint().join("db");
    std::fs::write(&rows, b"this is no database, this is garbage of a length that looks like something").unwrap();
    let error =
        recover(&dir, Storage::files(), LEVEL_MAX).await.err().expect("nothing is left to go on from").to_string();
    assert!(error.contains(dir.checkpoint().to_str().unwrap()) && error.contains("left unchanged"), "{error}");
    assert!(std::fs::read(&rows).unwrap().starts_with(b"this is no database"));
}

/// Before there is a snapshot, the log has it all.
#[tokio::test]
async fn interrupted_checkpoint_replacement_is_rebuilt_from_log() {
    let (_temp_dir, dir) = prepare_data_dir(0, 9, 5).await;
    let store = Checkpoint::open(&dir.checkpoint()).unwrap();
    let rows = std::iter::once((b"a".to_vec(), Vec::new())).chain(std::iter::from_fn(|| panic!("cut off")));
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| store.replace(rows))).unwrap_err();
    assert!(store.is_replacing());
    store.flush().unwrap();
    drop(store);
    let recovered = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!((applied_index(&recovered.state), recovered.log.last()), (None, Some(id(9))));
    // It can be written again.
    recovered.checkpoint.write(applied_through(7).take_changes()).unwrap();
    assert_eq!(recovered.checkpoint.load().unwrap().as_ref().and_then(applied_index), Some(7));
}
