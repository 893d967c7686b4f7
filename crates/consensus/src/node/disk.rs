//! Measures a node's disk usage, and checks that the disk can take the next write.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use rustix::io::Errno;

use super::RaftInstance;
use crate::leader::failover::monitor::Writability;
use crate::storage::disk_space;
use crate::storage::log::SEGMENT_BYTES;
use crate::types::runtime::spawn_blocking;
use crate::types::{StopReason, histogram};

/// How long a caller waits for a new sample before it gets the previous one.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(500);
/// How old the evidence about the disk may get: a disk that has not been written for this long gets a test write.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A working disk gets a test file with every fifth check, because that costs a commit of the file system's journal.
const CHECKS_PER_TEST_FILE: usize = 5;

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

    /// Reveals a disk that cannot take a new file, which test writes miss because they overwrite allocated space. Runs
    /// until it is dropped.
    ///
    /// Creating a real file covers every cause: inodes, quotas, a read-only mount, permissions. The checks run one at a
    /// time, so a hung disk blocks one thread and no task but this one. [`Self::test_idle_disk`] reveals that disk.
    pub(super) async fn check_writability(&self) {
        let mut writability = Writability::Writable;
        for check in (0..CHECKS_PER_TEST_FILE).cycle() {
            let is_test_due = check == 0 || writability != Writability::Writable;
            let (storage, root) = (self.options.storage.clone(), self.options.data_dir.clone());
            let test_files = [
                (root.clone(), 0),
                (self.data_dir.snapshot_dir(), 0),
                (self.data_dir.log_dir().join("wal"), SEGMENT_BYTES),
            ];
            let snapshots = Arc::clone(&self.snapshots);
            let checked = spawn_blocking(move || {
                let (backend, needed) = (storage.backend(), SEGMENT_BYTES + snapshots.bytes_for_next());
                let free = backend.free_bytes(&root).unwrap_or(u64::MAX);
                if free < needed {
                    return Writability::Full;
                }
                // On a disk that is nearly full, the test must not compete with the log for the last space.
                let bytes_max = (free - needed).max(1);
                let mut due = test_files.iter().filter(|_| is_test_due);
                match due.try_for_each(|(dir, bytes)| backend.test_new_file(dir, bytes_max.min(*bytes))) {
                    // The process's own limit on descriptors is reported separately.
                    Err(error) if Errno::from_io_error(&error) != Some(Errno::MFILE) => {
                        Writability::Failed(describe_write_error(&error))
                    }
                    _ => Writability::Writable,
                }
            });
            writability = checked.await.unwrap_or(Writability::Full);
            self.stalls.record_writability(&writability);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Omits the test file's name, which differs each time.
fn describe_write_error(error: &io::Error) -> String {
    match error.kind() {
        // The system's text, "No space left on device", would contradict `df`.
        io::ErrorKind::StorageFull => "no inodes or space left".to_owned(),
        _ if error.raw_os_error().is_some() => error.to_string(),
        kind => kind.to_string(),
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
