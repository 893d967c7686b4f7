//! Latency histograms for a node's metrics.
//!
//! Recording a duration takes two atomic additions and no lock or allocation, because some histograms are updated for
//! every entry.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::types::clock::deadline_after;

/// Upper bounds of the buckets, in microseconds. They range from below the latency of a fast disk to above the duration
/// of an election.
const BOUNDS_MICROS: [u64; 12] =
    [500, 1_000, 2_000, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 5_000_000];

/// A point-in-time copy of a histogram.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HistogramSnapshot {
    /// Upper bounds of the buckets, in seconds. They are followed by one unbounded bucket.
    pub bounds: Vec<f64>,
    /// The number of samples in each bucket (not cumulative).
    pub counts: Vec<u64>,
    /// The sum of all samples, in seconds.
    pub sum_seconds: f64,
}

impl HistogramSnapshot {
    /// Adds the samples of `other`, which must have the same buckets.
    pub(crate) fn merge(&mut self, other: &Self) {
        if self.counts.is_empty() {
            self.clone_from(other);
        } else {
            self.counts.iter_mut().zip(&other.counts).for_each(|(count, more)| *count += more);
            self.sum_seconds += other.sum_seconds;
        }
    }
}

/// A lock-free histogram of durations.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_micros: AtomicU64,
}

impl Histogram {
    pub(crate) fn record_since(&self, started_at: Instant) {
        self.record(now().saturating_duration_since(started_at));
    }

    pub(crate) fn record(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.counts[BOUNDS_MICROS.partition_point(|bound| *bound < micros)].fetch_add(1, Ordering::Relaxed);
        self.sum_micros.fetch_add(micros, Ordering::Relaxed);
    }

    pub(crate) fn snapshot(&self) -> HistogramSnapshot {
        let seconds = |micros: u64| Duration::from_micros(micros).as_secs_f64();
        HistogramSnapshot {
            bounds: BOUNDS_MICROS.into_iter().map(seconds).collect(),
            counts: self.counts.iter().map(|count| count.load(Ordering::Relaxed)).collect(),
            sum_seconds: seconds(self.sum_micros.load(Ordering::Relaxed)),
        }
    }
}

/// Returns the current instant on the runtime's clock.
pub(crate) fn now() -> Instant {
    deadline_after(Duration::ZERO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_counted_in_smallest_matching_bucket() {
        let histogram = Histogram::default();
        for micros in [0, 500, 501, 5_000_000, 5_000_001] {
            histogram.record(Duration::from_micros(micros));
        }
        let HistogramSnapshot { bounds, counts, sum_seconds } = histogram.snapshot();
        assert_eq!((bounds[0], bounds[11], bounds.len()), (0.0005, 5.0, 12));
        assert_eq!(counts, [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1]);
        assert!((sum_seconds - 10.001_002).abs() < 1e-9, "{sum_seconds}");
    }
}
