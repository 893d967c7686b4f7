//! Checkpoint errors.

use std::path::PathBuf;

use crate::RestoreError;

/// An error from opening, reading or writing a checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// sled failed to open the directory or to complete an operation.
    #[error("checkpoint {path}: {source}")]
    Sled { path: PathBuf, source: sled::Error },
    /// sled panicked, as it does on some kinds of corruption.
    #[error("checkpoint {path}: sled panicked: {message}")]
    Panicked { path: PathBuf, message: String },
    /// A previous process exited while reading the directory, possibly because the directory is corrupt.
    #[error("checkpoint {path}: a previous process exited while opening it")]
    OpenInterrupted { path: PathBuf },
    /// Another process has the checkpoint open. It is not corrupt and must not be removed.
    #[error(
        "checkpoint {path} is in use by another process. Stop that process, or give this node its own data directory"
    )]
    InUse { path: PathBuf },
    /// A replacement was started but not finished. Recover with [`Checkpoint::replace`](super::Checkpoint::replace) or
    /// [`Checkpoint::install`](super::Checkpoint::install).
    #[error("checkpoint {path} cannot be updated: its replacement is incomplete")]
    ReplaceIncomplete { path: PathBuf },
    /// The rows are not a valid state: they cannot be decoded, do not match the hash, or are inconsistent.
    #[error("checkpoint {path}: {source}")]
    InvalidState { path: PathBuf, source: RestoreError },
    /// The checkpoint has an unsupported format version.
    #[error("checkpoint {path} has format version {found}, but this build supports only version {supported}")]
    UnsupportedVersion { path: PathBuf, found: u8, supported: u8 },
}

impl CheckpointError {
    /// Returns the underlying I/O error, if any.
    #[must_use]
    pub fn as_io_error(&self) -> Option<&std::io::Error> {
        match self {
            Self::Sled { source: sled::Error::Io(error), .. } => Some(error),
            _ => None,
        }
    }

    /// Returns whether the caller should [discard](super::Checkpoint::discard) the checkpoint and rebuild it from the
    /// snapshot and log. Other errors do not indicate corruption.
    #[must_use]
    pub fn is_discardable(&self) -> bool {
        match self {
            Self::Sled { .. }
            | Self::Panicked { .. }
            | Self::OpenInterrupted { .. }
            | Self::InvalidState { .. }
            | Self::UnsupportedVersion { .. } => true,
            Self::InUse { .. } | Self::ReplaceIncomplete { .. } => false,
        }
    }
}
