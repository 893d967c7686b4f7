//! Receives a snapshot in chunks.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use leasehold_failpoints::failpoint;

use super::disk_space;
use super::snapshot::{FILE_PREFIX, io_error};
use super::snapshot_format::SPACE_CHECK_INTERVAL_BYTES;
use super::temporary_file::TemporaryFile;
use super::{SnapshotError, SnapshotFile};
use crate::ClusterId;

/// Writes an incoming snapshot to a temporary file, which is removed if the receiver is dropped before it finishes.
#[derive(Debug)]
pub struct SnapshotReceiver {
    cluster: Option<ClusterId>,
    // Declared before `temp_file` so that the file is closed before it is removed.
    file: BufWriter<File>,
    temp_file: TemporaryFile,
    received_bytes: u64,
}

impl SnapshotReceiver {
    /// Creates a temporary file in `dir`. If `cluster` is set, a snapshot from another cluster will be rejected.
    pub fn create(dir: &Path, cluster: Option<ClusterId>) -> Result<Self, SnapshotError> {
        let (temp_file, file) = TemporaryFile::create(dir, FILE_PREFIX).map_err(io_error(dir))?;
        Ok(Self { cluster, file: BufWriter::new(file), temp_file, received_bytes: 0 })
    }

    pub fn write_chunk(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        let before = self.received_bytes;
        self.received_bytes += chunk.len() as u64;
        let mut written = failpoint!("receive::chunk::before").and_then(|()| self.file.write_all(chunk));
        let intervals = |bytes: u64| bytes / SPACE_CHECK_INTERVAL_BYTES;
        if written.is_ok() && intervals(self.received_bytes) > intervals(before) {
            written = disk_space::check_free_space(self.file.get_ref(), self.received_bytes);
        }
        written.and_then(|()| failpoint!("receive::chunk::after")).map_err(io_error(self.temp_file.path()))
    }

    /// Returns the number of bytes received so far, which is the offset of the next chunk.
    #[must_use]
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Validates the whole file and removes it on failure. The snapshot stays temporary until
    /// [`SnapshotFile::persist`], because the caller may still discard it.
    pub fn finish(self) -> Result<SnapshotFile, SnapshotError> {
        let Self { cluster, file, temp_file, .. } = self;
        let path = temp_file.path().to_owned();
        drop(file.into_inner().map_err(io::IntoInnerError::into_error).map_err(io_error(&path))?);
        failpoint!("receive::check::before").map_err(|error| io_error(&path)(error))?;
        let mut snapshot = SnapshotFile::open(&path)?;
        failpoint!("receive::check::after").map_err(|error| io_error(&path)(error))?;
        if let Some(cluster) = cluster {
            snapshot.check_cluster(cluster)?;
        }
        temp_file.sync().map_err(io_error(&path))?;
        snapshot.temp_file = Some(Arc::new(temp_file));
        Ok(snapshot)
    }
}
