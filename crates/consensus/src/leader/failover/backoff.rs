//! A delay that doubles with each use, so that a node that keeps failing as the leader rarely interrupts the cluster.
//!
//! It is 5 s before the first use, and 10 s after it. It delays only transfers: a delay of elections would lengthen
//! every outage that follows an unrelated fault.

use std::time::Duration;

const DELAY_MIN: Duration = Duration::from_secs(5);
const DELAY_MAX: Duration = Duration::from_secs(10 * 60);
/// After this long without a use, the delay resets to [`DELAY_MIN`].
pub(super) const DELAY_RESET_AFTER: Duration = Duration::from_secs(30 * 60);

/// The monotonic time of the last use, and the delay that follows it.
#[derive(Debug, Default)]
pub(super) struct LeadershipBackoff(Option<(Duration, Duration)>);

impl LeadershipBackoff {
    pub(super) fn record_use(&mut self, now: Duration) {
        self.0 = Some((now, (self.delay(now) * 2).min(DELAY_MAX)));
    }

    pub(super) fn delay(&self, now: Duration) -> Duration {
        self.0.filter(|(at, _)| now.saturating_sub(*at) < DELAY_RESET_AFTER).map_or(DELAY_MIN, |(_, delay)| delay)
    }

    pub(super) fn is_active(&self, now: Duration) -> bool {
        self.0.is_some_and(|(at, delay)| now < at + delay)
    }
}
