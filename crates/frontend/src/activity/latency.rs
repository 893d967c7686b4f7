//! A latency histogram with four buckets per power of two, so a quantile is accurate to 12.5 %.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The buckets cover 16 µs to 67 s.
const EXPONENT_MIN: u32 = 4;
const EXPONENT_END: u32 = 26;
pub(super) const BUCKETS: usize = 4 * (EXPONENT_END - EXPONENT_MIN) as usize;

/// Like the metrics recorder, this is shared by the frontends in one process, as in tests.
static COUNTS: [AtomicU64; BUCKETS] = [const { AtomicU64::new(0) }; BUCKETS];

pub(crate) fn record(elapsed: Duration) {
    COUNTS[bucket_of(elapsed)].fetch_add(1, Ordering::Relaxed);
}

/// Returns the count of each bucket since the process started.
pub(crate) fn counts() -> Vec<u64> {
    COUNTS.iter().map(|count| count.load(Ordering::Relaxed)).collect()
}

pub(super) fn bucket_of(elapsed: Duration) -> usize {
    let micros = (elapsed.as_micros() as u64).clamp(1 << EXPONENT_MIN, (1 << EXPONENT_END) - 1);
    let exponent = micros.ilog2();
    4 * (exponent - EXPONENT_MIN) as usize + (micros >> (exponent - 2)) as usize % 4
}

/// Returns the middle of the bucket that contains the percentile, or `None` if there are no samples.
pub(super) fn percentile_ms(counts: &[u64; BUCKETS], percent: u64) -> Option<f64> {
    let rank = (counts.iter().sum::<u64>() * percent).div_ceil(100).max(1);
    let mut seen = 0;
    let bucket = counts.iter().position(|count| {
        seen += count;
        seen >= rank
    })? as u32;
    let width = 1 << (bucket / 4 + EXPONENT_MIN - 2);
    Some(f64::from((4 + bucket % 4) * width + width / 2) / 1_000.0)
}
