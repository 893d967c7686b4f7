//! Measures a node's disk usage, and checks that the disk can take the next write.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;

use super::RaftInstance;
use crate::storage::disk_space;
use crate::storage::log::SEGMENT_BYTES;
use crate::types::runtime::spawn_blocking;
use crate::types::{StopReason, histogram};

/// How long a caller waits for a new sample before it gets the previous one.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(500);
/// How old the evidence about the disk may get: a disk that has not been written for this long gets a test write.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// One sample of the data directory's disk usage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The size of the file system and the bytes available to this node. `None` if the file system does not report
    /// them.
    pub total_and_free_bytes: Option<(u64, u64)>,
    /// The total size of the log files, including spare files for future entries.
    pub log_bytes: u64,
    /// The time since the newest snapshot was written. `None` if there is no snapshot.
    pub snapshot_age: Option<Duration>,
}

/// Allows only one sample at a time. Otherwise a hung disk would block one thread per request.
#[derive(Clone, Default)]
pub(super) struct DiskSampler {
    is_sampling: Arc<AtomicBool>,
    last_sample: Arc<Mutex<Option<DiskUsage>>>,
}

impl RaftInstance {
    /// Starts a new sample unless one is in progress, waits briefly for it, and returns the latest completed sample.
    pub(super) async fn disk_usage(&self) -> Option<DiskUsage> {
        let DiskSampler { is_sampling, last_sample } = &self.disk_sampler;
        if !is_sampling.swap(true, Ordering::AcqRel) {
            let (is_sampling, last_sample) = (Arc::clone(is_sampling), Arc::clone(last_sample));
            let (root, unix) = (self.options.data_dir.clone(), self.options.clock.unix_time());
            let (log, snapshots) = (self.data_dir.log_dir().join("wal"), Arc::clone(&self.snapshots));
            let sampling = spawn_blocking(move || {
                let newest = snapshots.newest.lock().as_ref().map(|newest| newest.path.clone());
                let total_and_free_bytes = disk_space(&root);
                let snapshot_age = newest.and_then(|path| file_age(&path, unix));
                *last_sample.lock() = Some(DiskUsage { total_and_free_bytes, log_bytes: dir_size(&log), snapshot_age });
                is_sampling.store(false, Ordering::Release);
            });
            // On timeout, the caller gets the previous sample.
            let _result = tokio::time::timeout(SAMPLE_TIMEOUT, sampling).await;
        }
        *last_sample.lock()
    }

    /// Reveals a hung or slow disk on an idle cluster. Runs until a write fails.
    pub(super) async fn test_idle_disk(&self) -> StopReason {
        loop {
            let before = self.log.sync_status().completed_at;
            tokio::time::sleep_until(before.unwrap_or_else(histogram::now) + CHECK_INTERVAL).await;
            if self.identity.get().cluster.is_none() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            } else if self.log.sync_status().completed_at == before
                && let Err(error) = self.log.test_disk().await
            {
                return StopReason::Fatal(format!("a test write to the log directory failed: {error}"));
            }
        }
    }

    /// Reveals a full disk, which test writes miss because they overwrite allocated space. Runs until it is dropped.
    pub(super) async fn check_free_space(&self) {
        loop {
            let (storage, dir) = (self.options.storage.clone(), self.options.data_dir.clone());
            let snapshots = Arc::clone(&self.snapshots);
            let is_full = spawn_blocking(move || {
                let needed = SEGMENT_BYTES + snapshots.bytes_for_next();
                storage.backend().free_bytes(&dir).is_some_and(|free| free < needed)
            });
            self.stalls.record_disk_space(is_full.await.unwrap_or(true));
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

fn file_age(path: &Path, unix: Duration) -> Option<Duration> {
    let written = std::fs::metadata(path).and_then(|file| file.modified()).ok()?;
    Some(unix.saturating_sub(written.duration_since(UNIX_EPOCH).ok()?))
}

/// Returns the total size of the files in a directory. Skips files that are deleted concurrently.
fn dir_size(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}
