//! Moves a node's data aside so that it can rejoin after the cluster has continued without its last entries (RULES.md,
//! M103).
//!
//! The data is not deleted, so that an operator can inspect it for lost locks.

use std::io;
use std::path::{Path, PathBuf};

use leasehold_state_machine::storage::files;

use crate::storage::Storage;
use crate::storage::stop_marker::{self, StopMarker};
use crate::types::StartError;

/// Name prefixes of the files to move, in order. The stop marker is moved last, so that the next start completes an
/// interrupted move.
const DATA_FILE_PREFIXES: [&str; 5] = ["log", "checkpoint", "snapshots", "voted", "identity"];

/// Moves the data aside if the directory has a log conflict marker.
pub(crate) fn move_if_conflicting(data_dir: &Path, storage: &Storage) -> Result<(), StartError> {
    let Some(reason) = stop_marker::read(data_dir, StopMarker::LogConflict)? else { return Ok(()) };
    let moved = storage.backend().discard_external_data().and_then(|()| move_data_aside(data_dir));
    let target = moved.map_err(|error| {
        StartError::Data(format!("the data in {} cannot be moved aside: {error}", data_dir.display()))
    })?;
    tracing::warn!(
        data = %target.display(),
        "this node is rejoining, and its old data was moved aside. Delete the old data once you are sure that no lock \
         is missing. Reason for rejoining: {reason}"
    );
    Ok(())
}

fn move_data_aside(data_dir: &Path) -> io::Result<PathBuf> {
    let marker_path = stop_marker::path(data_dir, StopMarker::LogConflict);
    let marker_name = marker_path.file_name().unwrap_or_default();
    let is_taken = |target: &PathBuf| target.join(marker_name).exists();
    let mut targets = (1_u32..).map(|number| data_dir.join(format!("set-aside-{number}")));
    let target = targets.find(|target| !is_taken(target)).ok_or(io::ErrorKind::AlreadyExists)?;
    std::fs::create_dir_all(&target)?;
    let mut found = Vec::new();
    for entry in std::fs::read_dir(data_dir)? {
        let name = entry?.file_name();
        let order = DATA_FILE_PREFIXES.iter().position(|data| name.to_string_lossy().starts_with(data));
        found.extend(order.map(|order| (order, name)));
    }
    found.sort_unstable();
    for name in found.iter().map(|(_, name)| name.as_os_str()).chain([marker_name]) {
        std::fs::rename(data_dir.join(name), target.join(name))?;
    }
    files::sync_dir(&target)?;
    files::sync_dir(data_dir)?;
    Ok(target)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn file_names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn only_data_files_are_moved_once_per_marker() {
        let temp_dir = TempDir::new().unwrap();
        let dir = temp_dir.path();
        move_if_conflicting(dir, &Storage::on_disk()).unwrap();
        for round in 1..=2 {
            std::fs::create_dir_all(dir.join("log")).unwrap();
            for file in ["identity", "checkpoint.old", "addresses", "lock"] {
                std::fs::write(dir.join(file), round.to_string()).unwrap();
            }
            stop_marker::write(dir, StopMarker::LogConflict, "why").unwrap();
            move_if_conflicting(dir, &Storage::on_disk()).unwrap();
            let aside = dir.join(format!("set-aside-{round}"));
            assert_eq!(file_names(&aside), ["checkpoint.old", "identity", "log", "outrun"]);
            assert_eq!(std::fs::read_to_string(aside.join("identity")).unwrap(), round.to_string());
        }
        assert_eq!(file_names(dir), ["addresses", "lock", "set-aside-1", "set-aside-2"]);
    }

    #[test]
    fn interrupted_move_is_completed() {
        let temp_dir = TempDir::new().unwrap();
        let dir = temp_dir.path();
        std::fs::create_dir_all(dir.join("set-aside-1").join("log")).unwrap();
        std::fs::write(dir.join("identity"), "").unwrap();
        stop_marker::write(dir, StopMarker::LogConflict, "why").unwrap();
        move_if_conflicting(dir, &Storage::on_disk()).unwrap();
        assert_eq!(file_names(dir), ["set-aside-1"]);
        assert_eq!(file_names(&dir.join("set-aside-1")), ["identity", "log", "outrun"]);
    }
}
