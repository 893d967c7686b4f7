//! A snapshot that is received piece by piece.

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

/// Collects the bytes of a snapshot in a temporary file. If it is dropped unfinished, it removes the file.
#[derive(Debug)]
pub struct SnapshotReceiver {
    cluster: Option<ClusterId>,
    // Declared before the temporary file, so that it is closed before that is removed.
    file: BufWriter<File>,
    temporary: TemporaryFile,
    received_bytes: u64,
}

impl SnapshotReceiver {
    /// Begins a file in `dir`. If `cluster` is known, a snapshot of another one will be refused.
    pub fn create(dir: &Path, cluster: Option<ClusterId>) -> Result<Self, SnapshotError> {
        let (temporary, file) = TemporaryFile::create(dir, FILE_PREFIX).map_err(io_error(dir))?;
        Ok(Self { cluster, file: BufWriter::new(file), temporary, received_bytes: 0 })
    }

    /// Appends the next bytes.
    pub fn write_chunk(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        let before = self.received_bytes;
        self.received_bytes += chunk.len() as u64;
        let written = failpoint!("receive::chunk::before").and_then(|()| self.file.write_all(chunk));
        let steps = |bytes: u64| bytes / SPACE_CHECK_INTERVAL_BYTES;
        let written = written.and_then(|()| {
            if steps(self.received_bytes) > steps(before) {
                disk_space::check_reserve(self.file.get_ref(), self.received_bytes)
            } else {
                Ok(())
            }
        });
        written.and_then(|()| failpoint!("receive::chunk::after")).map_err(io_error(self.temporary.path()))
    }

    /// Bytes received so far: where the next chunk begins.
    #[must_use]
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Checks all of it, and removes a file that fails. The snapshot has no name yet, because its receiver may not want
    /// it ([`SnapshotFile::name`]).
    pub fn finish(self) -> Result<SnapshotFile, SnapshotError> {
        let Self { cluster, file, temporary, .. } = self;
        let path = temporary.path().to_owned();
        drop(file.into_inner().map_err(io::IntoInnerError::into_error).map_err(io_error(&path))?);
        failpoint!("receive::check::before").map_err(|error| io_error(&path)(error))?;
        let mut snapshot = SnapshotFile::open(&path)?;
        failpoint!("receive::check::after").map_err(|error| io_error(&path)(error))?;
        if let Some(cluster) = cluster {
            snapshot.check_cluster(cluster)?;
        }
        temporary.sync().map_err(io_error(&path))?;
        snapshot.temporary = Some(Arc::new(temporary));
        Ok(snapshot)
    }
}
