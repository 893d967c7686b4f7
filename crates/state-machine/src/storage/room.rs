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
const LEFT_BYTES_MAX: u64 = 32 << 20;
/// A small disk keeps only this part of its size free.
const LEFT_PART: u64 = 16;
/// Beside a small snapshot, only this part of its size is kept free. It is soon complete, and then the log behind it is
/// purged.
const FILE_PART: u64 = 8;

/// Fails with [`io::ErrorKind::StorageFull`] if too little of the disk is free. `written` is the size of the file so
/// far.
pub(super) fn check(file: &File, written: u64) -> io::Result<()> {
    match fstatvfs(file) {
        Ok(disk)
            if !suffices(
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
pub(super) fn is_there_for(file: &File, bytes: u64) -> bool {
    // Some file systems do not tell.
    let free =
        |disk: StatVfs| disk.f_blocks == 0 || disk.f_bavail.saturating_mul(disk.f_frsize) >= 2 * bytes + LEFT_BYTES_MAX;
    fstatvfs(file).is_ok_and(free)
}

fn suffices(free: u64, size: u64, written: u64) -> bool {
    size == 0 || free >= LEFT_BYTES_MAX.min(size / LEFT_PART).min(written / FILE_PART)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_of_the_disk_is_left() {
        let (gib, much) = (1 << 30, 1 << 40);
        assert!(suffices(LEFT_BYTES_MAX, gib, much) && !suffices(LEFT_BYTES_MAX - 1, gib, much));
        assert!(suffices(1 << 20, 16 << 20, much) && !suffices((1 << 20) - 1, 16 << 20, much), "of a small disk less");
        assert!(
            suffices(100, gib, 800) && !suffices(99, gib, 800),
            "where an eighth more than its size was free it fits"
        );
        assert!(suffices(0, 0, much), "not known");
    }
}
