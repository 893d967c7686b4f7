//! Counters for a node's metrics.
//!
//! They are local to each node and not part of the replicated state. No decision in `apply` depends on them.

use crate::LossReason;

/// Upper bounds of the buckets in [`ApplyStats::wait_histogram`], in ms of log time.
pub const WAIT_BUCKETS_MS: [u64; 10] = [10, 50, 100, 500, 1_000, 5_000, 10_000, 30_000, 60_000, 300_000];

/// Statistics about the entries applied while collection is enabled.
#[derive(Debug, Clone, Default)]
pub struct ApplyStats {
    pub(crate) enabled: bool,
    released: u64,
    expired: u64,
    cancelled: u64,
    forced: u64,
    closed: u64,
    /// The number of requests granted from the queue, bucketed by wait time. The last bucket is unbounded.
    pub wait_histogram: [u64; WAIT_BUCKETS_MS.len() + 1],
    /// The total wait time of those requests, in ms of log time.
    pub wait_sum_ms: u64,
}

impl ApplyStats {
    /// Returns the number of ended leases, including sessions, labeled by reason.
    #[must_use]
    pub fn leases_ended(&self) -> [(&'static str, u64); 5] {
        [
            ("released", self.released),
            ("expired", self.expired),
            ("cancelled", self.cancelled),
            ("forced", self.forced),
            ("closed", self.closed),
        ]
    }

    pub(crate) fn record_lease_end(&mut self, reason: LossReason) {
        let count = match reason {
            LossReason::Released => &mut self.released,
            LossReason::Expired => &mut self.expired,
            LossReason::Cancelled => &mut self.cancelled,
            LossReason::Forced => &mut self.forced,
            LossReason::LeaseClosed => &mut self.closed,
            // A conversion does not end the lease.
            LossReason::Converted => return,
        };
        *count += u64::from(self.enabled);
    }

    pub(crate) fn record_wait(&mut self, ms: u64) {
        if self.enabled {
            self.wait_histogram[WAIT_BUCKETS_MS.partition_point(|bound| *bound < ms)] += 1;
            self.wait_sum_ms += ms;
        }
    }
}
