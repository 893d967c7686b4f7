//! Replaces `file_system.rs` on systems other than Linux, and with the feature `posix-fallbacks`.
//!
//! Each write is followed by `File::sync_data`. On macOS, that uses `F_FULLFSYNC`, which flushes the drive's cache.
//! `O_DSYNC` and `fsync` do not.

use std::fs::File;
use std::io::{self, IoSlice};
use std::path::Path;

use rustix::fs::OFlags;
use rustix::io::Errno;

pub(super) const DIRECT_IO_FLAG: OFlags = OFlags::empty();

pub(super) fn supports_dsync_writes(_: &Path) -> bool {
    tracing::info!("the log uses fsync after each write");
    false
}

pub(super) fn write_dsync(_: &File, _: &[IoSlice<'_>], _: u64) -> Result<usize, Errno> {
    Err(Errno::NOSYS)
}

/// Does nothing: macOS has no `posix_fadvise`.
pub(super) fn evict_cached_pages(_: &File) {}

/// Does nothing: macOS has no `fallocate`.
#[expect(clippy::unnecessary_wraps, reason = "the Linux version can fail")]
pub(crate) fn allocate(_: &File, _: u64) -> io::Result<()> {
    Ok(())
}
