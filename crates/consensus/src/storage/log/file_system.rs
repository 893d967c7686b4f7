//! The log's Linux-only calls. Detects whether a direct write with `RWF_DSYNC` is durable on its file system.

use std::fs::File;
use std::io::{self, IoSlice};
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, FsWord, OFlags, fadvise, fallocate, statfs};
use rustix::io::{Errno, ReadWriteFlags, pwritev2};

pub(super) const DIRECT_IO_FLAG: OFlags = OFlags::DIRECT;

/// Local file systems whose kernel code is known to honor `RWF_DSYNC`, by magic number (statfs(2)). An overlay is
/// assumed to be backed by one of the others.
///
/// FUSE drops the flag, and the behavior of network file systems is unknown.
const DSYNC_FILE_SYSTEMS: [(FsWord, &str); 8] = [
    (0xEF53, "ext4"),
    (0x5846_5342, "xfs"),
    (0x9123_683E, "btrfs"),
    (0xF2F5_2010, "f2fs"),
    (0x2FC1_2FC1, "zfs"),
    (0x794C_7630, "overlay"),
    (0x0102_1994, "tmpfs"),
    (0x8584_58F6, "ramfs"),
];

/// Returns whether writes in `dir` are durable without a separate fsync, and logs the result.
pub(super) fn supports_dsync_writes(dir: &Path) -> bool {
    let kind = statfs(dir).map(|found| found.f_type);
    let known = kind.as_ref().ok().and_then(|kind| dsync_fs_name(*kind));
    match (known, kind) {
        (Some(file_system), _) => tracing::info!(file_system, "the log uses synchronous direct writes"),
        (None, Ok(kind)) => {
            tracing::info!(file_system = format!("{kind:#x}"), "the log uses fsync after each write");
        }
        (None, Err(error)) => {
            tracing::info!(%error, "cannot identify the log's file system: using fsync after each write");
        }
    }
    known.is_some()
}

pub(super) fn write_dsync(file: &File, bytes: &[IoSlice<'_>], offset: u64) -> Result<usize, Errno> {
    pwritev2(file, bytes, offset, ReadWriteFlags::DSYNC)
}

/// Best effort: a file system that ignores the advice keeps serving the cached pages.
pub(super) fn evict_cached_pages(file: &File) {
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}

/// Allocates space without writing it. Does nothing on a file system that cannot do that.
pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::INTR) => Ok(()),
        allocated => Ok(allocated?),
    }
}

fn dsync_fs_name(kind: FsWord) -> Option<&'static str> {
    DSYNC_FILE_SYSTEMS.iter().find(|(known, _)| *known == kind).map(|(_, name)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowlisted_file_systems_skip_fsync() {
        for (kind, name) in [(0xEF53, "ext4"), (0x5846_5342, "xfs"), (0x794C_7630, "overlay")] {
            assert_eq!(dsync_fs_name(kind), Some(name));
        }
        let remote = [("fuse", 0x6573_5546), ("nfs", 0x6969), ("cifs", 0xFF53_4D42), ("smb2", 0xFE53_4D42)];
        let others = [("9p", 0x0102_1997), ("ceph", 0x00C3_6400), ("lustre", 0x0BD0_0BD0), ("nothing", 0)];
        for (name, kind) in remote.into_iter().chain(others) {
            assert_eq!(dsync_fs_name(kind), None, "{name}");
        }
    }
}
