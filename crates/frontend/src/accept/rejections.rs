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
pub(crate) struct RejectionLog(Mutex<UnreportedRejections>);

/// What the log has not told yet.
#[derive(Debug, Default)]
struct UnreportedRejections {
    count: u64,
    /// When the last warning was written, in monotonic time.
    last_warning: Option<Duration>,
}

impl RejectionLog {
    /// Counts one more, and tells why.
    pub(crate) fn record(&self, reason: &dyn std::fmt::Display) {
        metrics::record_rejected_connection();
        if let Some(count) = self.take_count_if_due(Clock::system().monotonic()) {
            warn!(count, "rejecting client connections: {reason}");
        }
    }

    /// How many to warn about, if it is time for a warning.
    fn take_count_if_due(&self, now: Duration) -> Option<u64> {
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
pub(crate) const LOW_DESCRIPTORS_MESSAGE: &str =
    "low on file descriptors; the rest are reserved for the Raft log and peers (raise LimitNOFILE or ulimit -n)";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_at_most_once_per_minute() {
        let rejections = RejectionLog::default();
        let at = |seconds| rejections.take_count_if_due(Duration::from_secs(seconds));
        assert_eq!([at(100), at(100), at(159), at(160), at(161)], [Some(1), None, None, Some(3), None]);
    }
}
