//! Storage tests, most of which use raw rows.

use std::collections::BTreeMap;
use std::path::Path;

use super::snapshot::SnapshotBuilder;
use super::snapshot_format::StoredSnapshotHeader;
use super::{Checkpoint, CheckpointError, SnapshotError, SnapshotFile};
use crate::{Changes, ClusterId, EntryId, LeaderStamp, RowChange};

mod backlog;
mod checkpoint;
mod compaction;
mod corruption;
mod crash;
mod files;
mod pin_lock;
mod snapshot;
mod tables;

type RowMap = BTreeMap<Vec<u8>, Vec<u8>>;

const CLUSTER: ClusterId = ClusterId(0x1234_5678_9abc_def0);

/// Returns `count` rows whose values contain `generation`.
fn sample_rows(count: u32, generation: u32) -> RowMap {
    (0..count).map(|n| (n.to_be_bytes().to_vec(), format!("row {n} of generation {generation}").into_bytes())).collect()
}

fn rows_to_changes(table: &RowMap) -> Changes {
    let rows = table.iter().map(|(key, value)| RowChange { key: key.clone(), value: Some(value.clone()) }).collect();
    Changes { rows, ..Changes::default() }
}

/// Creates a checkpoint with these rows in a temporary directory.
fn checkpoint_with_rows(rows: &RowMap) -> (tempfile::TempDir, Checkpoint) {
    let dir = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(dir.path()).unwrap();
    checkpoint.write(rows_to_changes(rows)).unwrap();
    (dir, checkpoint)
}

fn checkpoint_rows(checkpoint: &Checkpoint) -> Result<RowMap, CheckpointError> {
    checkpoint.load_rows()?.collect()
}

fn entry_id(index: u64, term: u64) -> EntryId {
    EntryId { leader: LeaderStamp { term, node: 1 }, index }
}

fn snapshot_header(index: u64, term: u64) -> StoredSnapshotHeader {
    StoredSnapshotHeader {
        cluster: Some(CLUSTER),
        last_entry: Some(entry_id(index, term)),
        membership: Some((entry_id(1, 1), b"three nodes".to_vec())),
    }
}

fn write_snapshot(dir: &Path, index: u64, term: u64, table: &RowMap) -> SnapshotFile {
    let mut builder = SnapshotBuilder::create(dir, snapshot_header(index, term)).unwrap();
    for (key, value) in table {
        builder.write_row(key, value).unwrap();
    }
    builder.finish().unwrap()
}

fn snapshot_rows(file: &SnapshotFile) -> Result<RowMap, SnapshotError> {
    file.read_rows()?.1.collect()
}

fn file_names_in(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> =
        std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
