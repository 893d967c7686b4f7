//! Tests for writing, replacing and reopening a checkpoint.

use proptest::prelude::*;

use super::super::checkpoint::ATOMIC_WRITE_ROWS_MAX;
use super::*;

#[test]
fn new_directory_has_no_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(dir.path()).unwrap();
    assert!(checkpoint.load().unwrap().is_none());
    drop(checkpoint);
    let reopened = Checkpoint::open(dir.path()).unwrap();
    assert!(reopened.load().unwrap().is_none());
}

#[test]
fn rows_survive_reopen() {
    let mut expected = sample_rows(500, 1);
    let (dir, checkpoint) = checkpoint_with_rows(&expected);
    let removed = expected.pop_first().unwrap().0;
    let mut second = rows_to_changes(&RowMap::from([(b"new".to_vec(), vec![7; 3_000])]));
    second.rows.push(RowChange { key: removed, value: None });
    expected.insert(b"new".to_vec(), vec![7; 3_000]);
    checkpoint.write(second).unwrap();
    drop(checkpoint);
    assert_eq!(checkpoint_rows(&Checkpoint::open(dir.path()).unwrap()).unwrap(), expected);
}

#[test]
fn replace_removes_all_old_rows() {
    let (dir, checkpoint) = checkpoint_with_rows(&sample_rows(2_500, 1));
    let mut expected = sample_rows(1_200, 2);
    checkpoint.replace(expected.clone()).unwrap();
    assert_eq!(checkpoint_rows(&checkpoint).unwrap(), expected);
    checkpoint.write(rows_to_changes(&sample_rows(1, 3))).unwrap();
    drop(checkpoint);
    expected.extend(sample_rows(1, 3));
    assert_eq!(checkpoint_rows(&Checkpoint::open(dir.path()).unwrap()).unwrap(), expected);
}

#[test]
fn interrupted_replace_invalidates_checkpoint_until_retried() {
    let (dir, checkpoint) = checkpoint_with_rows(&sample_rows(2_500, 1));

    // Fail partway through the rows.
    let rows = sample_rows(2_500, 2)
        .into_iter()
        .enumerate()
        .map(|(n, row)| if n < 1_500 { Ok(row) } else { Err(CheckpointError::InUse { path: "cut".into() }) });
    assert!(matches!(checkpoint.try_replace(rows), Err(CheckpointError::InUse { .. })));
    for _ in 0..2 {
        assert!(checkpoint.load().unwrap().is_none());
        assert!(checkpoint.pin().header().unwrap().is_none(), "it yields no snapshot");
        assert!(matches!(
            checkpoint.write(rows_to_changes(&sample_rows(1, 3))),
            Err(CheckpointError::ReplaceIncomplete { .. })
        ));
        checkpoint.flush().unwrap();
    }
    drop(checkpoint);

    let reopened = Checkpoint::open(dir.path()).unwrap();
    assert!(reopened.load().unwrap().is_none());
    assert!(matches!(
        reopened.write(rows_to_changes(&sample_rows(1, 3))),
        Err(CheckpointError::ReplaceIncomplete { .. })
    ));
    reopened.replace(sample_rows(10, 4)).unwrap();
    assert_eq!(checkpoint_rows(&reopened).unwrap(), sample_rows(10, 4));
    reopened.write(rows_to_changes(&sample_rows(1, 5))).unwrap();
}

#[test]
fn write_above_atomic_row_limit_succeeds() {
    let (dir, checkpoint) = checkpoint_with_rows(&sample_rows(10, 1));
    let mut new = sample_rows(u32::try_from(ATOMIC_WRITE_ROWS_MAX).unwrap() + 1, 2);
    checkpoint.write(rows_to_changes(&new)).unwrap();
    assert!(!checkpoint.is_replacing());
    assert_eq!(checkpoint_rows(&checkpoint).unwrap(), new);
    let removed = new.iter().skip(1).map(|(key, _)| RowChange { key: key.clone(), value: None }).collect();
    checkpoint.write(Changes { rows: removed, ..Changes::default() }).unwrap();
    drop(checkpoint);
    let reopened = Checkpoint::open(dir.path()).unwrap();
    assert!(!reopened.is_replacing());
    new.retain(|key, _| *key == 0_u32.to_be_bytes());
    assert_eq!(checkpoint_rows(&reopened).unwrap(), new);
}

#[test]
fn snapshot_install_replaces_all_rows() {
    let (_dir, checkpoint) = checkpoint_with_rows(&sample_rows(50, 1));
    let snapshots = tempfile::tempdir().unwrap();
    let snapshot = write_snapshot(snapshots.path(), 9, 2, &sample_rows(3_000, 2));
    checkpoint.install(&snapshot).unwrap();
    assert_eq!(checkpoint_rows(&checkpoint).unwrap(), sample_rows(3_000, 2));
}

