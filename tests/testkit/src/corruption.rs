//! Corrupts the files of a stopped node.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The granularity at which disks lose data.
const PAGE_BYTES: usize = 4_096;
/// Maximum number of bytes lost from a write that a power cut interrupts.
const TORN_BYTES_MAX: usize = 200;

/// The file to corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DataFile {
    /// The newest file of the Raft log.
    Log,
    /// The commit marker file, which records how much of the Raft log was acknowledged.
    CommitMarker,
    /// The largest file of the checkpoint (sled).
    Checkpoint,
    /// The newest snapshot.
    Snapshot,
    Identity,
}

impl DataFile {
    pub const ALL: [Self; 5] = [Self::Log, Self::CommitMarker, Self::Checkpoint, Self::Snapshot, Self::Identity];

    /// Returns the path of this file in `data_dir`, or `None` if it does not exist yet.
    #[must_use]
    pub fn locate(self, data_dir: &Path) -> Option<PathBuf> {
        match self {
            Self::Log => last_non_empty_file(&data_dir.join("log").join("wal")),
            Self::CommitMarker => Some(data_dir.join("log").join("mark")).filter(|path| path.exists()),
            Self::Checkpoint => largest_file(&data_dir.join("checkpoint")),
            Self::Snapshot => list_files(&data_dir.join("snapshots")).pop(),
            Self::Identity => Some(data_dir.join("identity")).filter(|path| path.exists()),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Corruption {
    /// The last bytes are missing, as after an interrupted write.
    TornTail,
    FlippedBit,
    /// One page is overwritten with zeros.
    ZeroedPage,
    /// The second half of the file is missing.
    Truncated,
}

impl Corruption {
    pub const ALL: [Self; 4] = [Self::TornTail, Self::FlippedBit, Self::ZeroedPage, Self::Truncated];

    /// Corrupts a file in a stopped node's data directory, at a position determined by `seed`. Returns the file's path.
    pub fn inject(self, data_dir: &Path, data_file: DataFile, seed: u64) -> Result<PathBuf> {
        let missing = || format!("there is no {data_file:?} in {}", data_dir.display());
        let file = data_file.locate(data_dir).with_context(missing)?;
        self.corrupt_file(&file, seed)?;
        Ok(file)
    }

    /// Corrupts `file` at a position determined by `seed`.
    pub fn corrupt_file(self, file: &Path, seed: u64) -> Result<()> {
        let mut bytes = fs::read(file)?;
        // Ignore trailing zeros, which in some files are space that was never written.
        let content_len = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        ensure!(content_len > 0, "{} is empty", file.display());
        let mut random = StdRng::seed_from_u64(seed);
        match self {
            Self::TornTail => bytes.truncate(content_len - random.random_range(1..=TORN_BYTES_MAX.min(content_len))),
            Self::FlippedBit => bytes[random.random_range(0..content_len)] ^= 1 << random.random_range(0..8),
            Self::ZeroedPage => {
                let start = random.random_range(0..content_len.div_ceil(PAGE_BYTES)) * PAGE_BYTES;
                let end = (start + PAGE_BYTES).min(bytes.len());
                bytes[start..end].fill(0);
            }
            Self::Truncated => bytes.truncate(content_len / 2),
        }
        Ok(fs::write(file, bytes)?)
    }
}

/// Recursively lists the files in `dir`, sorted by path. The list is empty if `dir` does not exist.
#[must_use]
pub fn list_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().filter_map(Result::ok) {
        let path = entry.path();
        if path.is_dir() { files.extend(list_files(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

/// Recursively copies all files in `from` to `to`.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    for file in list_files(from) {
        let target = to.join(file.strip_prefix(from)?);
        fs::create_dir_all(target.parent().context("the file has no parent directory")?)?;
        fs::copy(&file, &target)?;
    }
    Ok(())
}

fn file_len(file: &Path) -> u64 {
    fs::metadata(file).map_or(0, |meta| meta.len())
}

fn largest_file(dir: &Path) -> Option<PathBuf> {
    list_files(dir).into_iter().max_by_key(|file| file_len(file))
}

/// Returns the newest log file that has content. File names sort in write order, but the newest file may still be
/// empty.
fn last_non_empty_file(dir: &Path) -> Option<PathBuf> {
    list_files(dir).into_iter().rfind(|file| file_len(file) > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_corruption_changes_content_deterministically() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let content: Vec<u8> = (0..3 * PAGE_BYTES).map(|at| (at % 251) as u8 + 1).chain([0; 500]).collect();
        for corruption in Corruption::ALL {
            for seed in 0..20 {
                let damaged = || {
                    fs::write(&file, &content).unwrap();
                    corruption.corrupt_file(&file, seed).unwrap();
                    fs::read(&file).unwrap()
                };
                let once = damaged();
                assert_eq!(once, damaged(), "{corruption:?} with seed {seed}");
                let intact_bytes = once.iter().zip(&content).take_while(|(a, b)| a == b).count();
                assert!(intact_bytes < 3 * PAGE_BYTES, "{corruption:?} with seed {seed} left the data intact");
            }
        }
    }
}
