//! A rate limiter that delays work instead of rejecting it (the generic cell rate algorithm).
//!
//! Each caller is assigned a time at which it may proceed, and holds no lock while it waits. A future that is no longer
//! polled, because its client has stopped reading, therefore cannot block others.

use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::clock::{deadline_after, time_until};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A first-come, first-served rate limiter. Cost is expressed as a duration, and one second of cost is admitted per
/// second.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    /// The cost that is admitted without delay after an idle period.
    burst: Duration,
    /// The time by which the cost of all work charged so far will have elapsed.
    reserved_until: Mutex<Instant>,
}

/// A position in the queue of a [`RateLimiter`]. Dropping it early refunds its cost, so abandoned requests do not build
/// up a backlog.
#[derive(Debug)]
pub(crate) struct Reservation {
    limiter: Arc<RateLimiter>,
    cost: Duration,
    pub(crate) ready_at: Instant,
}

impl RateLimiter {
    pub(crate) fn new(burst: Duration) -> Arc<Self> {
        Arc::new(Self { burst, reserved_until: Mutex::new(deadline_after(Duration::ZERO)) })
    }

    /// Charges `cost`, and returns the time at which the work may proceed.
    pub(crate) fn charge(&self, cost: Duration) -> Instant {
        let now = deadline_after(Duration::ZERO);
        let mut reserved_until = self.reserved_until.lock();
        *reserved_until = now.max(*reserved_until) + cost;
        now + reserved_until.duration_since(now).saturating_sub(self.burst)
    }

    /// Like `charge`, but refunds the cost if the reservation is dropped early.
    pub(crate) fn reserve(self: &Arc<Self>, cost: Duration) -> Reservation {
        Reservation { limiter: Arc::clone(self), cost, ready_at: self.charge(cost) }
    }
}

impl Reservation {
    /// Waits until the work may proceed.
    pub(crate) async fn wait(self) {
        if !time_until(self.ready_at).is_zero() {
            tokio::time::sleep_until(self.ready_at).await;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if !time_until(self.ready_at).is_zero() {
            *self.limiter.reserved_until.lock() -= self.cost;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn work_beyond_burst_is_delayed_even_after_idle_period() {
        let limiter = RateLimiter::new(2 * SECOND);
        for _ in 0..2 {
            assert_eq!([(); 4].map(|()| time_until(limiter.charge(SECOND)).as_secs()), [0, 0, 1, 2]);
            tokio::time::advance(60 * SECOND).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_reservation_is_refunded() {
        let limiter = RateLimiter::new(SECOND);
        limiter.reserve(SECOND).wait().await;
        (0..100).for_each(|_| drop(limiter.reserve(SECOND)));
        assert_eq!(time_until(limiter.reserve(SECOND).ready_at), SECOND);
    }
}
