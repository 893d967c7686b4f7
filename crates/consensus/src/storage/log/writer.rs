//! The thread that writes the log.
//!
//! Writes bypass the page cache, overwrite preallocated blocks, and are durable when they return. This costs one disk
//! request and one flush, whereas an fsync of a file that has grown costs two requests and a flush. If the file system
//! does not support direct writes, or may not make them durable ([`super::file_system`]), each write is followed by an
//! fsync.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold_failpoints::failpoint;
use leasehold_state_machine::storage::{file_removal, files};
use rustix::io::Errno;

use super::file_system::{DIRECT_IO_FLAG, supports_dsync_writes, write_dsync};
use super::flusher::SyncCompletion;
use super::format::BLOCK_BYTES;
use super::segments::segment_path;
use crate::storage::descriptors::retry_while_exhausted;

/// Maximum number of bytes to preallocate at a time.
const GROWTH_BYTES_MAX: u64 = 256 << 10;
/// Maximum number of freed segments kept for reuse. Any excess is removed while the log is idle.
const SPARE_SEGMENTS_MAX: usize = 8;
/// The log counts as idle after this long without a write.
const IDLE_DELAY: Duration = Duration::from_millis(20);
/// Maximum buffer capacity that is retained between writes.
const BUFFER_BYTES_MAX: usize = 4 << 20;

/// Bytes to append to one segment.
#[derive(Debug)]
pub(super) struct SegmentWrite {
    pub(super) segment: u64,
    /// Whether these are the first bytes of the segment.
    pub(super) starts_segment: bool,
    pub(super) bytes: Vec<u8>,
}

/// The work for one sync.
pub(super) struct WriteJob {
    pub(super) writes: Vec<SegmentWrite>,
    /// Segments that become obsolete once the writes are durable.
    pub(super) freed_segments: Vec<u64>,
    /// Total size of all records up to and including this job.
    pub(super) end_position: u64,
    pub(super) completion: SyncCompletion,
}

/// Handle to the writer thread. Dropping it waits for the submitted jobs to finish.
pub(super) struct WalWriter {
    jobs: Option<Sender<WriteJob>>,
    written_bytes: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl WalWriter {
    /// Starts the thread. `unused` lists leftover segment files to delete, and `segment_bytes` is the approximate size
    /// of a segment.
    pub(super) fn start(dir: &Path, unused: Vec<PathBuf>, segment_bytes: u64) -> io::Result<Self> {
        let (jobs, receive) = mpsc::channel();
        let written_bytes = Arc::new(AtomicU64::new(0));
        let files = SegmentFiles::new(dir, unused, segment_bytes, supports_dsync_writes(dir));
        let progress = Arc::clone(&written_bytes);
        let thread = std::thread::Builder::new().name("log-writer".to_owned());
        let thread = thread.spawn(move || run_writer(files, &receive, &progress))?;
        Ok(Self { jobs: Some(jobs), written_bytes, thread: Some(thread) })
    }

    pub(super) fn submit(&self, job: WriteJob) -> io::Result<()> {
        let jobs = self.jobs.as_ref().expect("set until drop");
        jobs.send(job).map_err(|_| io::Error::other("the log writer has stopped"))
    }

    /// Returns how many of the appended bytes can be read from disk.
    pub(super) fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Acquire)
    }
}

impl Drop for WalWriter {
    fn drop(&mut self) {
        self.jobs = None;
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the log writer panicked");
        }
    }
}

/// Waits for the next job. While idle, removes excess spare segments one at a time, so that a sync is delayed by at
/// most one removal.
fn next_job(files: &mut SegmentFiles, jobs: &Receiver<WriteJob>) -> Option<WriteJob> {
    while files.has_excess_spares() {
        match jobs.recv_timeout(IDLE_DELAY) {
            Ok(job) => return Some(job),
            Err(RecvTimeoutError::Timeout) => files.remove_oldest_spare(),
            Err(RecvTimeoutError::Disconnected) => return None,
        }
    }
    jobs.recv().ok()
}

