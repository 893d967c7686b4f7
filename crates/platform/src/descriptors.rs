//! File descriptor limits. If clients exhausted the process's descriptors, the node could neither open its log nor
//! connect to its peers.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::simulation;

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

/// Returns how many client connections the limit on open files allows. That leaves the reserve free, and as many again
/// for the files and peer connections that the node has open.
#[must_use]
pub fn connections_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current.filter(|_| !simulation::is_running());
    limit.and_then(|limit| usize::try_from(limit - 2 * reserve(limit)).ok()).unwrap_or(usize::MAX)
}

/// How many more descriptors the process can open, in descending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Supply {
    Ample,
    /// Only the reserve remains. Its first half may be lent to connections that are closed within seconds.
    Reserve,
    /// Only the second half of the reserve remains, which is for the log, snapshots and peers alone.
    Critical,
    Exhausted,
}

impl Supply {
    /// Measures the supply for the next descriptor.
    #[must_use]
    pub fn now() -> Self {
        Self::for_next(1)
    }

    /// Measures the supply for the next `count` descriptors. A new descriptor gets the lowest free number, so opening
    /// one indicates how many are in use.
    #[must_use]
    pub fn for_next(count: usize) -> Self {
        // The nodes of a simulation share their process with other runs.
        if simulation::is_running() {
            return Self::Ample;
        }
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let mut opened = Vec::with_capacity(count);
        while opened.len() < count {
            let Ok(next) = io::stderr().as_fd().try_clone_to_owned() else {
                return if opened.is_empty() { Self::Exhausted } else { Self::Critical };
            };
            match limit.saturating_sub(u64::try_from(next.as_raw_fd()).unwrap_or_default()) {
                free if free > reserve(limit) => opened.push(next),
                free if free > reserve(limit) / 2 => return Self::Reserve,
                _ => return Self::Critical,
            }
        }
        Self::Ample
    }
}

/// Returns how many descriptors of the reserve one listener may borrow. The gRPC, HTTP and Redis ports together stay
/// within the half that may be lent, so a flood on one of them leaves the others their share. With Dapr's ports, the
/// shares add up to more, and only [`Supply::Critical`] limits the loans.
#[must_use]
pub fn loan_per_listener() -> usize {
    let reserve = getrlimit(Resource::Nofile).current.map_or(RESERVED_FDS, reserve);
    usize::try_from(reserve / 8).unwrap_or_default().max(1)
}

fn reserve(limit: u64) -> u64 {
    RESERVED_FDS.min(limit / 4)
}
