//! Tests that compaction reclaims disk space and is crash-safe.

use std::fs;

use super::*;

/// A file size that triggers compaction when the checkpoint has few rows.
const OVERSIZED_FILE_BYTES: u64 = 80 << 20;

fn db_file_len(dir: &Path) -> u64 {
    fs::metadata(dir.join("db")).unwrap().len()
}

#[test]
fn mostly_free_file_is_compacted() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("checkpoint");
    let mut rows = sample_rows(3_000, 1);
    let checkpoint = Checkpoint::open(&dir).unwrap();
    checkpoint.write(rows_to_changes(&rows)).unwrap();
    // Extend the file as if many large rows had been removed.
    fs::File::options().write(true).open(dir.join("db")).unwrap().set_len(OVERSIZED_FILE_BYTES).unwrap();
    // No compaction while live rows fill half of the file.
    checkpoint
        .write(Changes { stored_bytes: OVERSIZED_FILE_BYTES / 2, ..rows_to_changes(&sample_rows(1, 2)) })
        .unwrap();
    assert_eq!(db_file_len(&dir), OVERSIZED_FILE_BYTES);
    checkpoint.write(rows_to_changes(&sample_rows(2, 3))).unwrap();
    assert!(db_file_len(&dir) < OVERSIZED_FILE_BYTES / 10, "{}", db_file_len(&dir));
    assert_eq!(file_names_in(parent.path()), ["checkpoint"]);
    // The checkpoint is still usable after compaction.
    checkpoint.write(rows_to_changes(&sample_rows(3, 4))).unwrap();
    rows.extend(sample_rows(3, 4));
    assert_eq!(checkpoint_rows(&checkpoint).unwrap(), rows);
    drop(checkpoint);
    assert_eq!(checkpoint_rows(&Checkpoint::open(&dir).unwrap()).unwrap(), rows);
}

#[test]
fn crash_during_compaction_leaves_one_complete_checkpoint() {
    let parent = tempfile::tempdir().unwrap();
    let path_of = |name: &str| parent.path().join(name);
    let (dir, new, old) = (path_of("checkpoint"), path_of("checkpoint.new"), path_of("checkpoint.old"));
    let rows = sample_rows(500, 1);
    let write = |dir: &Path, rows: &RowMap| Checkpoint::open(dir).unwrap().write(rows_to_changes(rows)).unwrap();
    let check = |step: &str| {
        assert_eq!(checkpoint_rows(&Checkpoint::open(&dir).unwrap()).unwrap(), rows, "{step}");
        assert_eq!(file_names_in(parent.path()), ["checkpoint"], "{step}");
    };
    write(&dir, &rows);
    write(&new, &sample_rows(20, 1));
    fs::write(path_of("checkpoint.new.opening"), []).unwrap();
    check("the new one was not complete");
    fs::rename(&dir, &old).unwrap();
    write(&new, &rows);
    check("the old one had just gone");
    write(&old, &sample_rows(10, 1));
    check("the new one was in its place");
}
