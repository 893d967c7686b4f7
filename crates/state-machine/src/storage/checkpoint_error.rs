//! What can be wrong with a checkpoint.

use std::path::PathBuf;

use crate::RestoreError;

/// Why a checkpoint cannot be used or written.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// sled does not open the folder, or fails.
    #[error("checkpoint {path}: {source}")]
    Sled {
        /// Folder of the checkpoint.
        path: PathBuf,
        /// What sled says.
        source: sled::Error,
    },
    /// sled panicked, which it does on some damage.
    #[error("checkpoint {path}: sled panicked: {message}")]
    Panicked {
        /// Folder of the checkpoint.
        path: PathBuf,
        /// What it said.
        message: String,
    },
    /// An earlier process ended while it read the folder, and the folder may be the cause.
    #[error("checkpoint {path}: a previous process exited while opening it")]
    Interrupted {
        /// Folder of the checkpoint.
        path: PathBuf,
    },
    /// Another process has it open. This is no damage, so nothing may be removed.
    #[error(
        "checkpoint {path} is in use by another process. Stop that process, or give this node its own data directory"
    )]
    InUse {
        /// Folder of the checkpoint.
        path: PathBuf,
    },
    /// A replacement was begun and not finished. Only [`Checkpoint::replace`](super::Checkpoint::replace) or
    /// [`Checkpoint::install`](super::Checkpoint::install) helps.
    #[error("checkpoint {path} cannot be updated: its replacement is incomplete")]
    Replacing {
        /// Folder of the checkpoint.
        path: PathBuf,
    },
    /// The rows are there, but do not make a state machine (hash, decoding, contradiction).
    #[error("checkpoint {path}: {source}")]
    Restore {
        /// Folder of the checkpoint.
        path: PathBuf,
        /// What is wrong.
        source: RestoreError,
    },
    /// Another format version wrote the folder.
    #[error("checkpoint {path} has format version {found}, but this build supports only version {supported}")]
    Version {
        /// Folder of the checkpoint.
        path: PathBuf,
        /// Version on disk.
        found: u8,
        /// Version of this build.
        supported: u8,
    },
}

impl CheckpointError {
    /// The error of the file system behind this one, if there is one.
    #[must_use]
    pub fn as_io_error(&self) -> Option<&std::io::Error> {
        match self {
            Self::Sled { source: sled::Error::Io(error), .. } => Some(error),
            _ => None,
        }
    }

    /// Whether to [discard](super::Checkpoint::discard) the checkpoint and rebuild it from snapshot and log. Otherwise
    /// nothing is wrong in the folder.
    #[must_use]
    pub fn is_discardable(&self) -> bool {
        match self {
            Self::Sled { .. }
            | Self::Panicked { .. }
            | Self::Interrupted { .. }
            | Self::Restore { .. }
            | Self::Version { .. } => true,
            Self::InUse { .. } | Self::Replacing { .. } => false,
        }
    }
}
