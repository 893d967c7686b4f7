//! The storage backend for the log and the checkpoint. Simulations supply their own.

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use leasehold_state_machine::storage::{Checkpoint, CheckpointError};
use rustix::fs::statvfs;

use crate::storage::log::{MarkerStorage, Wal, allocate, open_marker, open_wal};

/// Opens the storage for the log and the checkpoint. All methods block.
pub trait Backend: Send + Sync + 'static {
    /// Opens the write-ahead log in `dir`, or creates an empty one.
    fn open_log(&self, dir: &Path) -> io::Result<Box<dyn Wal>>;
    /// Opens the durability marker, or creates an empty one.
    fn open_marker(&self, path: &Path) -> io::Result<Box<dyn MarkerStorage>>;
    /// Opens the checkpoint in `dir`, or creates an empty one.
    fn open_checkpoint(&self, dir: &Path) -> Result<Checkpoint, CheckpointError>;
    /// Removes an unusable checkpoint.
    fn discard_checkpoint(&self, dir: &Path) -> io::Result<()>;
    /// Discards any data stored outside the data directory. Called when the node moves its data aside to rejoin.
    fn discard_external_data(&self) -> io::Result<()> {
        Ok(())
    }
    /// Returns the space that is available for `dir`, or `None` if the file system does not report it.
    fn free_bytes(&self, _dir: &Path) -> Option<u64> {
        None
    }
    /// Fails unless a new file of `bytes` bytes can be written in `dir`. Leaves nothing behind.
    fn test_new_file(&self, _dir: &Path, _bytes: u64) -> io::Result<()> {
        Ok(())
    }
}

/// A shared [`Backend`]. Cheap to clone.
#[derive(Clone)]
pub struct Storage(Arc<dyn Backend>);

impl Storage {
    /// Creates storage backed by the file system.
    #[must_use]
    pub fn on_disk() -> Self {
        Self(Arc::new(FileBackend))
    }

    /// Creates storage with a custom backend.
    #[must_use]
    pub fn new(backend: Arc<dyn Backend>) -> Self {
        Self(backend)
    }

    /// Returns the backend, so that another backend can wrap it.
    #[must_use]
    pub fn backend(&self) -> &dyn Backend {
        &*self.0
    }
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Storage")
    }
}

struct FileBackend;

impl Backend for FileBackend {
    fn open_log(&self, dir: &Path) -> io::Result<Box<dyn Wal>> {
        open_wal(dir)
    }

    fn open_marker(&self, path: &Path) -> io::Result<Box<dyn MarkerStorage>> {
        open_marker(path)
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Checkpoint, CheckpointError> {
        Checkpoint::open(dir)
    }

    fn discard_checkpoint(&self, dir: &Path) -> io::Result<()> {
        Checkpoint::discard(dir)
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        disk_space(dir).map(|(_, free)| free)
    }

    fn test_new_file(&self, dir: &Path, bytes: u64) -> io::Result<()> {
        // The file has no name, so neither a crash nor a copy of the directory can find it.
        let mut file = tempfile::tempfile_in(dir)?;
        if bytes == 0 {
            return Ok(());
        }
        // Only an allocation reveals a user's quota. It is undone at once, because the log may need that space.
        allocate(&file, bytes)?;
        file.set_len(0)?;
        // A network file system reports its errors only on a sync.
        file.write_all(&[0])?;
        file.sync_data()
    }
}

/// Returns the size of the file system and the bytes that are available, or `None` if it does not report them.
pub(crate) fn disk_space(dir: &Path) -> Option<(u64, u64)> {
    let disk = statvfs(dir).ok().filter(|disk| disk.f_blocks > 0)?;
    Some((disk.f_blocks.saturating_mul(disk.f_frsize), disk.f_bavail.saturating_mul(disk.f_frsize)))
}
