//! How much of the disk a node takes, and what is left.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use rustix::fs::statvfs;

use super::Parts;
use crate::types::runtime::spawn_blocking;

/// How long a caller waits for the disk. After that it gets what the last look found.
const LOOK_MAX: Duration = Duration::from_millis(500);

/// What one look at the data folder found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// Size of the file system, and what is free for this node. None: it does not say.
    pub size_and_free: Option<(u64, u64)>,
    /// Length of all files of the log, with those that are kept for later entries.
    pub log_bytes: u64,
    /// Time since the newest snapshot was written. None: there is none.
    pub snapshot_age: Option<Duration>,
}

/// Looks at the disk, one look at a time. A disk that hangs would otherwise hold a thread for each question.
#[derive(Clone, Default)]
pub(super) struct DiskLooks {
    looking: Arc<AtomicBool>,
    found: Arc<Mutex<Option<DiskUse>>>,
}

impl Parts {
    /// What the last look at the disk found. Begins another one first, and waits for it briefly.
    pub(super) async fn disk_use(&self) -> Option<DiskUse> {
        let DiskLooks { looking, found } = &self.disk;
        if !looking.swap(true, Ordering::AcqRel) {
            let (looking, found) = (Arc::clone(looking), Arc::clone(found));
            let (root, unix) = (self.options.data_dir.clone(), self.options.clock.unix());
            let (log, snapshots) = (self.data_dir.log().join("wal"), Arc::clone(&self.snapshots));
            let look = spawn_blocking(move || {
                let newest = snapshots.newest.lock().as_ref().map(|newest| newest.path.clone());
                let size_and_free = size_and_free(&root);
                let snapshot_age = newest.and_then(|path| age(&path, unix));
                *found.lock() = Some(DiskUse { size_and_free, log_bytes: bytes_in(&log), snapshot_age });
                looking.store(false, Ordering::Release);
            });
            // Late or not, the caller gets what is known.
            let _looked = tokio::time::timeout(LOOK_MAX, look).await;
        }
        *found.lock()
    }
}

fn size_and_free(root: &Path) -> Option<(u64, u64)> {
    let disk = statvfs(root).ok().filter(|disk| disk.f_blocks > 0)?;
    Some((disk.f_blocks.saturating_mul(disk.f_frsize), disk.f_bavail.saturating_mul(disk.f_frsize)))
}

fn age(path: &Path, unix: Duration) -> Option<Duration> {
    let written = std::fs::metadata(path).and_then(|file| file.modified()).ok()?;
    Some(unix.saturating_sub(written.duration_since(UNIX_EPOCH).ok()?))
}

/// Length of the files in a folder. A file that goes meanwhile does not count.
fn bytes_in(folder: &Path) -> u64 {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}
