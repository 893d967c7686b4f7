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
pub(super) const UNPACED_ROWS: usize = 40_000;
/// A checkpoint with fewer rows does not tell how long a row takes.
const TELLING_ROWS: usize = 1_000;
/// The longest time that a row counts with, so that a disk that hangs does not stop the applier for hours.
const ROW_MAX: Duration = Duration::from_micros(100);
/// Shorter waits are added up, because a timer is no finer than this.
const WAIT_MIN: Duration = Duration::from_millis(2);
/// The longest wait of one entry.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// How long the checkpoint takes for a row, as measured with the last one of some size.
#[derive(Debug, Default)]
pub(crate) struct CheckpointRate {
    row_ns: AtomicU64,
}

impl CheckpointRate {
    /// Notes how long a checkpoint took for its rows.
    pub(crate) fn note(&self, rows: usize, spent: Duration) {
        if rows >= TELLING_ROWS {
            let row = (spent / u32::try_from(rows).unwrap_or(u32::MAX)).min(ROW_MAX);
            self.row_ns.store(u64::try_from(row.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    fn row(&self) -> Duration {
        Duration::from_nanos(self.row_ns.load(Ordering::Relaxed))
    }
}

/// How far the applier is ahead of the checkpoint.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pace {
    changed: usize,
    owed: Duration,
}

impl Pace {
    /// Notes that an entry was applied, and how many rows have changed since the last checkpoint. Returns how long the
    /// applier has to wait, if at all.
    pub(crate) fn applied(&mut self, changed: usize, rate: &CheckpointRate) -> Option<Duration> {
        let added = changed.saturating_sub(self.changed);
        self.changed = changed;
        if changed <= UNPACED_ROWS {
            self.owed = Duration::ZERO;
            return None;
        }
        self.owed += rate.row() * u32::try_from(added).unwrap_or(u32::MAX);
        (self.owed >= WAIT_MIN).then(|| std::mem::take(&mut self.owed).min(WAIT_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate_of(row: Duration) -> CheckpointRate {
        let rate = CheckpointRate::default();
        rate.note(10_000, row * 10_000);
        rate
    }

    #[test]
    fn nobody_waits_while_few_rows_have_changed_or_nothing_is_known_of_the_checkpoint() {
        let mut pace = Pace::default();
        assert_eq!(pace.applied(UNPACED_ROWS, &rate_of(ROW_MAX)), None);
        assert_eq!(pace.applied(10 * UNPACED_ROWS, &CheckpointRate::default()), None);
        // Too few rows to tell.
        let rate = CheckpointRate::default();
        rate.note(TELLING_ROWS - 1, Duration::from_secs(1));
        assert_eq!(pace.applied(20 * UNPACED_ROWS, &rate), None);
    }

    #[test]
    fn an_entry_waits_for_what_it_added() {
        let (mut pace, rate) = (Pace::default(), rate_of(Duration::from_micros(10)));
        assert_eq!(pace.applied(UNPACED_ROWS, &rate), None);
        assert_eq!(pace.applied(UNPACED_ROWS + 1_000, &rate), Some(Duration::from_millis(10)));
        // The same rows again.
        assert_eq!(pace.applied(UNPACED_ROWS + 1_000, &rate), None);
        // A checkpoint began: what it took is changed no more.
        assert_eq!(pace.applied(100, &rate), None);
        assert_eq!(pace.applied(UNPACED_ROWS + 100, &rate), Some(WAIT_MAX));
    }

    #[test]
    fn little_is_saved_up() {
        let (mut pace, rate) = (Pace::default(), rate_of(Duration::from_micros(10)));
        pace.applied(UNPACED_ROWS, &rate);
        assert_eq!(pace.applied(UNPACED_ROWS + 150, &rate), None);
        assert_eq!(pace.applied(UNPACED_ROWS + 250, &rate), Some(Duration::from_micros(2_500)));
    }

    #[test]
    fn a_disk_that_hangs_does_not_stop_apply() {
        let (mut pace, rate) = (Pace::default(), CheckpointRate::default());
        rate.note(TELLING_ROWS, Duration::from_secs(3_600));
        pace.applied(UNPACED_ROWS, &rate);
        assert_eq!(pace.applied(UNPACED_ROWS + 1_000, &rate), Some(ROW_MAX * 1_000));
        assert_eq!(pace.applied(usize::MAX, &rate), Some(WAIT_MAX));
    }
}
