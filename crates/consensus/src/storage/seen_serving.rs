//! The record that the cluster which this node was to restore has been seen serving (`cluster::old_cluster`). It
//! prevents only a restore: the node still starts, and can join a cluster or rehearse.

use std::path::{Path, PathBuf};

use leasehold_state_machine::storage::files::{self, RecordError};

use crate::storage::remedy;
use crate::types::StartError;

const FILE_NAME: &str = "seen-serving";
const MAGIC: [u8; 8] = *b"LHSERVES";
const VERSION: u8 = 1;

pub(crate) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE_NAME)
}

/// Durably records `sighting`, a text that names the cluster and the address of its leader.
pub(crate) fn write(data_dir: &Path, sighting: &str) -> Result<(), RecordError> {
    files::write_record(&path(data_dir), MAGIC, VERSION, sighting.as_bytes())
}

/// Returns the recorded sighting, if any. A corrupt record counts as a sighting, because the cluster may still serve.
pub(crate) fn read(data_dir: &Path) -> Result<Option<String>, StartError> {
    match files::read_record(&path(data_dir), MAGIC, VERSION) {
        Ok(sighting) => Ok(sighting.map(|sighting| String::from_utf8_lossy(&sighting).into_owned())),
        Err(error @ RecordError::Io { .. }) => Err(StartError::Data(remedy::describe_record_error(&error))),
        Err(error) => Ok(Some(error.to_string())),
    }
}
