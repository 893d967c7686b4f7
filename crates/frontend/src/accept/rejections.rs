//! Connections that are closed as soon as they come, for want of room.
//!
//! One line a minute tells of all of them. A server with too many clients has no use for a line about each.

use std::time::Duration;

use leasehold_consensus::clock::Clock;
use parking_lot::Mutex;
use tracing::warn;

use crate::metrics;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The rejected connections of one port.
#[derive(Debug, Default)]
pub(crate) struct Rejections(Mutex<Unreported>);

/// What the log has not told yet.
#[derive(Debug, Default)]
struct Unreported {
    count: u64,
    /// When the last warning was written, in monotonic time.
    last_warning: Option<Duration>,
}

impl Rejections {
    /// Counts one more, and tells why.
    pub(crate) fn add(&self, why: &dyn std::fmt::Display) {
        metrics::connection_refused();
        if let Some(count) = self.count(Clock::system().monotonic()) {
            warn!(count, "rejecting client connections: {why}");
        }
    }

    /// How many to warn about, if it is time for a warning.
    fn count(&self, now: Duration) -> Option<u64> {
        let mut unreported = self.0.lock();
        unreported.count += 1;
        if unreported.last_warning.is_some_and(|at| now.saturating_sub(at) < WARNING_INTERVAL) {
            return None;
        }
        unreported.last_warning = Some(now);
        Some(std::mem::take(&mut unreported.count))
    }
}

/// Why a connection is rejected while the process has few file descriptors left.
pub(crate) const FEW_DESCRIPTORS: &str =
    "low on file descriptors; the rest are reserved for the Raft log and peers (raise LimitNOFILE or ulimit -n)";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_has_one_line() {
        let rejections = Rejections::default();
        let at = |seconds| rejections.count(Duration::from_secs(seconds));
        assert_eq!([at(100), at(100), at(159), at(160), at(161)], [Some(1), None, None, Some(3), None]);
    }
}
