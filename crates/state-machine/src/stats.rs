//! Counts for the metrics of a node.
//!
//! They are no part of the tables. Nothing that `apply` decides depends on them, and each node has its own.

use crate::LossReason;

/// Upper bounds of the buckets in [`ApplyStats::waits`], in ms of log time.
pub const WAIT_BUCKETS_MS: [u64; 10] = [10, 50, 100, 500, 1_000, 5_000, 10_000, 30_000, 60_000, 300_000];

/// What the entries that count have done.
#[derive(Debug, Clone, Default)]
pub struct ApplyStats {
    pub(crate) enabled: bool,
    released: u64,
    expired: u64,
    cancelled: u64,
    forced: u64,
    closed: u64,
    /// Requests that got their locks after a wait, by how long they waited. The last bucket has no bound.
    pub wait_histogram: [u64; WAIT_BUCKETS_MS.len() + 1],
    /// The sum of their waits, in ms of log time.
    pub wait_sum_ms: u64,
}

impl ApplyStats {
    /// Leases that ended, sessions included, with the reason as a word.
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
            // The lease goes on.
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
