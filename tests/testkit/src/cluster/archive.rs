//! Keeps a cluster's complete log although its nodes purge theirs, which each does after two restarts. Without a
//! complete log, the checker cannot tell a lost write from a purged one (C6).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, mem};

use anyhow::{Context, Result};
use leasehold_consensus::storage::LogArchive;
use parking_lot::Mutex;

/// The node id under which the archived log is checked.
pub const ARCHIVE_ID: u64 = 0;

#[must_use]
pub fn log_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("log")
}

/// One archive for all nodes of a cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct SharedArchive(Arc<Mutex<LogArchive>>);

impl SharedArchive {
    /// Adds the log of a stopped node.
    pub(super) fn add(&self, data_dir: &Path) {
        // A test may have damaged this log. Other nodes then have its entries, or else `write` fails.
        let _ = self.0.lock().add_all_segments(&log_dir(data_dir));
    }

    /// Moves the committed entries into a new data directory, which `leasehold debug log` can replay.
    pub(super) async fn write(&self, data_dir: &Path) -> Result<()> {
        fs::create_dir_all(data_dir)?;
        let archive = mem::take(&mut *self.0.lock());
        archive.write_log(&log_dir(data_dir)).await.context("the complete log cannot be reassembled")
    }
}
