//! Puts a folder that was written anew in the place of the old one.
//!
//! The new one is written beside it, and is complete and durable before the old one goes. sled knows files by their
//! path, so neither may be open meanwhile. After a crash there is the old folder or the new one, and [`finish`] removes
//! what is left of the other.

use std::io;
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;

use super::files::{ignore_not_found, sync_dir, sync_parent, with_suffix};
use super::removal;
use super::temporary_file::remove_if_exists;

/// The file of a folder that sled keeps nearly everything in.
pub(super) const DB_FILE: &str = "db";

/// Where the new folder is written.
pub(super) fn new_dir(dir: &Path) -> PathBuf {
    with_suffix(dir, ".new")
}

fn old_dir(dir: &Path) -> PathBuf {
    with_suffix(dir, ".old")
}

/// Puts the new folder in the place of `dir`.
pub(super) fn swap(dir: &Path) -> io::Result<()> {
    let new = new_dir(dir);
    sync_dir(&new)?;
    failpoint!("checkpoint::swap::before")?;
    std::fs::rename(dir, old_dir(dir))?;
    sync_parent(dir)?;
    failpoint!("checkpoint::set_aside::after")?;
    std::fs::rename(new, dir)?;
    sync_parent(dir)?;
    failpoint!("checkpoint::swap::after")
}

/// Finishes a swap that a crash cut off, and removes what it left.
pub(super) fn finish_swap(dir: &Path) -> io::Result<()> {
    let new = new_dir(dir);
    if new.exists() && !dir.exists() {
        std::fs::rename(&new, dir)?;
        sync_parent(dir)?;
    }
    remove_sled_dir(&new)?;
    remove_sled_dir(&old_dir(dir))
}

/// Removes a folder of sled if it is there.
pub(super) fn remove_sled_dir(dir: &Path) -> io::Result<()> {
    removal::remove(&dir.join(DB_FILE))?;
    remove_if_exists(&open_marker_path(dir))?;
    ignore_not_found(std::fs::remove_dir_all(dir)).map(drop)
}

pub(super) fn open_marker_path(dir: &Path) -> PathBuf {
    with_suffix(dir, ".opening")
}
