//! Storage of this node's snapshots.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::storage::SnapshotFile;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::apply::log_retention::SnapshotTransfers;
use crate::apply::published::PublishedState;
use crate::storage::disk_space;
use crate::types::runtime::spawn_blocking;

/// Delay before a full disk is checked again for space for a snapshot.
pub(super) const DISK_FULL_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Number of disk space checks after which the snapshot is attempted anyway.
const DISK_SPACE_CHECKS_MAX: usize = 12;

/// The snapshot directory and the newest snapshot in it.
pub(crate) struct SnapshotStore {
    pub(crate) dir: PathBuf,
    pub(crate) newest: Mutex<Option<SnapshotFile>>,
    /// Requests a new snapshot, for example because the newest one is corrupt.
    pub(crate) build_request: Notify,
    /// The snapshots that this node is sending.
    pub(crate) transfers: SnapshotTransfers,
}

impl SnapshotStore {
    pub(crate) fn new(dir: PathBuf, newest: Option<SnapshotFile>, published: &PublishedState) -> Arc<Self> {
        let transfers = SnapshotTransfers::new(published.watch_applied_index());
        Arc::new(Self { dir, newest: Mutex::new(newest), build_request: Notify::new(), transfers })
    }

    /// Returns the disk space for a snapshot that is slightly larger than the newest one.
    pub(crate) fn bytes_for_next(&self) -> u64 {
        self.newest.lock().as_ref().map_or(0, |newest| newest.size_bytes + newest.size_bytes / 8)
    }

    /// Waits until the disk has space for the next snapshot. The wait is bounded, because the state may have shrunk
    /// since the newest one.
    ///
    /// Waiting is better than failing: openraft stops a node whose snapshot fails, whereas the remaining space may be
    /// enough for the log for a long time.
    pub(super) async fn wait_for_disk_space(&self) {
        let Some(newest) = self.newest.lock().clone() else { return };
        // Free the space used by snapshots that were left by a crash or were already outdated when they were written.
        self.remove_older_than(&newest).await;
        let bytes = newest.size_bytes;
        for attempt in 0..DISK_SPACE_CHECKS_MAX {
            let Some((_, free)) = disk_space(&self.dir) else { return };
            if free >= self.bytes_for_next() {
                return;
            }
            if attempt == 0 {
                tracing::warn!(
                    free,
                    bytes,
                    "not enough disk space for a snapshot: the log will grow until space is available"
                );
            }
            tokio::time::sleep(DISK_FULL_RETRY_DELAY).await;
        }
    }

    async fn remove_older_than(&self, file: &SnapshotFile) {
        let (dir, file) = (self.dir.clone(), file.clone());
        let removed = spawn_blocking(move || file.remove_older(&dir)).await;
        if let Err(error) = removed.map_err(io::Error::other).and_then(|removed| removed.map_err(io::Error::other)) {
            tracing::warn!(%error, "failed to remove an old snapshot");
        }
    }

    /// Makes `file`, which must already be durable, the newest snapshot, and removes older ones.
    pub(super) async fn set_newest(&self, file: SnapshotFile) {
        {
            let mut newest = self.newest.lock();
            // A newer snapshot was received from the leader while this one was being written. The next snapshot will
            // remove this file.
            if newest.as_ref().is_some_and(|newest| newest.header.last_entry > file.header.last_entry) {
                return;
            }
            *newest = Some(file.clone());
        }
        self.remove_older_than(&file).await;
    }
}
