//! Markers that a node writes to its data directory when it must not serve from that directory.

use std::path::{Path, PathBuf};

use leasehold_state_machine::storage::files::{self, RecordError};

use crate::storage::remedy;
use crate::types::StartError;

const VERSION: u8 = 1;

/// The reason why a data directory can no longer be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopMarker {
    /// The node's state differs from the cluster's.
    Diverged,
    /// The node's cluster was replaced by another one.
    Retired,
    /// The cluster has continued without this node's last entries. The next start moves the data aside.
    LogConflict,
}

impl StopMarker {
    fn name_and_magic(self) -> (&'static str, [u8; 8]) {
        match self {
            Self::Diverged => ("diverged", *b"LHDIVERG"),
            Self::Retired => ("retired", *b"LHRETIRE"),
            Self::LogConflict => ("outrun", *b"LHOUTRUN"),
        }
    }
}

/// Durably writes a marker.
pub(crate) fn write(data_dir: &Path, marker: StopMarker, reason: &str) -> Result<(), RecordError> {
    let (name, magic) = marker.name_and_magic();
    files::write_record(&data_dir.join(name), magic, VERSION, reason.as_bytes())
}

pub(crate) fn path(data_dir: &Path, marker: StopMarker) -> PathBuf {
    data_dir.join(marker.name_and_magic().0)
}

/// Returns the reason recorded in the marker, or `None` if there is no marker. A corrupt marker counts as present.
pub(crate) fn read(data_dir: &Path, marker: StopMarker) -> Result<Option<String>, StartError> {
    match files::read_record(&path(data_dir, marker), marker.name_and_magic().1, VERSION) {
        Ok(reason) => Ok(reason.map(|reason| String::from_utf8_lossy(&reason).into_owned())),
        Err(error @ RecordError::Io { .. }) => Err(StartError::Data(remedy::describe_record_error(&error))),
        Err(error) => Ok(Some(error.to_string())),
    }
}

/// Fails if the directory is marked as diverged or retired.
pub(crate) fn check(data_dir: &Path) -> Result<(), StartError> {
    for marker in [StopMarker::Diverged, StopMarker::Retired] {
        let Some(reason) = read(data_dir, marker)? else { continue };
        let path = path(data_dir, marker);
        let message = format!("this node cannot restart (reason recorded in {}): {reason}", path.display());
        let to_error = if marker == StopMarker::Diverged { StartError::Diverged } else { StartError::Identity };
        return Err(to_error(message));
    }
    Ok(())
}
