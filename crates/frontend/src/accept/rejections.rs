//! The reasons for which a listener has no room for a connection, and their log.
//!
//! At most one summary line is logged per minute, because a line per connection would flood the log of an overloaded
//! server.

use std::time::Duration;

use leasehold_consensus::clock::Clock;
use parking_lot::Mutex;
use tracing::warn;

use crate::error::CallError;
use crate::metrics;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What a listener lacks to admit a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Shortage {
    #[error(
        "the node is out of file descriptors; the rest are reserved for the Raft log and peers (raise LimitNOFILE or ulimit \
         -n, or find the client that leaks connections)"
    )]
    Descriptors,
    #[error(
        "the node has memory for only {0} connections (give it more memory, raise tuning.memory-mib if that is set, or \
         find the client that leaks connections)"
    )]
    Memory(usize),
    #[error("the Redis port has reached its limit of {0} connections (raise or remove redis.connections-max)")]
    RedisLimit(usize),
}

impl From<Shortage> for CallError {
    fn from(shortage: Shortage) -> Self {
        Self::NotReady { reason: format!("it accepts no more connections, because {shortage}") }
    }
}

/// Rate-limited log of the connections that one listener has rejected.
#[derive(Debug, Default)]
pub(crate) struct RejectionLog(Mutex<UnreportedRejections>);

/// Rejections since the last warning.
#[derive(Debug, Default)]
struct UnreportedRejections {
    count: u64,
    /// Monotonic time of the last warning.
    last_warning: Option<Duration>,
}

impl RejectionLog {
    /// Counts a rejection, and logs a warning with `reason` if one is due.
    pub(crate) fn record(&self, reason: &dyn std::fmt::Display) {
        metrics::record_rejected_connection();
        if let Some(count) = self.take_count_if_due(Clock::system().monotonic()) {
            warn!(count, "rejecting client connections: {reason}");
        }
    }

    /// Counts a rejection. If a warning is due, returns the number of unreported rejections and resets it.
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
