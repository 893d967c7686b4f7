//! Errors of snapshot files.

use std::io;
use std::path::PathBuf;

use super::CheckpointError;
use crate::ClusterId;

/// Why a snapshot file cannot be written or used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file system.
    #[error("snapshot {path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// What it says.
        source: io::Error,
    },
    /// Not a snapshot, cut short, or damaged.
    #[error("snapshot {path} is corrupt: {problem}")]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
    /// Another format version wrote it.
    #[error(
        "snapshot {path} has format version {found}, but this build supports only version {supported}: run the \
         Leasehold release that wrote it"
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// Version in the file.
        found: u8,
        /// Version of this build.
        supported: u8,
    },
    /// It belongs to another cluster.
    #[error(
        "snapshot {path} belongs to cluster {}, not to {expected}. Start the node with its own data directory",
        found.map_or_else(|| "none".to_owned(), |found| found.to_string())
    )]
    WrongCluster {
        /// The file.
        path: PathBuf,
        /// Cluster in the file; None: it was not founded yet.
        found: Option<ClusterId>,
        /// Cluster of this node.
        expected: ClusterId,
    },
    /// The checkpoint that it is made from.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}
