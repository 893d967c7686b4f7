//! Acquires with minimum holds and slots. They use separate locks, because the checker must accept almost every denial
//! of a lock that may be reserved.

use rand::RngExt;

use super::WorkloadOptions;

/// One acquire of an exclusive lock or of one permit.
pub(super) struct Job {
    pub(super) lock: &'static str,
    /// `None` for an exclusive lock.
    pub(super) permit_limit: Option<u32>,
    pub(super) min_hold_ms: u64,
}

impl Job {
    /// Returns a job for one in three steps of a workload that has jobs.
    pub(super) fn choose(options: &WorkloadOptions, random: &mut impl RngExt) -> Option<Self> {
        if !options.sends_min_holds || !random.random_ratio(1, 3) {
            return None;
        }
        let (lock, permit_limit) = if random.random_ratio(1, 3) { ("job", None) } else { ("devices", Some(3)) };
        let min_hold_ms = match random.random_range(0..8) {
            0..2 => 0,
            // Outlasts a lease that is not renewed.
            2 => options.ttl_range_ms.1 + 200,
            _ => random.random_range(1..800),
        };
        Some(Self { lock, permit_limit, min_hold_ms })
    }
}
