//! Snapshot errors.

use std::io;
use std::path::PathBuf;

use super::CheckpointError;
use crate::ClusterId;

/// An error from reading or writing a snapshot file.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("snapshot {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// The file is truncated, corrupt, or not a snapshot.
    #[error("snapshot {path} is corrupt: {problem}")]
    Corrupt { path: PathBuf, problem: String },
    /// The file has an unsupported format version.
    #[error(
        "snapshot {path} has format version {found}, but this build supports only version {supported}: run the \
         Leasehold release that wrote it"
    )]
    UnsupportedVersion { path: PathBuf, found: u8, supported: u8 },
    #[error(
        "snapshot {path} belongs to cluster {}, not to {expected}. Start the node with its own data directory",
        found.map_or_else(|| "none".to_owned(), |found| found.to_string())
    )]
    WrongCluster {
        path: PathBuf,
        /// The cluster ID in the file, or `None` if the cluster had not been bootstrapped.
        found: Option<ClusterId>,
        /// This node's cluster ID.
        expected: ClusterId,
    },
    /// The underlying checkpoint failed.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}
