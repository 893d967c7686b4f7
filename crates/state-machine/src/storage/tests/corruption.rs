//! Tests that a corrupt sled directory causes errors rather than panics, and can be discarded.

use std::path::PathBuf;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// Writes several checkpoints, reopening the directory in between.
fn populate_checkpoint(dir: &Path) {
    for generation in 0..4 {
        let checkpoint = Checkpoint::open(dir).unwrap();
        for part in 0..3 {
            checkpoint.write(rows_to_changes(&sample_rows(700 * (part + 1), generation))).unwrap();
        }
    }
}

fn files_under(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { files.extend(files_under(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

/// Uses the checkpoint as a node would, and returns the rows that it found.
fn open_read_and_write(dir: &Path) -> Result<RowMap, CheckpointError> {
    let checkpoint = Checkpoint::open(dir)?;
    let rows = checkpoint_rows(&checkpoint)?;
    checkpoint.write(rows_to_changes(&sample_rows(10, 99)))?;
    checkpoint.flush()?;
    Ok(rows)
}

#[test]
fn garbage_directory_returns_discardable_error() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("checkpoint");
    populate_checkpoint(&dir);
    for file in files_under(&dir) {
        let length = std::fs::metadata(&file).unwrap().len() as usize;
        std::fs::write(file, vec![0xa5; length]).unwrap();
    }
    let error = open_read_and_write(&dir).unwrap_err();
    assert!(error.is_discardable(), "{error}");
    assert!(error.to_string().contains(dir.to_str().unwrap()), "{error}");
    Checkpoint::discard(&dir).unwrap();
    assert!(open_read_and_write(&dir).unwrap().is_empty());
}

#[test]
fn random_corruption_causes_only_discardable_errors() {
    let seeds: u64 = std::env::var("LEASEHOLD_DAMAGE_SEEDS").ok().and_then(|n| n.parse().ok()).unwrap_or(60);
    let parent = tempfile::tempdir().unwrap();
    let intact = parent.path().join("whole");
    populate_checkpoint(&intact);
    let mut errors = 0;
    for seed in 0..seeds {
        let mut rng = StdRng::seed_from_u64(seed);
        let dir = parent.path().join(format!("seed-{seed}"));
        copy_dir(&intact, &dir);
        let files = files_under(&dir);
        let file = &files[rng.random_range(0..files.len())];
        let mut bytes = std::fs::read(file).unwrap();
        if bytes.is_empty() {
            bytes.resize(100, 0);
        }
        for _ in 0..rng.random_range(1..4) {
            let offset = rng.random_range(0..bytes.len());
            let end = (offset + rng.random_range(1..5_000)).min(bytes.len());
            match rng.random_range(0..4) {
                0 => bytes[offset] ^= 1 << rng.random_range(0..8),
                1 => bytes[offset..end].fill(0),
                2 => rng.fill(&mut bytes[offset..end]),
                _ => bytes.truncate(offset.max(1)),
            }
        }
        std::fs::write(file, bytes).unwrap();
        if let Err(error) = open_read_and_write(&dir) {
            assert!(error.is_discardable(), "seed {seed}: {error}");
            errors += 1;
        }
        Checkpoint::discard(&dir).unwrap();
        assert!(open_read_and_write(&dir).unwrap().is_empty(), "seed {seed}");
    }
    assert!(errors > 0, "none of {seeds} seeds caused detectable corruption");
}

#[test]
fn stale_open_marker_blocks_open_until_discard() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("checkpoint");
    populate_checkpoint(&dir);
    std::fs::write(parent.path().join("checkpoint.opening"), "").unwrap();
    for _ in 0..2 {
        let error = Checkpoint::open(&dir).unwrap_err();
        assert!(matches!(error, CheckpointError::OpenInterrupted { .. }), "{error}");
    }
    Checkpoint::discard(&dir).unwrap();
    assert!(open_read_and_write(&dir).unwrap().is_empty());
    assert_eq!(file_names_in(parent.path()), ["checkpoint"]);
}
