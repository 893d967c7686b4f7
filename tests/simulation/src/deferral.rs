//! Makes nodes defer checkpoints under the light load of a simulation, and counts how often they do.

use std::time::Duration;

use leasehold_consensus::DeferralThresholds;
use rand::{RngExt, SeedableRng};

use super::monitor::Monitor;
use crate::random::SeededRng;

/// Lowers the thresholds in two thirds of the seeds. Depending on the rate, nodes then either defer all checkpoints, or
/// alternate between deferring and flushing.
pub(super) fn thresholds_from_seed(seed: u64) -> DeferralThresholds {
    let mut random = SeededRng::seed_from_u64(seed.rotate_left(24));
    if random.random_ratio(1, 3) {
        return DeferralThresholds::default();
    }
    DeferralThresholds {
        random_ids_per_second_min: [0, 3, 6, 12][random.random_range(0..4)],
        flush_delay: Duration::from_millis(random.random_range(100..1_500)),
        direct_install_rows_max: random.random_range(0..200),
    }
}

/// Records a node's counters. Call this once per process: before it crashes, or at the end of the run.
pub(super) fn record_stats(monitor: &Monitor, id: u64, is_crash: bool) {
    let Some(stats) = monitor.node(id).map(|node| node.deferral_stats()) else { return };
    if stats.deferred_checkpoints > 0 && !monitor.cases().contains_key("deferral/seeds") {
        monitor.record_cases("deferral/seeds", 1);
    }
    monitor.record_cases("deferral/checkpoints", stats.deferred_checkpoints);
    monitor.record_cases("deferral/flushes", stats.backlog_flushes);
    monitor.record_cases("deferral/crashes", (is_crash && stats.is_deferring).into());
}
