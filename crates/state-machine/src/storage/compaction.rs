//! Replaces the sled directory with a compacted copy.
//!
//! The copy is written next to the old directory, and is complete and durable before the old one is removed. sled
//! refers to files by path, so neither directory may be open during the swap. A crash leaves either the old or the new
//! directory, and [`finish_swap`] removes the remains of the other.

use std::io;
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;

use super::file_removal;
use super::files::{ignore_not_found, sync_dir, sync_parent, with_suffix};
use super::temporary_file::remove_if_exists;

/// The file in which sled stores almost all of its data.
pub(super) const DB_FILE: &str = "db";

/// Returns the path where the compacted copy is written.
pub(super) fn new_dir_path(dir: &Path) -> PathBuf {
    with_suffix(dir, ".new")
}

fn old_dir_path(dir: &Path) -> PathBuf {
    with_suffix(dir, ".old")
}

/// Replaces `dir` with the compacted copy.
pub(super) fn swap_dirs(dir: &Path) -> io::Result<()> {
    let new = new_dir_path(dir);
    sync_dir(&new)?;
    failpoint!("checkpoint::swap::before")?;
    std::fs::rename(dir, old_dir_path(dir))?;
    sync_parent(dir)?;
    failpoint!("checkpoint::set_aside::after")?;
    std::fs::rename(new, dir)?;
    sync_parent(dir)?;
    failpoint!("checkpoint::swap::after")
}

/// Completes a swap that was interrupted by a crash, and removes leftover directories.
pub(super) fn finish_swap(dir: &Path) -> io::Result<()> {
    let new = new_dir_path(dir);
    if new.exists() && !dir.exists() {
        std::fs::rename(&new, dir)?;
        sync_parent(dir)?;
    }
    remove_sled_dir(&new)?;
    remove_sled_dir(&old_dir_path(dir))
}

/// Removes a sled directory if it exists.
pub(super) fn remove_sled_dir(dir: &Path) -> io::Result<()> {
    file_removal::remove(&dir.join(DB_FILE))?;
    remove_if_exists(&open_marker_path(dir))?;
    ignore_not_found(std::fs::remove_dir_all(dir)).map(drop)
}

pub(super) fn open_marker_path(dir: &Path) -> PathBuf {
    with_suffix(dir, ".opening")
}
