//! Keeps the applier from running away from the checkpoint.
//!
//! What changes while a checkpoint is written goes into the next one. If rows change faster than they are written, each
//! checkpoint is larger than the one before. All its rows are encoded at once, under the lock of the tables. With a
//! million leases due at once, that took so long that followers missed the heartbeats of their leader.
//!
//! So beyond a number of changed rows, every entry waits for as long as the checkpoint will take for the rows that the
//! entry added. Rows that change again, or come and go, add nothing.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Up to this many changed rows, no entry waits. Half a second of checkpoints writes as many.
pub(super) const UNTHROTTLED_ROWS_MAX: usize = 40_000;
/// A checkpoint with fewer rows does not tell how long a row takes.
const SAMPLE_ROWS_MIN: usize = 1_000;
/// The longest time that a row counts with, so that a disk that hangs does not stop the applier for hours.
const ROW_DURATION_MAX: Duration = Duration::from_micros(100);
/// Shorter waits are added up, because a timer is no finer than this.
const WAIT_MIN: Duration = Duration::from_millis(2);
/// The longest wait of one entry.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// How long the checkpoint takes for a row, as measured with the last one of some size.
#[derive(Debug, Default)]
pub(crate) struct CheckpointRate {
    nanos_per_row: AtomicU64,
}

impl CheckpointRate {
    /// Notes how long a checkpoint took for its rows.
    pub(crate) fn record(&self, rows: usize, elapsed: Duration) {
        if rows >= SAMPLE_ROWS_MIN {
            let per_row = (elapsed / u32::try_from(rows).unwrap_or(u32::MAX)).min(ROW_DURATION_MAX);
            self.nanos_per_row.store(u64::try_from(per_row.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    fn per_row(&self) -> Duration {
        Duration::from_nanos(self.nanos_per_row.load(Ordering::Relaxed))
    }
}

/// How far the applier is ahead of the checkpoint.
#[derive(Debug, Clone, Default)]
pub(crate) struct ApplyThrottle {
    changed_rows: usize,
    pending_delay: Duration,
}

impl ApplyThrottle {
    /// Notes that an entry was applied, and how many rows have changed since the last checkpoint. Returns how long the
    /// applier has to wait, if at all.
    pub(crate) fn record_applied(&mut self, changed_rows: usize, rate: &CheckpointRate) -> Option<Duration> {
        let added = changed_rows.saturating_sub(self.changed_rows);
        self.changed_rows = changed_rows;
        if changed_rows <= UNTHROTTLED_ROWS_MAX {
            self.pending_delay = Duration::ZERO;
            return None;
        }
        self.pending_delay += rate.per_row() * u32::try_from(added).unwrap_or(u32::MAX);
        (self.pending_delay >= WAIT_MIN).then(|| std::mem::take(&mut self.pending_delay).min(WAIT_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate_with(per_row: Duration) -> CheckpointRate {
        let rate = CheckpointRate::default();
        rate.record(10_000, per_row * 10_000);
        rate
    }

    #[test]
    fn no_delay_with_few_changed_rows_or_unknown_rate() {
        let mut throttle = ApplyThrottle::default();
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX, &rate_with(ROW_DURATION_MAX)), None);
        assert_eq!(throttle.record_applied(10 * UNTHROTTLED_ROWS_MAX, &CheckpointRate::default()), None);
        // Too few rows to tell.
        let rate = CheckpointRate::default();
        rate.record(SAMPLE_ROWS_MIN - 1, Duration::from_secs(1));
        assert_eq!(throttle.record_applied(20 * UNTHROTTLED_ROWS_MAX, &rate), None);
    }

    #[test]
    fn delay_is_proportional_to_added_rows() {
        let (mut throttle, rate) = (ApplyThrottle::default(), rate_with(Duration::from_micros(10)));
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX, &rate), None);
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX + 1_000, &rate), Some(Duration::from_millis(10)));
        // The same rows again.
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX + 1_000, &rate), None);
        // A checkpoint began: what it took is changed no more.
        assert_eq!(throttle.record_applied(100, &rate), None);
        assert_eq!(throttle.record_applied(UNTHROTTLED_ROWS_MAX + 100, &rate), Some(WAIT_MAX));
    }

    #[test]
    fn short_delays_accumulate() {
        let (mut throttle, rate) = (ApplyThrottle::default(), rate_with(Duration::from_micros(10)));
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
        assert_eq!(throttle.record_applied(usize::MAX, &rate), Some(WAIT_MAX));
    }
}
