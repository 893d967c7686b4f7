//! Reads the state of a node's process, and changes its data directory as an operator would.

use std::fs::{self, File};
use std::path::Path;

use anyhow::Result;
use leasehold_local_cluster::LocalNode;
use leasehold_testkit::cluster::last_lines;
use rustix::process::Signal;

use super::panics::START_MARKER;

/// Number of lines of a node's output that a violation includes.
const LOG_TAIL_LINES: usize = 15;

/// Returns whether the process has installed its SIGTERM handler. Right after startup, SIGTERM would kill it without a
/// graceful shutdown.
pub(super) fn handles_sigterm(node: &LocalNode) -> bool {
    let Some(pid) = node.pid() else { return true };
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let caught = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
    // It is safe to send any signal to a zombie.
    status.contains("State:\tZ") || caught.is_none_or(|caught| caught >> (Signal::TERM.as_raw() - 1) & 1 == 1)
}

/// Returns the end of the output of the current or most recent process.
pub(super) fn log_tail(node: &LocalNode) -> String {
    last_lines(node.log_text().rsplit(START_MARKER).next().unwrap_or_default(), LOG_TAIL_LINES)
}

/// Recursively copies `from` to `to`, creating `to` if necessary.
pub(super) fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &path)?;
        } else if let Err(error) = fs::copy(entry.path(), path)
            // A running node may rename or remove files concurrently.
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(error.into());
        }
    }
    Ok(())
}

/// Syncs the file system that contains `dir`, so that a later power cut does not undo changes made on behalf of an
/// operator.
pub(super) fn sync_file_system(dir: &Path) -> Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

/// Removes the contents of `dir` but not the directory itself, which may be a mount point.
pub(super) fn clear_dir(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    Ok(())
}
