//! Leaves room on the disk for the Raft log.
//!
//! A snapshot can wait, but a node ends if its log cannot be written. openraft also ends a node whose snapshot fails.
//! All nodes write their snapshots at about the same entry. So a disk with too little room for a second copy of the
//! tables would end all of them.
//!
//! Therefore a snapshot gives up before it takes the room that the log needs until it is complete, and is tried again.
//! That is an eighth of what the snapshot has so far, at most 32 MiB.

use std::fs::File;
use std::io;

use rustix::fs::{StatVfs, fstatvfs};

/// The most that is kept free.
const RESERVE_BYTES_MAX: u64 = 32 << 20;
/// A small disk keeps only this part of its size free.
const RESERVE_DISK_DIVISOR: u64 = 16;
/// Beside a small snapshot, only this part of its size is kept free. It is soon complete, and then the log behind it is
/// purged.
const RESERVE_FILE_DIVISOR: u64 = 8;

/// Fails with [`io::ErrorKind::StorageFull`] if too little of the disk is free. `written` is the size of the file so
/// far.
pub(super) fn check_reserve(file: &File, written: u64) -> io::Result<()> {
    match fstatvfs(file) {
        Ok(disk)
            if !is_reserve_free(
                disk.f_bavail.saturating_mul(disk.f_frsize),
                disk.f_blocks.saturating_mul(disk.f_frsize),
                written,
            ) =>
        {
            let problem = "the remaining disk space is reserved for the Raft log";
            Err(io::Error::new(io::ErrorKind::StorageFull, problem))
        }
        // Some file systems do not tell.
        _ => Ok(()),
    }
}

/// Whether a copy of about so many bytes can lie beside this file, and the Raft log still has its room.
pub(super) fn has_space_for_copy(file: &File, bytes: u64) -> bool {
    // Some file systems do not tell.
    let free = |disk: StatVfs| {
        disk.f_blocks == 0 || disk.f_bavail.saturating_mul(disk.f_frsize) >= 2 * bytes + RESERVE_BYTES_MAX
    };
    fstatvfs(file).is_ok_and(free)
}

fn is_reserve_free(free: u64, size: u64, written: u64) -> bool {
    size == 0 || free >= RESERVE_BYTES_MAX.min(size / RESERVE_DISK_DIVISOR).min(written / RESERVE_FILE_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_scales_with_disk_and_snapshot_size() {
        let (gib, huge) = (1 << 30, 1 << 40);
        assert!(is_reserve_free(RESERVE_BYTES_MAX, gib, huge) && !is_reserve_free(RESERVE_BYTES_MAX - 1, gib, huge));
        assert!(
            is_reserve_free(1 << 20, 16 << 20, huge) && !is_reserve_free((1 << 20) - 1, 16 << 20, huge),
            "of a small disk less"
        );
        assert!(
            is_reserve_free(100, gib, 800) && !is_reserve_free(99, gib, 800),
            "where an eighth more than its size was free it fits"
        );
        assert!(is_reserve_free(0, 0, huge), "not known");
    }
}