fn run_writer(mut files: SegmentFiles, jobs: &Receiver<WriteJob>, written: &AtomicU64) {
    while let Some(job) = next_job(&mut files, jobs) {
        // If the failpoint skips the sync, the records are still written and reported as durable.
        let durably = failpoint!("log::sync::before", step);
        let result = durably.and_then(|durably| job.writes.iter().try_for_each(|part| files.write(part, durably)));
        let failed = result.is_err();
        if !failed {
            debug_assert!(job.end_position >= written.load(Ordering::Acquire), "jobs are written in order");
            written.store(job.end_position, Ordering::Release);
        }
        job.completion.report(result);
        if failed {
            // The contents of the file are now unknown, so nothing more may be written. Later syncs fail because the
            // writer has stopped.
            return;
        }
        files.recycle(job.freed_segments);
    }
}

/// The segment that is being written.
struct OpenSegment {
    number: u64,
    file: File,
    /// The offset at which the written data ends.
    end_offset: u64,
    /// The data in the last, partial block.
    tail: Vec<u8>,
    /// Length of the file, including preallocated space.
    file_len: u64,
}

#[derive(Default)]
struct SegmentFiles {
    dir: PathBuf,
    growth_bytes: u64,
    unused_paths: Vec<PathBuf>,
    /// Segments available for reuse, in ascending order.
    spares: VecDeque<u64>,
    /// Whether removing the oldest spare failed, which blocks the removal of later ones.
    removal_failed: bool,
    /// Whether the last removal might not survive a power failure yet.
    has_unsynced_removal: bool,
    active_segment: Option<OpenSegment>,
    /// Whether to use direct writes, which requires that they are durable on this file system.
    use_direct_io: bool,
    buffer: Vec<u8>,
}

impl SegmentFiles {
    fn new(dir: &Path, unused_paths: Vec<PathBuf>, segment_bytes: u64, use_direct_io: bool) -> Self {
        let growth_bytes = segment_bytes.min(GROWTH_BYTES_MAX);
        Self { dir: dir.to_path_buf(), growth_bytes, unused_paths, use_direct_io, ..Self::default() }
    }

    fn write(&mut self, part: &SegmentWrite, durably: bool) -> io::Result<()> {
        if part.starts_segment {
            self.open_segment(part.segment)?;
        }
        let mut open =
            self.active_segment.take().filter(|open| open.number == part.segment).expect("the segment is open");
        let start = open.end_offset - open.tail.len() as u64;
        debug_assert!(start.is_multiple_of(BLOCK_BYTES as u64), "a write starts at a block boundary");
        let end = open.end_offset + part.bytes.len() as u64;
        // `to` is the end of the write, padded to a block boundary.
        let mut to = end.next_multiple_of(BLOCK_BYTES as u64);
        if to > open.file_len && !part.starts_segment {
            // Preallocate by doubling the file, up to a maximum step, because most nodes write little.
            to = (end + open.file_len.min(self.growth_bytes)).next_multiple_of(BLOCK_BYTES as u64);
        }
        let length = usize::try_from(to - start).map_err(io::Error::other)?;
        self.buffer.clear();
        self.buffer.reserve(BLOCK_BYTES + length);
        let padding = self.buffer.as_ptr().align_offset(BLOCK_BYTES);
        self.buffer.resize(padding, 0);
        self.buffer.extend_from_slice(&open.tail);
        self.buffer.extend_from_slice(&part.bytes);
        self.buffer.resize(padding + length, 0);
        self.write_blocks(&mut open, padding, start, durably)?;
        let used = padding + usize::try_from(end - start).map_err(io::Error::other)?;
        let partial = usize::try_from(end % BLOCK_BYTES as u64).map_err(io::Error::other)?;
        open.tail.clear();
        open.tail.extend_from_slice(&self.buffer[used - partial..used]);
        (open.end_offset, open.file_len) = (end, open.file_len.max(to));
        self.active_segment = Some(open);
        if self.buffer.capacity() > BUFFER_BYTES_MAX {
            self.buffer = Vec::new();
        }
        Ok(())
    }

