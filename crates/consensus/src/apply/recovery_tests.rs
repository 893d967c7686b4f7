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
async fn left(from: u64, to: u64, checkpoint: u64) -> (TempDir, DataDir) {
    let folder = TempDir::new().unwrap();
    let dir = DataDir::lock(folder.path()).unwrap();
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
    (folder, dir)
}

#[tokio::test]
async fn a_checkpoint_within_the_log_is_what_a_node_goes_on_from() {
    let (_folder, dir) = left(3, 9, 5).await;
    let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!((index_of(&found.state), found.log.last()), (Some(5), Some(id(9))));
}

/// The node would go on over a gap in the log, with other tables than the other nodes.
#[tokio::test]
async fn a_checkpoint_behind_the_purge_point_is_not_used() {
    let (_folder, dir) = left(8, 9, 5).await;
    let error =
        recover(&dir, Storage::files(), LEVEL_MAX).await.err().expect("nothing is left to go on from").to_string();
    assert!(error.contains("begins after entry 7"), "{error}");
    SnapshotFile::write_state(&dir.snapshots(), &mut applied_through(8)).unwrap();
    let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!(index_of(&found.state), Some(8));
}

/// A follower applies before its own flush. openraft takes a log that ends before the applied state for a lost one.
#[tokio::test]
async fn a_log_that_ends_before_the_checkpoint_is_purged_through_it() {
    let (_folder, dir) = left(3, 9, 20).await;
    let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!(index_of(&found.state), Some(20));
    assert_eq!((found.log.purged(), found.log.last()), (Some(id(20)), Some(id(20))));
}

/// A leader that was cut off wrote entries that no other node has. It came back, installed a snapshot, and was killed
/// before its log knew of that. openraft refuses such a log at each start.
#[tokio::test]
async fn a_log_with_another_entry_where_the_checkpoint_ends_goes_on_from_the_checkpoint() {
    let (_folder, dir) = left(3, 9, 2).await;
    let leader = LeaderStamp { term: LEADER.term + 1, node: 2 };
    let last = LogId { leader_id: leader_id(leader), index: 7 };
    let mut state = StateMachine::new();
    state.apply_blank(EntryId { leader, index: 7 });
    SnapshotFile::write_state(&dir.snapshots(), &mut state).unwrap();
    for start in 0..2 {
        let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
        assert_eq!(
            (index_of(&found.state), found.log.purged(), found.log.last()),
            (Some(7), Some(last), Some(last)),
            "{start}"
        );
    }
}

/// One flipped bit is no reason to stay away while the checkpoint is whole.
#[tokio::test]
async fn a_damaged_snapshot_is_made_anew_from_the_checkpoint() {
    let (_folder, dir) = left(3, 9, 5).await;
    std::fs::create_dir_all(dir.snapshots()).unwrap();
    let damaged = SnapshotFile::write_state(&dir.snapshots(), &mut applied_through(4)).unwrap().path;
    let mut bytes = std::fs::read(&damaged).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&damaged, bytes).unwrap();
    let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!((index_of(&found.state), found.snapshot.unwrap().head.last.unwrap().index), (Some(5), 5));
}

/// openraft would send it to a peer again and again, which would never come to the beginning of the log.
#[tokio::test]
async fn a_snapshot_behind_the_purge_point_is_made_anew() {
    let (_folder, dir) = left(3, 9, 5).await;
    std::fs::create_dir_all(dir.snapshots()).unwrap();
    SnapshotFile::write_state(&dir.snapshots(), &mut applied_through(1)).unwrap();
    let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!(found.snapshot.unwrap().head.last.unwrap().index, 5);
}

/// Writes a snapshot of entry `snapshot`, and a checkpoint of entry 20, of a cluster with three voters.
fn tables_ahead(dir: &DataDir, snapshot: u64) {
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
async fn a_node_of_a_cluster_whose_tables_are_ahead_of_its_log_starts_without_another_snapshot() {
    // The log has the last entry of the first snapshot, and not that of the second.
    for (snapshot, log_purged) in [(5, 2), (12, 12)] {
        let (_folder, dir) = left(3, 9, 2).await;
        tables_ahead(&dir, snapshot);
        let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
        assert_eq!((index_of(&found.state), found.log.purged()), (Some(20), Some(id(log_purged))));
        assert_eq!(found.log.last(), Some(id(log_purged.max(9))));
        let (told, membership) = found.head_start.told().unwrap();
        assert_eq!((told, membership.membership().voter_ids().count()), (Some(id(snapshot)), 3));
        assert_eq!(std::fs::read_dir(dir.snapshots()).unwrap().count(), 1, "there may be no room for another one");
    }
}

/// There may be no room for it twice.
#[tokio::test]
async fn a_snapshot_that_was_taken_in_before_the_log_heard_of_it_is_not_written_again() {
    let (_folder, dir) = left(3, 9, 20).await;
    std::fs::create_dir_all(dir.snapshots()).unwrap();
    let taken_in = SnapshotFile::write_state(&dir.snapshots(), &mut applied_through(20)).unwrap().path;
    let before = std::fs::metadata(&taken_in).unwrap().ino();
    let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!((index_of(&found.state), found.log.purged()), (Some(20), Some(id(20))));
    assert_eq!((found.snapshot.unwrap().path, std::fs::metadata(&taken_in).unwrap().ino()), (taken_in.clone(), before));
}

/// A process that ended while it read the checkpoint may have been killed for any reason.
#[tokio::test]
async fn a_checkpoint_that_nothing_can_replace_is_read_again_and_never_thrown_away() {
    let (_folder, dir) = left(3, 9, 5).await;
    std::fs::write(dir.checkpoint().with_extension("opening"), []).unwrap();
    let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!(index_of(&found.state), Some(5));
    drop(found);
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
async fn a_checkpoint_that_was_cut_off_is_made_anew_from_the_log() {
    let (_folder, dir) = left(0, 9, 5).await;
    let store = Checkpoint::open(&dir.checkpoint()).unwrap();
    let rows = std::iter::once((b"a".to_vec(), Vec::new())).chain(std::iter::from_fn(|| panic!("cut off")));
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| store.replace(rows))).unwrap_err();
    assert!(store.is_replacing());
    store.flush().unwrap();
    drop(store);
    let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
    assert_eq!((index_of(&found.state), found.log.last()), (None, Some(id(9))));
    // It can be written again.
    found.checkpoint.write(applied_through(7).take_changes()).unwrap();
    assert_eq!(found.checkpoint.load().unwrap().as_ref().and_then(index_of), Some(7));
}
