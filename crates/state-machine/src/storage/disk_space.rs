//! Reserves disk space for the Raft log.
//!
//! A snapshot can be postponed, but a node exits if it cannot write its log. openraft also stops a node whose snapshot
//! fails. All nodes snapshot at about the same entry, so disks with too little space for a second copy of the state
//! would stop the whole cluster.
//!
//! A snapshot is therefore aborted, and retried later, before it uses the space that the log needs in the meantime. The
//! reserve is one eighth of the snapshot's current size, up to 32 MiB.

use std::fs::File;
use std::io;

use rustix::fs::fstatvfs;

const RESERVE_BYTES_MAX: u64 = 32 << 20;
/// Caps the reserve at the disk size divided by this number.
const DISK_SIZE_TO_RESERVE_RATIO: u64 = 16;
/// Caps the reserve at the snapshot size divided by this number. A small snapshot completes quickly, and the log that
/// it covers is then purged.
const FILE_SIZE_TO_RESERVE_RATIO: u64 = 8;

/// Fails with [`io::ErrorKind::StorageFull`] if free space is below the reserve. `written` is the current size of the
/// file.
pub(super) fn check_free_space(file: &File, written: u64) -> io::Result<()> {
    // Some file systems do not report free space.
    let Ok(disk) = fstatvfs(file) else { return Ok(()) };
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    if has_enough_space(bytes(disk.f_bavail), bytes(disk.f_blocks), written) {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::StorageFull, "the remaining disk space is reserved for the Raft log"))
}

/// Returns whether the file's disk has space for the Raft log's reserve plus a copy of `bytes` bytes of rows, which can
/// occupy twice that size.
pub(super) fn has_space_for_copy(file: &File, bytes: u64) -> bool {
    let Ok(disk) = fstatvfs(file) else { return false };
    // Some file systems do not report free space.
    disk.f_blocks == 0 || disk.f_bavail.saturating_mul(disk.f_frsize) >= 2 * bytes + RESERVE_BYTES_MAX
}

fn has_enough_space(free: u64, size: u64, written: u64) -> bool {
    size == 0
        || free >= RESERVE_BYTES_MAX.min(size / DISK_SIZE_TO_RESERVE_RATIO).min(written / FILE_SIZE_TO_RESERVE_RATIO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_scales_with_disk_and_snapshot_size() {
        let (gib, huge) = (1 << 30, 1 << 40);
        assert!(has_enough_space(RESERVE_BYTES_MAX, gib, huge) && !has_enough_space(RESERVE_BYTES_MAX - 1, gib, huge));
        assert!(
            has_enough_space(1 << 20, 16 << 20, huge) && !has_enough_space((1 << 20) - 1, 16 << 20, huge),
            "less on a small disk"
        );
        assert!(
            has_enough_space(100, gib, 800) && !has_enough_space(99, gib, 800),
            "at most an eighth of the snapshot size"
        );
        assert!(has_enough_space(0, 0, huge), "unknown size");
    }
}
