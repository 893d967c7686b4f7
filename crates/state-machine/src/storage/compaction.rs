//! Puts a folder that was written anew in the place of the old one.
//!
//! The new one is written beside it, and is complete and durable before the old one goes. sled knows files by their
//! path, so neither may be open meanwhile. After a crash there is the old folder or the new one, and [`finish`] removes
//! what is left of the other.

use std::io;
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;

use super::files::{if_found, sync_dir, sync_parent, with_suffix};
use super::removal;
use super::temporary::remove_if_there;

/// The file of a folder that sled keeps nearly everything in.
pub(super) const DB_FILE: &str = "db";

/// Where the new folder is written.
pub(super) fn new_folder(dir: &Path) -> PathBuf {
    with_suffix(dir, ".new")
}

fn old_folder(dir: &Path) -> PathBuf {
    with_suffix(dir, ".old")
}

/// Puts the new folder in the place of `dir`.
pub(super) fn swap(dir: &Path) -> io::Result<()> {
    let new = new_folder(dir);
    sync_dir(&new)?;
    failpoint!("checkpoint::swap::before")?;
    std::fs::rename(dir, old_folder(dir))?;
    sync_parent(dir)?;
    failpoint!("checkpoint::set_aside::after")?;
    std::fs::rename(new, dir)?;
    sync_parent(dir)?;
    failpoint!("checkpoint::swap::after")
}

/// Finishes a swap that a crash cut off, and removes what it left.
pub(super) fn finish(dir: &Path) -> io::Result<()> {
    let new = new_folder(dir);
    if new.exists() && !dir.exists() {
        std::fs::rename(&new, dir)?;
        sync_parent(dir)?;
    }
    remove(&new)?;
    remove(&old_folder(dir))
}

/// Removes a folder of sled if it is there.
pub(super) fn remove(dir: &Path) -> io::Result<()> {
    removal::remove(&dir.join(DB_FILE))?;
    remove_if_there(&mark_path(dir))?;
    if_found(std::fs::remove_dir_all(dir)).map(drop)
}

pub(super) fn mark_path(dir: &Path) -> PathBuf {
    with_suffix(dir, ".opening")
}
