//! Statistics for a run: latencies, throughput over time, and errors.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use hdrhistogram::Histogram;
use leasehold_client::clock::Moment;

/// Width of the time buckets in which completed work is counted.
pub(crate) const BUCKET_WIDTH: Duration = Duration::from_millis(100);
/// Highest latency that is recorded, in microseconds. Larger values are clamped to it.
const LATENCY_US_MAX: u64 = 600_000_000;
/// Precision of the latency histograms.
const SIGNIFICANT_DIGITS: u8 = 3;
/// Maximum number of distinct errors tracked. Any others share one counter.
const ERROR_KINDS_MAX: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LatencyKind {
    /// From first sending an acquire until its grant.
    Acquire,
    /// From first sending a release until its response.
    Release,
    /// From first sending a try-lock until the response that the lock is held.
    DeniedTryLock,
    /// From sending a release until the next waiter receives its grant.
    LockHandoff,
    /// From sending a linearizable read until its response.
    Get,
    /// From sending a batch renewal until its response.
    Renew,
    /// From the expected expiry of a lease until the next waiter receives its grant.
    ExpiryLag,
    /// An acquire by a background client.
    BackgroundAcquire,
}

impl LatencyKind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Acquire => "acquire",
            Self::Release => "release",
            Self::DeniedTryLock => "held",
            Self::LockHandoff => "handover",
            Self::Get => "get",
            Self::Renew => "renew",
            Self::ExpiryLag => "lag",
            Self::BackgroundAcquire => "background",
        }
    }
}

/// The measured part of a run. Outside of it, only errors are recorded.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MeasurementWindow {
    pub(crate) starts_at: Moment,
    pub(crate) ends_at: Moment,
}

impl MeasurementWindow {
    fn contains(&self, now: Moment) -> bool {
        now >= self.starts_at && now < self.ends_at
    }

    pub(crate) fn duration(&self) -> Duration {
        self.ends_at.since(self.starts_at)
    }
}

/// Statistics for one connection, or merged from several.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    window: Option<MeasurementWindow>,
    latencies: BTreeMap<LatencyKind, Histogram<u64>>,
    /// Total units of work completed. `buckets` breaks this down by time.
    completed_count: u64,
    buckets: Vec<u64>,
    errors: BTreeMap<String, u64>,
    /// Number of sessions that expired despite being renewed.
    pub(crate) sessions_lost: u64,
}

impl Stats {
    /// Sets the window within which latencies and completed work are recorded.
    pub(crate) fn set_window(&mut self, window: MeasurementWindow) {
        self.window = Some(window);
    }