    /// Writes the buffer, excluding its alignment padding, at the file offset `start`.
    fn write_blocks(&mut self, open: &mut OpenSegment, padding: usize, start: u64, durably: bool) -> io::Result<()> {
        if !durably {
            let file = File::options().write(true).open(segment_path(&self.dir, open.number))?;
            return file.write_all_at(&self.buffer[padding..], start);
        }
        let mut done = 0;
        while self.use_direct_io && padding + done < self.buffer.len() {
            let bytes = [IoSlice::new(&self.buffer[padding + done..])];
            match write_dsync(&open.file, &bytes, start + done as u64) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => done += written,
                Err(Errno::INTR) => {}
                Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS) => {
                    tracing::info!(
                        "the log's file system does not support direct writes: using fsync after each write"
                    );
                    self.use_direct_io = false;
                    open.file = File::options().write(true).open(segment_path(&self.dir, open.number))?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        if self.use_direct_io {
            return Ok(());
        }
        open.file.write_all_at(&self.buffer[padding + done..], start + done as u64)?;
        open.file.sync_data()
    }

    /// Opens a new segment, reusing a spare file if there is one.
    fn open_segment(&mut self, number: u64) -> io::Result<()> {
        for path in self.unused_paths.drain(..) {
            std::fs::remove_file(path)?;
        }
        let path = segment_path(&self.dir, number);
        if let Some(oldest) = self.spares.pop_front() {
            // Sync the last removal first, so that the remaining segment numbers stay contiguous after a power failure.
            retry_while_exhausted(|| self.sync_removal())?;
            std::fs::rename(segment_path(&self.dir, oldest), &path)?;
        }
        let mut options = File::options();
        options.create(true).truncate(false).write(true);
        let direct = || options.clone().custom_flags(DIRECT_IO_FLAG.bits().cast_signed()).open(&path);
        let open = || if self.use_direct_io { direct().or_else(|_| options.open(&path)) } else { options.open(&path) };
        let file = retry_while_exhausted(open)?;
        retry_while_exhausted(|| files::sync_dir(&self.dir))?;
        let file_len = file.metadata()?.len();
        self.active_segment = Some(OpenSegment { number, file, end_offset: 0, tail: Vec::new(), file_len });
        Ok(())
    }

    /// Keeps the freed segments for reuse.
    fn recycle(&mut self, freed: Vec<u64>) {
        self.removal_failed &= freed.is_empty();
        self.spares.extend(freed);
        debug_assert!(self.spares.iter().is_sorted(), "segments are freed in order");
    }

    fn has_excess_spares(&self) -> bool {
        self.spares.len() > SPARE_SEGMENTS_MAX && !self.removal_failed
    }

    /// Removes the oldest spare segment. The directory is synced between removals, so that the remaining segment
    /// numbers stay contiguous after a power failure.
    fn remove_oldest_spare(&mut self) {
        let Some(oldest) = self.spares.front() else { return };
        let path = segment_path(&self.dir, *oldest);
        // Do not wait for a free file descriptor here, because that would block entries and votes.
        let removed = self.sync_removal().and_then(|()| file_removal::remove(&path));
        if removed.is_ok() {
            self.spares.pop_front();
            self.has_unsynced_removal = true;
        }
        if let Err(error) = removed.and_then(|()| self.sync_removal()) {
            tracing::warn!(%error, path = %path.display(), "failed to remove an obsolete log file");
            self.removal_failed = true;
        }
    }

    fn sync_removal(&mut self) -> io::Result<()> {
        if self.has_unsynced_removal {
            files::sync_dir(&self.dir)?;
            self.has_unsynced_removal = false;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Performs the same writes with and without direct I/O.
    #[test]
    fn direct_and_buffered_writes_produce_identical_files() {
        let written = |direct: bool, durably: bool| {
            let dir = TempDir::new().unwrap();
            let mut files = SegmentFiles::new(dir.path(), Vec::new(), 1 << 20, direct);
            let mut expected = Vec::new();
            for (step, length) in [4_096, 1, 4_095, 5_000, 300_000, 0, 140, 8_192].into_iter().enumerate() {
                let part = SegmentWrite { segment: 1, starts_segment: step == 0, bytes: vec![step as u8 + 1; length] };
                expected.extend_from_slice(&part.bytes);
                files.write(&part, durably).unwrap();
                let found = std::fs::read(segment_path(dir.path(), 1)).unwrap();
                assert!(found.starts_with(&expected), "step {step}, direct {direct}");
                assert!(found[expected.len()..].iter().all(|byte| *byte == 0), "step {step}, direct {direct}");
            }
            std::fs::read(segment_path(dir.path(), 1)).unwrap()
        };
        let direct = written(true, true);
        assert!(direct == written(false, true) && direct == written(true, false));
    }
}
