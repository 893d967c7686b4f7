//! Decides when changes go to the checkpoint's in-memory backlog instead of to disk.
//!
//! Every `Hold` call adds a request row with a random id, which is removed a minute later. Above a modest rate, writing
//! these scattered rows would dominate the CPU time and memory of a node. A backlog has two costs. Replay after a
//! restart takes longer. And the checkpoint on disk is out of date, so it cannot be used to recover if the snapshot
//! gets corrupted while the node is stopped.

use std::time::Duration;

use leasehold_failpoints::failpoint;
use leasehold_state_machine::storage::{Checkpoint, SnapshotError, SnapshotFile};
use parking_lot::Mutex;

use crate::options::DeferralThresholds;

/// Bounds on the window over which the request rate is measured, which is the time since the previous checkpoint. The
/// upper bound ensures that a burst on an idle node is detected.
const RATE_WINDOW_MIN: Duration = Duration::from_millis(300);
const RATE_WINDOW_MAX: Duration = Duration::from_secs(2);

/// Whether a node is deferring checkpoints, and how often it has done so since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeferralStats {
    /// Whether the checkpoint on disk is out of date because there is a backlog.
    pub is_deferring: bool,
    /// The number of checkpoints that went to the backlog.
    pub deferred_checkpoints: u64,
    /// The number of times that the backlog was written to disk.
    pub backlog_flushes: u64,
}

/// Resets the checkpoint to a snapshot. A large snapshot is not copied into the checkpoint yet, and a backlog is
/// started on top of it instead. Copying would take so long that the node would fall further behind than before the
/// snapshot.
pub(crate) fn install_snapshot(
    checkpoint: &Checkpoint,
    snapshot: &SnapshotFile,
    thresholds: DeferralThresholds,
) -> Result<(), SnapshotError> {
    let may_install = failpoint!("install::direct::before", skip);
    if snapshot.header.row_count > thresholds.direct_install_rows_max || !may_install {
        checkpoint.defer_install(snapshot)
    } else {
        checkpoint.install(snapshot)
    }
}

/// Tracks the load to decide when to defer changes and when to flush the backlog. All times are readings of the
/// monotonic clock.
#[derive(Debug)]
pub(super) struct DeferralPolicy {
    pub(super) thresholds: DeferralThresholds,
    last_checkpoint_at: Mutex<Duration>,
    flush_at: Mutex<Duration>,
}

impl DeferralPolicy {
    pub(super) fn new(thresholds: DeferralThresholds, now: Duration) -> Self {
        Self { thresholds, last_checkpoint_at: Mutex::new(now), flush_at: Mutex::new(now + thresholds.flush_delay) }
    }

    /// Records a checkpoint, and returns whether its changes should be deferred.
    pub(super) fn should_defer(&self, scattered_requests: usize, now: Duration) -> bool {
        let previous = std::mem::replace(&mut *self.last_checkpoint_at.lock(), now);
        let window = now.saturating_sub(previous).clamp(RATE_WINDOW_MIN, RATE_WINDOW_MAX);
        let may_write = failpoint!("checkpoint::direct::before", skip);
        let is_busy = !may_write
            || Duration::from_secs(scattered_requests as u64) >= window * self.thresholds.random_ids_per_second_min;
        if is_busy {
            self.postpone_flush(now);
        }
        is_busy
    }

    pub(super) fn postpone_flush(&self, now: Duration) {
        *self.flush_at.lock() = now + self.thresholds.flush_delay;
    }

    pub(super) fn is_flush_due(&self, now: Duration) -> bool {
        let should_wait = failpoint!("backlog::delay::before", skip);
        !should_wait || now >= *self.flush_at.lock()
    }
}

#[cfg(test)]
#[path = "deferral_tests.rs"]
mod tests;