    /// Records the latency of an operation that finished at `now`, if that is within the window.
    pub(crate) fn record_latency(&mut self, kind: LatencyKind, latency: Duration, now: Moment) {
        if self.window.is_some_and(|window| window.contains(now)) {
            let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).max(1);
            if let Some(histogram) = self.histogram_mut(kind) {
                histogram.saturating_record(micros);
            }
        }
    }

    /// Records work completed at `now`, if that is within the window.
    pub(crate) fn record_completed(&mut self, units: u64, now: Moment) {
        let Some(window) = self.window.filter(|window| window.contains(now)) else { return };
        self.completed_count += units;
        let bucket = now.since(window.starts_at).as_millis() / BUCKET_WIDTH.as_millis();
        let bucket = usize::try_from(bucket).unwrap_or(usize::MAX);
        if bucket >= self.buckets.len() {
            self.buckets.resize(bucket + 1, 0);
        }
        self.buckets[bucket] += units;
    }

    /// Records an error, even outside the window.
    pub(crate) fn record_error(&mut self, reason: &str) {
        if let Some(count) = self.errors.get_mut(reason) {
            *count += 1;
            return;
        }
        let key = if self.errors.len() < ERROR_KINDS_MAX { reason } else { "others" };
        *self.errors.entry(key.to_owned()).or_default() += 1;
    }

    fn histogram_mut(&mut self, kind: LatencyKind) -> Option<&mut Histogram<u64>> {
        match self.latencies.entry(kind) {
            Entry::Occupied(histogram) => Some(histogram.into_mut()),
            // Cannot fail: the bounds are valid.
            Entry::Vacant(entry) => {
                Some(entry.insert(Histogram::new_with_bounds(1, LATENCY_US_MAX, SIGNIFICANT_DIGITS).ok()?))
            }
        }
    }

    /// Merges in the stats of another connection or round.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.window = self.window.or(other.window);
        for (kind, histogram) in &other.latencies {
            if let Some(mine) = self.histogram_mut(*kind) {
                // Cannot fail: both histograms have the same bounds.
                let _ = mine.add(histogram);
            }
        }
        self.completed_count += other.completed_count;
        if self.buckets.len() < other.buckets.len() {
            self.buckets.resize(other.buckets.len(), 0);
        }
        self.buckets.iter_mut().zip(&other.buckets).for_each(|(mine, theirs)| *mine += theirs);
        for (reason, count) in &other.errors {
            *self.errors.entry(reason.clone()).or_default() += count;
        }
        self.sessions_lost += other.sessions_lost;
    }

    pub(crate) fn completed_count(&self) -> u64 {
        self.completed_count
    }

    /// Returns the units completed per second, averaged over the window.
    pub(crate) fn throughput(&self) -> f64 {
        let seconds = self.window.map_or(0.0, |window| window.duration().as_secs_f64());
        #[expect(clippy::cast_precision_loss, reason = "a run's operation count is far below 2^53")]
        if seconds > 0.0 { self.completed_count as f64 / seconds } else { 0.0 }
    }

    /// Returns the units completed in each bucket of the window, omitting a partial last bucket.
    pub(crate) fn buckets(&self) -> Vec<u64> {
        let full_buckets = self.window.map_or(0, |window| window.duration().as_millis() / BUCKET_WIDTH.as_millis());
        let mut buckets = self.buckets.clone();
        buckets.resize(usize::try_from(full_buckets).unwrap_or(0), 0);
        buckets
    }

    pub(crate) fn latencies(&self) -> &BTreeMap<LatencyKind, Histogram<u64>> {
        &self.latencies
    }

    pub(crate) fn errors(&self) -> &BTreeMap<String, u64> {
        &self.errors
    }
}

#[cfg(test)]
mod tests {
    use leasehold_client::clock::Clock;

    use super::*;

    fn one_second_window() -> (Stats, Moment) {
        let start = Clock::system().now();
        let mut stats = Stats::default();
        stats.set_window(MeasurementWindow { starts_at: start, ends_at: start.after(Duration::from_secs(1)) });
        (stats, start)
    }

    #[test]
    fn only_operations_ending_in_window_are_counted() {
        let (mut stats, start) = one_second_window();
        for millis in [0, 250, 999, 1_000, 5_000] {
            let now = start.after(Duration::from_millis(millis));
            stats.record_completed(1, now);
            stats.record_latency(LatencyKind::Acquire, Duration::from_millis(3), now);
        }
        assert_eq!(stats.completed_count(), 3);
        assert!((stats.throughput() - 3.0).abs() < 1e-9);
        assert_eq!(stats.buckets(), [1, 0, 1, 0, 0, 0, 0, 0, 0, 1]);
        let acquire = &stats.latencies()[&LatencyKind::Acquire];
        assert_eq!((acquire.len(), acquire.value_at_quantile(0.5) / 10), (3, 300));
    }

    #[test]
    fn merge_adds_counts_and_latencies() {
        let (mut one, start) = one_second_window();
        let (mut other, other_start) = one_second_window();
        one.record_completed(2, start);
        other.record_completed(3, other_start);
        other.record_latency(LatencyKind::Release, Duration::from_secs(3_600), other_start);
        one.record_error("UNAVAILABLE");
        other.record_error("UNAVAILABLE");
        other.sessions_lost = 1;
        one.merge(&other);
        assert_eq!((one.completed_count(), one.sessions_lost, one.errors()["UNAVAILABLE"]), (5, 1, 2));
        assert!(one.latencies()[&LatencyKind::Release].max() >= LATENCY_US_MAX / 2, "outliers are clamped");
    }

    #[test]
    fn error_kinds_are_capped_without_losing_counts() {
        let mut stats = Stats::default();
        for number in 0..2 * ERROR_KINDS_MAX {
            stats.record_error(&number.to_string());
        }
        assert_eq!(stats.errors().len(), ERROR_KINDS_MAX + 1);
        assert_eq!(stats.errors().values().sum::<u64>(), 2 * u64::try_from(ERROR_KINDS_MAX).unwrap());
    }
}
