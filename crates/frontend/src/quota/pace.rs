//! A rate limit that delays work instead of rejecting it (the generic cell rate algorithm).
//!
//! Work reserves a point in time, and holds no lock while it waits. So a future that is no longer polled, because its
//! client has stopped reading, blocks no other.

use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::clock::{deadline_after, time_until};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Admits one second of cost per second, first come, first served.
#[derive(Debug)]
pub(crate) struct Pace {
    /// The cost that is admitted at once after a quiet period.
    burst: Duration,
    /// When all reserved work is paid for.
    paid_at: Mutex<Instant>,
}

/// A place in the queue of a [`Pace`]. Dropping it early refunds its cost, so abandoned requests build no backlog.
#[derive(Debug)]
pub(crate) struct Reservation {
    pace: Arc<Pace>,
    cost: Duration,
    pub(crate) due: Instant,
}

impl Pace {
    pub(crate) fn new(burst: Duration) -> Arc<Self> {
        Arc::new(Self { burst, paid_at: Mutex::new(deadline_after(Duration::ZERO)) })
    }

    /// Adds a cost. Returns when the work may go on.
    pub(crate) fn charge(&self, cost: Duration) -> Instant {
        let now = deadline_after(Duration::ZERO);
        let mut paid_at = self.paid_at.lock();
        *paid_at = now.max(*paid_at) + cost;
        now + paid_at.duration_since(now).saturating_sub(self.burst)
    }

    /// Adds the cost of work that may still be abandoned.
    pub(crate) fn reserve(self: &Arc<Self>, cost: Duration) -> Reservation {
        Reservation { pace: Arc::clone(self), cost, due: self.charge(cost) }
    }
}

impl Reservation {
    /// Waits until the work may go on.
    pub(crate) async fn wait(self) {
        if !time_until(self.due).is_zero() {
            tokio::time::sleep_until(self.due).await;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if !time_until(self.due).is_zero() {
            *self.pace.paid_at.lock() -= self.cost;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn work_beyond_the_burst_is_delayed_and_quiet_time_is_not_saved_up() {
        let pace = Pace::new(2 * SECOND);
        for _ in 0..2 {
            assert_eq!([(); 4].map(|()| time_until(pace.charge(SECOND)).as_secs()), [0, 0, 1, 2]);
            tokio::time::advance(60 * SECOND).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_work_is_refunded() {
        let pace = Pace::new(SECOND);
        pace.reserve(SECOND).wait().await;
        (0..100).for_each(|_| drop(pace.reserve(SECOND)));
        assert_eq!(time_until(pace.reserve(SECOND).due), SECOND);
    }
}
