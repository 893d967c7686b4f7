//! Throttles the applier so that it does not outpace checkpointing.
//!
//! Rows that change while a checkpoint is being written go into the next one. If rows change faster than they are
//! written, each checkpoint is larger than the last. All of its rows are encoded in one step while the state is locked.
//! With a million leases expiring together, that takes long enough for followers to miss heartbeats.
//!
//! Above a threshold of changed rows, each entry is therefore delayed by the time needed to checkpoint the rows that it
//! added. Rows that change again, or are inserted and then deleted, do not count.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The number of changed rows up to which entries are not delayed. That many rows take about half a second to
/// checkpoint.
pub(super) const UNTHROTTLED_ROWS_MAX: usize = 40_000;
/// The minimum number of rows that a checkpoint needs to give a reliable estimate of the time per row.
const SAMPLE_ROWS_MIN: usize = 1_000;
/// Cap on the estimated time per row, so that a stalled disk does not stop the applier for hours.
const ROW_DURATION_MAX: Duration = Duration::from_micros(100);
/// The shortest delay that the applier sleeps for. Shorter ones are below the timer resolution, so they are
/// accumulated.
const DELAY_MIN: Duration = Duration::from_millis(2);
/// Maximum delay per entry.
const DELAY_MAX: Duration = Duration::from_millis(250);

/// The time to checkpoint one row, measured on the last sufficiently large checkpoint.
#[derive(Debug, Default)]
pub(crate) struct CheckpointRate {
    nanos_per_row: AtomicU64,
}

impl CheckpointRate {
    pub(crate) fn record(&self, rows: usize, elapsed: Duration) {
        if rows >= SAMPLE_ROWS_MIN {
            let per_row = (elapsed / u32::try_from(rows).unwrap_or(u32::MAX)).min(ROW_DURATION_MAX);
            self.nanos_per_row.store(u64::try_from(per_row.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    fn time_per_row(&self) -> Duration {
        Duration::from_nanos(self.nanos_per_row.load(Ordering::Relaxed))
    }
}

/// Computes how long to delay the applier after each entry.
#[derive(Debug, Clone, Default)]
pub(crate) struct ApplyThrottle {
    changed_rows: usize,
    pending_delay: Duration,
}

impl ApplyThrottle {
    /// Records the number of rows changed since the last checkpoint, after an entry has been applied. Returns how long
    /// the applier must sleep, if at all.
    pub(crate) fn record_applied(&mut self, changed_rows: usize, rate: &CheckpointRate) -> Option<Duration> {
        let added = changed_rows.saturating_sub(self.changed_rows);
        self.changed_rows = changed_rows;
        if changed_rows <= UNTHROTTLED_ROWS_MAX {
            self.pending_delay = Duration::ZERO;
            return None;
        }
        self.pending_delay += rate.time_per_row() * u32::try_from(added).unwrap_or(u32::MAX);
        (self.pending_delay >= DELAY_MIN).then(|| std::mem::take(&mut self.pending_delay).min(DELAY_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint_rate(per_row: Duration) -> CheckpointRate {
        let rate = CheckpointRate::default();
        rate.record(10_000, per_row * 10_000);
        rate
    }

    #[test]
    fn no_delay_with_few_changed_rows_or_unknown_rate() {
        let mut throttle = ApplyThrottle::default();
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX, &checkpoint_rate(ROW_DURATION_MAX)), None);
        assert_eq!(throttle.record_applied(10 * UNTHROTTLED_ROWS_MAX, &CheckpointRate::default()), None);
        // The sample is too small to be used.
        let rate = CheckpointRate::default();
        rate.record(SAMPLE_ROWS_MIN - 1, Duration::from_secs(1));
        assert_eq!(throttle.record_applied(20 * UNTHROTTLED_ROWS_MAX, &rate), None);
    }

    #[test]
    fn delay_is_proportional_to_added_rows() {
        let (mut throttle, rate) = (ApplyThrottle::default(), checkpoint_rate(Duration::from_micros(10)));
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX, &rate), None);
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX + 1_000, &rate), Some(Duration::from_millis(10)));
        // Changing the same rows again adds no delay.
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX + 1_000, &rate), None);
        // A checkpoint has collected the changed rows, which resets the count.
        assert_eq!(throttle.record_applied(100, &rate), None);
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX + 100, &rate), Some(DELAY_MAX));
    }

    #[test]
    fn short_delays_accumulate() {
        let (mut throttle, rate) = (ApplyThrottle::default(), checkpoint_rate(Duration::from_micros(10)));
        throttle.record_applied(UNTHROTTLED_ROWS_MAX, &rate);
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX + 150, &rate), None);
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX + 250, &rate), Some(Duration::from_micros(2_500)));
    }

    #[test]
    fn delay_is_capped_when_disk_hangs() {
        let (mut throttle, rate) = (ApplyThrottle::default(), CheckpointRate::default());
        rate.record(SAMPLE_ROWS_MIN, Duration::from_secs(3_600));
        throttle.record_applied(UNTHROTTLED_ROWS_MAX, &rate);
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX + 1_000, &rate), Some(ROW_DURATION_MAX * 1_000));
        assert_eq!(throttle.record_applied(usize::MAX, &rate), Some(DELAY_MAX));
    }
}
