//! Tests that snapshot files round-trip and that corruption is detected.

use std::io::Read;

use super::super::SnapshotReceiver;
use super::super::temporary_file::TemporaryFile;
use super::*;

#[test]
fn snapshot_round_trips() {
    let dir = tempfile::tempdir().unwrap();
    for rows in [
        RowMap::new(),
        sample_rows(1, 1),
        sample_rows(5_000, 1),
        RowMap::from([(vec![], vec![]), (vec![1], vec![9; 100_000])]),
    ] {
        let written = write_snapshot(dir.path(), 7, 2, &rows);
        let opened = SnapshotFile::open(&written.path).unwrap();
        assert_eq!(opened.header, written.header);
        assert_eq!(opened.header.row_count, rows.len() as u64);
        assert_eq!(
            (opened.size_bytes, written.size_bytes),
            (written.size_bytes, std::fs::metadata(&written.path).unwrap().len())
        );
        assert_eq!(snapshot_rows(&opened).unwrap(), rows);
        assert_eq!(file_names_in(dir.path()).len(), 1);
    }
}

#[test]
fn snapshot_bit_flips_and_truncations_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    let written = write_snapshot(dir.path(), 7, 2, &sample_rows(6, 1));
    let good = std::fs::read(&written.path).unwrap();
    for offset in 0..good.len() {
        for flip in [0x01, 0x80, 0xff] {
            let mut bad = good.clone();
            bad[offset] ^= flip;
            std::fs::write(&written.path, &bad).unwrap();
            let error = SnapshotFile::open(&written.path).unwrap_err();
            match offset {
                8 => assert!(
                    matches!(error, SnapshotError::UnsupportedVersion { supported: 3, .. }),
                    "byte {offset}: {error}"
                ),
                _ => assert!(matches!(error, SnapshotError::Corrupt { .. }), "byte {offset}: {error}"),
            }
            assert!(error.to_string().contains(written.path.to_str().unwrap()), "{error}");
            assert!(snapshot_rows(&written).is_err(), "byte {offset}, when reading rows");
        }
        std::fs::write(&written.path, &good[..offset]).unwrap();
        let error = SnapshotFile::open(&written.path).unwrap_err();
        assert!(matches!(error, SnapshotError::Corrupt { .. }), "cut to {offset}: {error}");
        let mut zeroed = good.clone();
        zeroed[offset..].fill(0);
        if zeroed != good {
            std::fs::write(&written.path, &zeroed).unwrap();
            assert!(SnapshotFile::open(&written.path).is_err(), "zeroed from {offset}");
        }
    }
    std::fs::write(&written.path, [&good[..], &[0]].concat()).unwrap();
    assert!(matches!(SnapshotFile::open(&written.path), Err(SnapshotError::Corrupt { .. })));
}

#[test]
fn oversized_length_field_is_reported_as_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let written = write_snapshot(dir.path(), 7, 2, &sample_rows(1, 1));
    let good = std::fs::read(&written.path).unwrap();
    let row = good.windows(4).rposition(|bytes| bytes == 0_u32.to_be_bytes()).unwrap() - 8;
    for (offset, length) in [(row, 1 << 30), (row + 4, u32::MAX - 1), (9, u32::MAX), (row + 4, 16 << 20)] {
        let mut bad = good.clone();
        bad[offset..offset + 4].copy_from_slice(&u32::to_le_bytes(length));
        std::fs::write(&written.path, &bad).unwrap();
        let error = SnapshotFile::open(&written.path).unwrap_err();
        assert!(matches!(error, SnapshotError::Corrupt { .. }), "{error}");
    }
}

#[test]
fn newest_orders_snapshots_by_index_then_term() {
    let dir = tempfile::tempdir().unwrap();
    assert!(SnapshotFile::open_newest(&dir.path().join("missing")).unwrap().is_none());
    assert!(SnapshotFile::open_newest(dir.path()).unwrap().is_none());
    for (index, term) in [(9, 9), (100, 1), (100, 2), (11, 50)] {
        write_snapshot(dir.path(), index, term, &sample_rows(3, 1));
    }
    std::fs::write(dir.path().join("snapshot-notes.txt"), "kept").unwrap();
    let newest = SnapshotFile::open_newest(dir.path()).unwrap().unwrap();
    assert_eq!(newest.header.last_entry, Some(entry_id(100, 2)));
    assert_eq!(
        file_names_in(dir.path())[..4].last(),
        Some(&newest.path.file_name().unwrap().to_str().unwrap().to_owned())
    );
    newest.remove_older(dir.path()).unwrap();
    assert_eq!(file_names_in(dir.path()).len(), 2);
    assert_eq!(SnapshotFile::open_newest(dir.path()).unwrap().unwrap().header, newest.header);
}

#[test]
fn newest_falls_back_to_older_snapshot_on_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let older = write_snapshot(dir.path(), 10, 1, &sample_rows(3, 1));
    let newer = write_snapshot(dir.path(), 20, 1, &sample_rows(3, 2));
    let intact = std::fs::read(&newer.path).unwrap();
    std::fs::write(&newer.path, &intact[..intact.len() - 1]).unwrap();
    assert_eq!(SnapshotFile::open_newest(dir.path()).unwrap().unwrap().header, older.header);
    std::fs::remove_file(&older.path).unwrap();
    let error = SnapshotFile::open_newest(dir.path()).unwrap_err();
    assert!(matches!(&error, SnapshotError::Corrupt { path, .. } if *path == newer.path), "{error}");
    assert!(newer.path.exists(), "corrupt files are kept");
}

