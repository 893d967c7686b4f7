//! Tests for atomic writes and record files.

use super::super::files::{RECORD_BYTES_MAX, RecordError, read_record, write_atomically, write_record};
use super::file_names_in;

const MAGIC: [u8; 8] = *b"LHTESTED";

#[test]
fn atomic_write_leaves_only_new_content() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.txt");
    write_atomically(&path, b"old").unwrap();
    write_atomically(&path, b"new").unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), b"new");
    assert_eq!(file_names_in(dir.path()), ["a.txt"]);
}

#[test]
fn record_round_trips() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("identity");
    assert!(read_record(&path, MAGIC, 3).unwrap().is_none());
    for payload in [&b""[..], b"payload", &vec![5; RECORD_BYTES_MAX]] {
        write_record(&path, MAGIC, 3, payload).unwrap();
        assert_eq!(read_record(&path, MAGIC, 3).unwrap().as_deref(), Some(payload));
    }
}

#[test]
fn record_bit_flips_and_truncations_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("identity");
    write_record(&path, MAGIC, 3, b"payload").unwrap();
    let good = std::fs::read(&path).unwrap();
    for offset in 0..good.len() {
        for bit in 0..8 {
            let mut bad = good.clone();
            bad[offset] ^= 1 << bit;
            std::fs::write(&path, &bad).unwrap();
            let error = read_record(&path, MAGIC, 3).unwrap_err();
            match offset {
                0..8 => assert!(matches!(error, RecordError::BadMagic { .. }), "byte {offset}: {error}"),
                8 => assert!(
                    matches!(error, RecordError::UnsupportedVersion { supported: 3, .. }),
                    "byte {offset}: {error}"
                ),
                _ => assert!(matches!(error, RecordError::Corrupt { .. }), "byte {offset}: {error}"),
            }
            assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
        }
        std::fs::write(&path, &good[..offset]).unwrap();
        let error = read_record(&path, MAGIC, 3).unwrap_err();
        assert!(matches!(error, RecordError::Corrupt { .. }), "cut to {offset}: {error}");
    }
    std::fs::write(&path, [&good[..], b"x"].concat()).unwrap();
    assert!(matches!(read_record(&path, MAGIC, 3), Err(RecordError::Corrupt { .. })));
}
