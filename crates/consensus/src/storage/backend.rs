//! What a node keeps its log and its checkpoint on. A simulation brings its own backend.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use leasehold_state_machine::storage::{Checkpoint, CheckpointError};

use crate::storage::log::{MarkerStorage, Wal, open_mark, open_wal};

/// Opens what log and checkpoint are kept on. Everything in it blocks.
pub trait Backend: Send + Sync + 'static {
    /// Opens the write-ahead log in this folder, or makes an empty one.
    fn open_log(&self, dir: &Path) -> io::Result<Box<dyn Wal>>;
    /// Opens the mark, or makes an empty one.
    fn open_marker(&self, path: &Path) -> io::Result<Box<dyn MarkerStorage>>;
    /// Opens the checkpoint in this folder, or makes an empty one.
    fn open_checkpoint(&self, dir: &Path) -> Result<Checkpoint, CheckpointError>;
    /// Removes a checkpoint that cannot be used.
    fn discard_checkpoint(&self, dir: &Path) -> io::Result<()>;
    /// Forgets what it keeps outside of the data folder, because the node begins anew.
    fn move_aside(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A [`Backend`], shared. Cheap to clone.
#[derive(Clone)]
pub struct Storage(Arc<dyn Backend>);

impl Storage {
    /// Files of the operating system.
    #[must_use]
    pub fn files() -> Self {
        Self(Arc::new(FileBackend))
    }

    /// Another backend.
    #[must_use]
    pub fn new(backend: Arc<dyn Backend>) -> Self {
        Self(backend)
    }

    /// What it opens things with, for a backend that changes some of it.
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
        open_mark(path)
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Checkpoint, CheckpointError> {
        Checkpoint::open(dir)
    }

    fn discard_checkpoint(&self, dir: &Path) -> io::Result<()> {
        Checkpoint::discard(dir)
    }
}
