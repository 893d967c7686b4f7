//! How long the steps of a node take, counted for its metrics.
//!
//! To note a time takes two additions. There is no lock and no allocation, because some of this is done for each entry.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::types::clock::deadline_after;

/// Upper bounds of the buckets, in microseconds: from less than a fast disk takes to more than an election takes.
const BOUNDS_MICROS: [u64; 12] =
    [500, 1_000, 2_000, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 5_000_000];

/// Times in buckets, for a histogram.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HistogramSnapshot {
    /// Upper bounds of the buckets, in seconds. Another bucket without a bound follows.
    pub bounds: Vec<f64>,
    /// How many times are in each bucket.
    pub counts: Vec<u64>,
    /// The sum of all times, in seconds.
    pub sum_seconds: f64,
}

impl HistogramSnapshot {
    /// Adds the times of another one with the same buckets.
    pub(crate) fn merge(&mut self, other: &Self) {
        if self.counts.is_empty() {
            self.clone_from(other);
        } else {
            self.counts.iter_mut().zip(&other.counts).for_each(|(count, more)| *count += more);
            self.sum_seconds += other.sum_seconds;
        }
    }
}

/// Counts how long one kind of step takes.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_micros: AtomicU64,
}

impl Histogram {
    /// Notes a step that has ended just now.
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

/// When a step begins.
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
