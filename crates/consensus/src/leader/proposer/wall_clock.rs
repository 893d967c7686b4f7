//! Keeps the replicated wall clock current while locks are tracked (RULES.md, M115).
//!
//! Log time stops while the cluster is idle or down, so it cannot date the last run of a nightly job.

use std::time::Duration;

use bytes::Bytes;
use leasehold_state_machine::{Command, LogTime, Operation, codec};

use crate::apply::published::PublishedState;
use crate::transport::peer_clocks::PeerClocks;

const TOLERANCE_MS: u64 = 250;
/// Under load, most entries skip the check. Log time cannot fall behind by more than this in between.
const CHECK_INTERVAL: Duration = Duration::from_millis(TOLERANCE_MS);

#[derive(Debug, Default)]
pub(super) struct WallClockSetter {
    /// In monotonic time.
    next_check_at: Duration,
}

impl WallClockSetter {
    /// Returns the command that the entry stamped `at` must end with, if any. openraft may reject an entry, so each
    /// one includes the command until it has been applied.
    pub(super) fn next_command(
        &mut self,
        published: &PublishedState,
        clocks: &PeerClocks,
        at: LogTime,
        monotonic: Duration,
    ) -> Option<Bytes> {
        if monotonic < self.next_check_at {
            return None;
        }
        self.next_check_at = monotonic + CHECK_INTERVAL;
        let offset_ms = published.wall_clock_offset_ms()?;
        let unix_ms = u64::try_from(clocks.median_time().as_millis()).ok()?;
        if at.0.wrapping_add(offset_ms).abs_diff(unix_ms) <= TOLERANCE_MS {
            return None;
        }
        self.next_check_at = monotonic;
        let operation = Operation::SetWallClock { unix_ms };
        Some(codec::encode_command(&Command::new(operation)))
    }
}