#[test]
fn corrupt_snapshot_install_leaves_no_checkpoint() {
    let (_dir, checkpoint) = checkpoint_with_rows(&sample_rows(50, 1));
    let snapshots = tempfile::tempdir().unwrap();
    let snapshot = write_snapshot(snapshots.path(), 9, 2, &sample_rows(3_000, 2));
    let mut bytes = std::fs::read(&snapshot.path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&snapshot.path, bytes).unwrap();
    assert!(matches!(checkpoint.install(&snapshot), Err(SnapshotError::Corrupt { .. })));
    assert!(checkpoint.load().unwrap().is_none());
}

#[test]
fn unknown_version_is_rejected_with_path_in_error() {
    let dir = tempfile::tempdir().unwrap();
    drop(Checkpoint::open(dir.path()).unwrap());
    let db = open_sled(dir.path());
    db.insert("m/version", &[9]).unwrap();
    drop(db);
    let error = Checkpoint::open(dir.path()).unwrap_err();
    assert!(matches!(error, CheckpointError::UnsupportedVersion { found: 9, supported: 3, .. }), "{error}");
    assert!(error.is_discardable());
    let text = error.to_string();
    assert!(text.contains(dir.path().to_str().unwrap()), "{text}");
}

#[test]
fn store_without_version_key_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_sled(dir.path());
    db.insert("something", "else").unwrap();
    drop(db);
    assert!(matches!(Checkpoint::open(dir.path()), Err(CheckpointError::InvalidState { .. })));
}

#[test]
fn directory_in_use_is_not_discardable() {
    let dir = tempfile::tempdir().unwrap();
    let _open = Checkpoint::open(dir.path()).unwrap();
    let error = Checkpoint::open(dir.path()).unwrap_err();
    assert!(matches!(error, CheckpointError::InUse { .. }), "{error}");
    assert!(!error.is_discardable());
}

#[test]
fn discard_removes_directory_and_allows_reopen() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("checkpoint");
    Checkpoint::discard(&dir).unwrap();
    let checkpoint = Checkpoint::open(&dir).unwrap();
    checkpoint.write(rows_to_changes(&sample_rows(10, 1))).unwrap();
    drop(checkpoint);
    Checkpoint::discard(&dir).unwrap();
    assert!(file_names_in(parent.path()).is_empty());
    assert!(checkpoint_rows(&Checkpoint::open(&dir).unwrap()).unwrap().is_empty());
}

#[derive(Debug, Clone)]
enum CheckpointStep {
    Write(Vec<(u8, Option<Vec<u8>>)>),
    Replace(BTreeMap<u8, Vec<u8>>),
    Reopen,
}

fn value_strategy() -> impl Strategy<Value = Vec<u8>> {
    // Mostly short values, and some large enough to split a sled page.
    prop_oneof![9 => prop::collection::vec(any::<u8>(), 0..40), 1 => (any::<u8>(), 1_000..40_000_usize).prop_map(|(b, n)| vec![b; n])]
}

fn step_strategy() -> impl Strategy<Value = CheckpointStep> {
    prop_oneof![
        6 => prop::collection::vec((any::<u8>(), prop::option::weighted(0.7, value_strategy())), 0..60).prop_map(CheckpointStep::Write),
        1 => prop::collection::btree_map(any::<u8>(), value_strategy(), 0..60).prop_map(CheckpointStep::Replace),
        2 => Just(CheckpointStep::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn rows_match_model_after_write_replace_and_reopen(steps in prop::collection::vec(step_strategy(), 1..25)) {
        let dir = tempfile::tempdir().unwrap();
        let mut checkpoint = Checkpoint::open(dir.path()).unwrap();
        let mut model = RowMap::new();
        for step in steps {
            match step {
                CheckpointStep::Write(rows) => {
                    let mut written = Changes::default();
                    for (key, value) in rows.into_iter().collect::<BTreeMap<_, _>>() {
                        match &value {
                            Some(value) => drop(model.insert(vec![key], value.clone())),
                            None => drop(model.remove(&vec![key])),
                        }
                        written.rows.push(RowChange { key: vec![key], value });
                    }
                    checkpoint.write(written).unwrap();
                }
                CheckpointStep::Replace(rows) => {
                    model = rows.into_iter().map(|(key, value)| (vec![key], value)).collect();
                    checkpoint.replace(model.clone()).unwrap();
                }
                CheckpointStep::Reopen => {
                    drop(checkpoint);
                    checkpoint = Checkpoint::open(dir.path()).unwrap();
                }
            }
            prop_assert_eq!(&checkpoint_rows(&checkpoint).unwrap(), &model);
        }
        drop(checkpoint);
        prop_assert_eq!(&checkpoint_rows(&Checkpoint::open(dir.path()).unwrap()).unwrap(), &model);
    }
}

fn open_sled(dir: &Path) -> sled::Db {
    for _ in 0..500 {
        match sled::Config::new().path(dir).flush_every_ms(None).open() {
            Ok(db) => return db,
            Err(_) => std::thread::yield_now(),
        }
    }
    panic!("{} stays locked", dir.display());
}
