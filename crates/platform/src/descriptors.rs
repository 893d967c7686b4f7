//! File descriptor limits. If clients exhausted the process's descriptors, the node could neither open its log nor
//! connect to its peers.

use std::fs::File;
use std::os::fd::AsRawFd;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The number of descriptors reserved for the log, snapshots and peers, if the limit is high enough.
const RESERVED_FDS: u64 = 256;
/// The soft limit if there is no hard limit, which is never the case on Linux. macOS may reject a higher one.
const OPEN_MAX: u64 = 10_240;

/// Raises the soft limit on open files to the hard limit. Returns the resulting limit, or `None` if unlimited.
pub fn raise_limit() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.or(current.map(|current| current.max(OPEN_MAX)));
    // Some containers do not permit this, in which case the limit is unchanged.
    let raised = current != wanted && setrlimit(Resource::Nofile, Rlimit { current: wanted, maximum }).is_ok();
    if raised { wanted } else { current }
}

/// Returns whether only the reserved descriptors remain, which clients must not use. A new descriptor gets the lowest
/// free number, so opening one indicates how many are in use.
#[must_use]
pub fn is_near_fd_limit() -> bool {
    let Some(limit) = getrlimit(Resource::Nofile).current else { return false };
    let reserved = RESERVED_FDS.min(limit / 4);
    let next = File::open("/dev/null").map(|file| u64::try_from(file.as_raw_fd()).unwrap_or_default());
    next.is_ok_and(|next| next >= limit - reserved)
}
