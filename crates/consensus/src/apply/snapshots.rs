//! The snapshots of this node.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::storage::SnapshotFile;
use parking_lot::Mutex;
use rustix::fs::statvfs;
use tokio::sync::Notify;

use crate::apply::log_retention::SnapshotTransfers;
use crate::apply::published::PublishedState;
use crate::types::runtime::spawn_blocking;

/// The pause before a full disk is checked again for room for a snapshot.
pub(super) const DISK_FULL_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How often the disk is checked before the snapshot is tried all the same.
const DISK_SPACE_CHECKS_MAX: usize = 12;

/// The snapshots of this node: their folder, and the newest file in it.
pub(crate) struct SnapshotStore {
    pub(crate) dir: PathBuf,
    pub(crate) newest: Mutex<Option<SnapshotFile>>,
    /// Requests a new snapshot, for example because the newest one is corrupt.
    pub(crate) requested: Notify,
    /// The snapshots that this node is sending.
    pub(crate) transfers: SnapshotTransfers,
}

impl SnapshotStore {
    pub(crate) fn new(dir: PathBuf, newest: Option<SnapshotFile>, published: &PublishedState) -> Arc<Self> {
        let transfers = SnapshotTransfers::new(published.applied.subscribe());
        Arc::new(Self { dir, newest: Mutex::new(newest), requested: Notify::new(), transfers })
    }

    /// Waits until the disk has room for a snapshot that is a little larger than the newest. It does not wait for ever,
    /// because the tables may have become smaller.
    ///
    /// A disk without that room may still hold the log for a long time, and openraft ends a node whose snapshot fails.
    pub(super) async fn wait_for_disk_space(&self) {
        let Some(newest) = self.newest.lock().clone() else { return };
        // A snapshot that a crash left, or that came too late, takes the room of the next one.
        self.remove_older(&newest).await;
        let bytes = newest.bytes;
        for attempt in 0..DISK_SPACE_CHECKS_MAX {
            // Some file systems do not say how much room they have.
            let Some(disk) = statvfs(&self.dir).ok().filter(|disk| disk.f_blocks > 0) else { return };
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            if free >= bytes + bytes / 8 {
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

    async fn remove_older(&self, file: &SnapshotFile) {
        let (dir, file) = (self.dir.clone(), file.clone());
        let removed = spawn_blocking(move || file.remove_older(&dir)).await;
        if let Err(error) = removed.map_err(io::Error::other).and_then(|removed| removed.map_err(io::Error::other)) {
            tracing::warn!(%error, "failed to remove an old snapshot");
        }
    }

    /// Makes `file`, which is safely on disk, the newest snapshot, and removes the older ones.
    pub(super) async fn set_newest(&self, file: SnapshotFile) {
        {
            let mut newest = self.newest.lock();
            // A snapshot that came from the leader meanwhile is newer than one that was written here. The next snapshot
            // removes this one.
            if newest.as_ref().is_some_and(|newest| newest.header.last_entry > file.header.last_entry) {
                return;
            }
            *newest = Some(file.clone());
        }
        self.remove_older(&file).await;
    }
}
