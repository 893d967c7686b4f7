//! Decides when changes go to the checkpoint's backlog in memory instead of to disk.
//!
//! Every hold adds a request with a random id, and removes it a minute later. Above a modest rate, writing these rows
//! one by one would dominate the CPU time and memory of a node. The price of a backlog is a longer replay after a
//! restart, and that the checkpoint cannot stand in for a corrupt snapshot while the node is stopped.

use std::time::Duration;

use leasehold_state_machine::REQUEST_RETENTION_MS;
use leasehold_state_machine::storage::{Checkpoint, SnapshotError, SnapshotFile};
use parking_lot::Mutex;

/// From this many scattered requests per second on, changes are deferred.
const SCATTERED_PER_SECOND_MIN: u32 = 1_000;
/// The rate is measured over the time since the previous checkpoint, within these limits. The upper one lets a burst on
/// an idle node count.
const WINDOW_MIN: Duration = Duration::from_millis(300);
const WINDOW_MAX: Duration = Duration::from_secs(2);
/// How long after the last deferred changes the checkpoint catches up. Their ended requests are forgotten by then.
const CATCH_UP_DELAY: Duration = Duration::from_millis(REQUEST_RETENTION_MS + 10_000);
/// The most rows of a snapshot that are written to the checkpoint at once, which takes about a second.
const DIRECT_INSTALL_ROWS_MAX: u64 = 100_000;

/// Makes the checkpoint continue from a snapshot. A large one becomes the base of a backlog, because a node that wrote
/// it to the checkpoint first would fall further behind than the snapshot has advanced it.
pub(crate) fn install(checkpoint: &Checkpoint, snapshot: &SnapshotFile) -> Result<(), SnapshotError> {
    if snapshot.header.row_count > DIRECT_INSTALL_ROWS_MAX {
        checkpoint.defer_install(snapshot)
    } else {
        checkpoint.install(snapshot)
    }
}

/// All times are monotonic.
#[derive(Debug)]
pub(super) struct DeferralPolicy {
    last_checkpoint: Mutex<Duration>,
    catch_up_at: Mutex<Duration>,
}

impl DeferralPolicy {
    pub(super) fn new(now: Duration) -> Self {
        Self { last_checkpoint: Mutex::new(now), catch_up_at: Mutex::new(now + CATCH_UP_DELAY) }
    }

    /// Records a checkpoint, and returns whether its changes should be deferred.
    pub(super) fn should_defer(&self, scattered_requests: usize, now: Duration) -> bool {
        let previous = std::mem::replace(&mut *self.last_checkpoint.lock(), now);
        let window = now.saturating_sub(previous).clamp(WINDOW_MIN, WINDOW_MAX);
        let is_busy = scattered_requests as u64 >= (window * SCATTERED_PER_SECOND_MIN).as_secs();
        if is_busy {
            self.postpone_catch_up(now);
        }
        is_busy
    }

    /// Postpones catching up.
    pub(super) fn postpone_catch_up(&self, now: Duration) {
        *self.catch_up_at.lock() = now + CATCH_UP_DELAY;
    }

    /// Whether it is time to catch up.
    pub(super) fn is_catch_up_due(&self, now: Duration) -> bool {
        now >= *self.catch_up_at.lock()
    }
}

#[cfg(test)]
#[path = "deferral_tests.rs"]
mod tests;
