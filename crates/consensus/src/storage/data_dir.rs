//! The layout of a data directory, and the lock on it.
//!
//! | name | what it is | if it is damaged |
//! | --- | --- | --- |
//! | `identity` | ids of the node, the folder and the cluster | the node does not start |
//! | `voted` | there once a folder that joined has had a vote | the node may join again after it was replaced |
//! | `log` | the Raft log and the vote (`wal`), the version of its format, and the mark | the node does not start |
//! | `checkpoint` | the tables as they were last written | rebuilt, if snapshot and log hold everything |
//! | `checkpoint.new`, `checkpoint.old` | the checkpoint while it is written anew | removed |
//! | `snapshots` | the newest snapshot | written anew, if the checkpoint is whole |
//! | `lock` | locked by the process that uses the folder | |
//! | `diverged` | there if the tables differed from those of the cluster | the node does not start while it is there |
//! | `retired` | there if another cluster took the place of this one | the same |
//! | `addresses` | where nodes of the cluster have been | it is written anew |

use std::fs::File;
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;
use rustix::fs::FlockOperation;

use crate::types::StartError;

/// The data folder of a node, locked for one process.
pub(crate) struct DataDir {
    root: PathBuf,
    /// Held for as long as the node runs. Two processes on one folder would destroy it.
    _lock: File,
}

impl DataDir {
    /// Makes the folder if needed and locks it.
    pub(crate) fn lock(root: &Path) -> Result<Self, StartError> {
        let data_error = |error: &dyn std::fmt::Display| {
            StartError::Data(format!("data directory {} cannot be used: {error}", root.display()))
        };
        std::fs::create_dir_all(root).map_err(|error| data_error(&error))?;
        let lock = File::options().create(true).truncate(false).write(true).open(root.join("lock"));
        let lock = lock.map_err(|error| data_error(&error))?;
        rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| data_error(&"it is in use by another process; stop that process first"))?;
        failpoint!("recovery::lock::after").map_err(|error| data_error(&error))?;
        Ok(Self { root: root.to_path_buf(), _lock: lock })
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.root.join("log")
    }

    pub(crate) fn checkpoint(&self) -> PathBuf {
        self.root.join("checkpoint")
    }

    pub(crate) fn snapshots(&self) -> PathBuf {
        self.root.join("snapshots")
    }
}
