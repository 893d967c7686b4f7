//! The layout of a data directory, and the lock on it.
//!
//! | name | contents | if it is corrupt |
//! | --- | --- | --- |
//! | `identity` | ids of the node, the directory and the cluster | the node does not start |
//! | `voted` | exists once a node that joined has been a voter | the node may rejoin after being replaced |
//! | `log` | Raft log and vote (`wal`), format version, durability marker | the node does not start |
//! | `checkpoint` | the last saved state | rebuilt if snapshot and log cover all entries |
//! | `checkpoint.new`, `checkpoint.old` | the checkpoint while it is being rewritten | removed |
//! | `snapshots` | the newest snapshot | rewritten if the checkpoint is intact |
//! | `lock` | locked by the process that uses the directory | |
//! | `diverged` | exists if the state diverged from the cluster's | the node does not start while it exists |
//! | `retired` | exists if another cluster replaced this one | the node does not start while it exists |
//! | `outrun` | exists if the log conflicts with the cluster's | the data is still moved aside at startup |
//! | `init` | the cluster that this node is forming, and its backup | the cluster is not formed |
//! | `addresses`, `hosts` | past addresses of the nodes, and resolved host names | rewritten |

use std::fs::File;
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;
use rustix::fs::FlockOperation;

use crate::types::StartError;

/// A node's data directory, locked for exclusive use by this process.
pub(crate) struct DataDir {
    root: PathBuf,
    /// Held while the node runs. Two processes sharing a directory would corrupt it.
    _lock: File,
}

impl DataDir {
    /// Creates the directory if needed, and locks it.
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

    pub(crate) fn log_dir(&self) -> PathBuf {
        self.root.join("log")
    }

    pub(crate) fn checkpoint_dir(&self) -> PathBuf {
        self.root.join("checkpoint")
    }

    pub(crate) fn snapshot_dir(&self) -> PathBuf {
        self.root.join("snapshots")
    }
}
