//! Detects pauses of this process.
//!
//! Data that arrives during a pause is buffered by the kernel, and would otherwise appear to have arrived when it is
//! read.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// A gap this long between ticks counts as a pause. On a busy machine, ticks are only a few milliseconds late.
const PAUSE_THRESHOLD: Duration = Duration::from_millis(150);
/// For this long after a pause, reads may return data that arrived during it.
const CATCH_UP_WINDOW: Duration = Duration::from_secs(1);

/// Detects pauses from gaps between ticks.
#[derive(Debug)]
pub(super) struct PauseDetector(Mutex<TickState>);

#[derive(Debug, Clone, Copy)]
struct TickState {
    last_tick: Instant,
    /// The times of the ticks just before and after the last pause.
    last_pause: Option<(Instant, Instant)>,
}

impl PauseDetector {
    pub(super) fn new() -> Self {
        Self(Mutex::new(TickState { last_tick: deadline_after(Duration::ZERO), last_pause: None }))
    }

    /// Must be called at least once per [`TICK_INTERVAL`].
    pub(super) fn tick(&self) {
        self.0.lock().tick(deadline_after(Duration::ZERO));
    }

    /// Returns a lower bound on the arrival time of data that is read now.
    pub(super) fn earliest_arrival(&self) -> Instant {
        self.0.lock().earliest_arrival(deadline_after(Duration::ZERO))
    }
}

impl TickState {
    fn tick(&mut self, now: Instant) {
        if now.duration_since(self.last_tick) >= PAUSE_THRESHOLD {
            self.last_pause = Some((self.last_tick, now));
        }
        self.last_tick = now;
    }

    fn earliest_arrival(&self, now: Instant) -> Instant {
        match self.last_pause {
            // No tick has recorded the pause yet.
            _ if now.duration_since(self.last_tick) >= PAUSE_THRESHOLD => self.last_tick,
            Some((start, end)) if now.duration_since(end) < CATCH_UP_WINDOW => start,
            _ => now,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earliest_arrival_is_pause_start_until_caught_up() {
        let start = deadline_after(Duration::ZERO);
        let at = |ms| start + Duration::from_millis(ms);
        let mut ticks = TickState { last_tick: start, last_pause: None };
        for tick in [50, 100, 170] {
            ticks.tick(at(tick));
            assert_eq!(ticks.earliest_arrival(at(tick + 20)), at(tick + 20));
        }
        // The process is paused until 5,000 ms.
        assert_eq!(ticks.earliest_arrival(at(5_000)), at(170), "before the next tick");
        ticks.tick(at(5_001));
        ticks.tick(at(5_051));
        assert_eq!(ticks.earliest_arrival(at(5_060)), at(170), "shortly after the tick");
        assert_eq!(ticks.earliest_arrival(at(5_100)), at(170));
        for tick in (5_101..6_101).step_by(50) {
            ticks.tick(at(tick));
        }
        assert_eq!(ticks.earliest_arrival(at(6_110)), at(6_110));
    }
}
