//! File descriptors. Clients could use up all that a process may have. Then a node could neither open its log nor reach
//! the others.

use std::fs::File;
use std::os::fd::AsRawFd;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How many to keep for the log, snapshots and peers, if the limit is high enough.
const RESERVED_FDS: u64 = 256;

/// Raises the limit of open files as far as the process may. Returns the limit that is in force now, if there is one.
pub fn raise_limit() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // Some containers refuse this. Then the limit stays as it is.
    let raised = current != maximum && setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    if raised { maximum } else { current }
}

/// Returns whether so few are left that clients get no more of them. A new descriptor has the lowest free number, which
/// shows how many are in use.
#[must_use]
pub fn is_near_fd_limit() -> bool {
    let Some(limit) = getrlimit(Resource::Nofile).current else { return false };
    let reserved = RESERVED_FDS.min(limit / 4);
    let next = File::open("/dev/null").map(|file| u64::try_from(file.as_raw_fd()).unwrap_or_default());
    next.is_ok_and(|next| next >= limit - reserved)
}
