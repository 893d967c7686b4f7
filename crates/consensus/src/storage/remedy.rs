//! Advice for operators, for use in error and status messages.
//!
//! A data directory may hold the only copy of the locks. The advice is therefore never to empty or delete one, but to
//! move it aside, where it can be inspected later.

use std::io::{Error, ErrorKind};

use leasehold_state_machine::storage::files::RecordError;
use leasehold_state_machine::storage::{CheckpointError, SnapshotError};

/// Advice for a node whose data is unusable.
pub(crate) const REPLACE_DIR_ADVICE: &str = "Run `leasehold cluster status` against another node. If it shows a leader and \
     reports no errors, no locks have been lost: move this data directory aside and restart this node, and it \
     will rejoin. Otherwise this directory may be the only copy: keep it, and see \"Loss of quorum\" in \
     docs/runbook.md";

/// Advice for a node that cannot reach a majority.
pub(crate) const CHECK_NODES_ADVICE: &str = "Run `leasehold cluster status` against every other node before you change \
     anything. If any of them shows a leader and reports no errors, the cluster is available and only this node is cut \
     off. Otherwise see \"Loss of quorum\" in docs/runbook.md";

/// Returns advice for a file that cannot be used. Only invalid contents indicate corruption. Missing permissions, too
/// many open files and disk errors do not.
pub(crate) fn for_io_error(error: &Error) -> &'static str {
    match error.kind() {
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof => REPLACE_DIR_ADVICE,
        ErrorKind::PermissionDenied => {
            "The data is not corrupt: change the owner of the data directory and its contents to the user that runs \
             this node (`chown -R`)"
        }
        _ => {
            "This does not mean that the data is corrupt: keep the directory. Check the open file limit \
             (`LimitNOFILE`) and the disk (`dmesg`)"
        }
    }
}

/// Formats the error together with advice.
pub(crate) fn describe_record_error(error: &RecordError) -> String {
    match error {
        RecordError::Io { source, .. } => format!("{error}. {}", for_io_error(source)),
        RecordError::Corrupt { .. } => format!("{error}. {REPLACE_DIR_ADVICE}"),
        RecordError::BadMagic { .. } | RecordError::UnsupportedVersion { .. } => error.to_string(),
    }
}

/// Formats the error together with advice, for a snapshot that the node needs in order to start.
pub(crate) fn describe_snapshot_error(error: &SnapshotError) -> String {
    match error {
        SnapshotError::Io { source, .. } => format!("{error}. {}", for_io_error(source)),
        SnapshotError::Corrupt { .. } => {
            format!("{error}. This node has no other copy of its contents. {REPLACE_DIR_ADVICE}")
        }
        SnapshotError::Checkpoint(error) => describe_checkpoint_error(error),
        SnapshotError::UnsupportedVersion { .. } | SnapshotError::WrongCluster { .. } => error.to_string(),
    }
}

/// Formats the error together with advice, for a checkpoint that cannot be rebuilt from a snapshot and the log.
pub(crate) fn describe_checkpoint_error(error: &CheckpointError) -> String {
    let advice = error.as_io_error().map_or(REPLACE_DIR_ADVICE, for_io_error);
    format!("{error}. It cannot be rebuilt from a snapshot or the log, so the directory was left unchanged. {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_corruption_advises_replacing_data_dir() {
        let advice = |kind: ErrorKind| for_io_error(&Error::from(kind));
        assert_eq!(
            (advice(ErrorKind::InvalidData), advice(ErrorKind::UnexpectedEof)),
            (REPLACE_DIR_ADVICE, REPLACE_DIR_ADVICE)
        );
        let too_many_files = for_io_error(&Error::from_raw_os_error(24));
        let io_error = for_io_error(&Error::from_raw_os_error(5));
        for intact in [advice(ErrorKind::PermissionDenied), too_many_files, io_error] {
            assert!(!intact.contains("move") && !intact.contains("empty"), "{intact}");
        }
    }
}