#[test]
fn newest_ignores_snapshot_with_mismatched_file_name() {
    let dir = tempfile::tempdir().unwrap();
    let older = write_snapshot(dir.path(), 10, 1, &sample_rows(3, 1));
    std::fs::copy(&older.path, dir.path().join("snapshot-00000000000000000030-00000000000000000001.snap")).unwrap();
    assert_eq!(SnapshotFile::open_newest(dir.path()).unwrap().unwrap().path, older.path);
}

#[test]
fn newest_fails_on_unknown_snapshot_version() {
    let dir = tempfile::tempdir().unwrap();
    write_snapshot(dir.path(), 10, 1, &sample_rows(3, 1));
    let newer = write_snapshot(dir.path(), 20, 1, &sample_rows(3, 2));
    let mut bytes = std::fs::read(&newer.path).unwrap();
    bytes[8] += 1;
    std::fs::write(&newer.path, bytes).unwrap();
    let error = SnapshotFile::open_newest(dir.path()).unwrap_err();
    assert!(matches!(error, SnapshotError::UnsupportedVersion { found: 4, .. }), "{error}");
    assert!(error.to_string().contains("run the Leasehold release that wrote it"), "{error}");
}

#[test]
fn newest_removes_stale_temporary_files_but_keeps_active_ones() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("snapshot-4711-0.tmp"), "half of a snapsh").unwrap();
    let (in_progress, _file) = TemporaryFile::create(dir.path(), "snapshot-").unwrap();
    let intact = write_snapshot(dir.path(), 10, 1, &sample_rows(3, 1));
    assert_eq!(SnapshotFile::open_newest(dir.path()).unwrap().unwrap().header, intact.header);
    assert_eq!(file_names_in(dir.path()).len(), 2);
    assert!(in_progress.path().exists());
    drop(in_progress);
    assert_eq!(file_names_in(dir.path()).len(), 1);
}

#[test]
fn snapshot_is_transferred_in_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let sent = write_snapshot(&dir.path().join("from"), 10, 3, &sample_rows(2_000, 1));
    let mut reader = sent.open_reader().unwrap();
    write_snapshot(&dir.path().join("from"), 11, 3, &sample_rows(1, 1)).remove_older(&dir.path().join("from")).unwrap();
    assert!(!sent.path.exists());
    let to = dir.path().join("to");
    let mut receiver = SnapshotReceiver::create(&to, Some(CLUSTER)).unwrap();
    let mut chunk = [0; 997];
    loop {
        let read = reader.read(&mut chunk).unwrap();
        if read == 0 {
            break;
        }
        receiver.write_chunk(&chunk[..read]).unwrap();
    }
    assert_eq!(receiver.received_bytes(), sent.size_bytes);
    assert!(SnapshotFile::open_newest(&to).unwrap().is_none(), "hidden until complete");
    let received = receiver.finish().unwrap();
    assert!(SnapshotFile::open_newest(&to).unwrap().is_none(), "hidden until renamed");
    let received = received.persist().unwrap();
    assert_eq!((&received.header, received.size_bytes), (&sent.header, sent.size_bytes));
    assert_eq!(snapshot_rows(&received).unwrap(), sample_rows(2_000, 1));
    assert_eq!(SnapshotFile::open_newest(&to).unwrap().unwrap().path, received.path);
}

#[test]
fn truncated_foreign_or_dropped_transfer_leaves_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let sent = write_snapshot(&dir.path().join("from"), 10, 3, &sample_rows(20, 1));
    let bytes = std::fs::read(&sent.path).unwrap();
    let to = dir.path().join("to");

    let mut truncated = SnapshotReceiver::create(&to, None).unwrap();
    truncated.write_chunk(&bytes[..bytes.len() - 1]).unwrap();
    assert!(matches!(truncated.finish(), Err(SnapshotError::Corrupt { .. })));

    let mut foreign = SnapshotReceiver::create(&to, Some(ClusterId(1))).unwrap();
    foreign.write_chunk(&bytes).unwrap();
    let error = foreign.finish().unwrap_err();
    assert!(
        matches!(error, SnapshotError::WrongCluster { found: Some(CLUSTER), expected: ClusterId(1), .. }),
        "{error}"
    );

    let mut unwanted = SnapshotReceiver::create(&to, Some(CLUSTER)).unwrap();
    unwanted.write_chunk(&bytes).unwrap();
    let unwanted = unwanted.finish().unwrap();
    let copy = unwanted.clone();
    drop(unwanted);
    assert_eq!(snapshot_rows(&copy).unwrap(), sample_rows(20, 1));
    drop(copy);

    let mut dropped = SnapshotReceiver::create(&to, None).unwrap();
    dropped.write_chunk(&bytes).unwrap();
    drop(dropped);
    assert!(file_names_in(&to).is_empty());
}
