//! A clock whose rate and offset can be changed at run time, for tests.

use std::time::Duration;

use parking_lot::Mutex;

use super::{Clock, TimeSource};

/// How far a clock is wrong. See [`Clock::with_skew`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockSkew {
    /// How much faster monotonic time passes, in parts per million. It must be above -1,000,000.
    pub rate_ppm: i64,
    /// How far the wall clock is ahead.
    pub wall_offset_s: i64,
}

/// The clock's reading at the last change of rate. Later readings are computed from it, so the clock never goes
/// backward.
#[derive(Debug)]
struct SkewAnchor {
    real_time: Duration,
    reading: Duration,
    rate_ppm: i64,
}

impl SkewAnchor {
    fn monotonic(&self, real_time: Duration) -> Duration {
        let elapsed = i128::try_from(real_time.saturating_sub(self.real_time).as_nanos()).unwrap_or(i128::MAX);
        let scaled = elapsed.saturating_mul(i128::from(1_000_000 + self.rate_ppm)) / 1_000_000;
        self.reading + Duration::from_nanos(u64::try_from(scaled).unwrap_or(0))
    }

    /// Keeps the reading at `real_time`, and applies the new rate from that point.
    fn set_rate(&mut self, rate_ppm: i64, real_time: Duration) {
        if self.rate_ppm != rate_ppm {
            *self = Self { reading: self.monotonic(real_time), real_time, rate_ppm };
        }
    }
}

/// See [`Clock::with_skew`].
pub(super) struct SkewedTime<F> {
    real: Clock,
    current_skew: F,
    anchor: Mutex<SkewAnchor>,
}

impl<F: Fn() -> ClockSkew> SkewedTime<F> {
    pub(super) fn new(real: Clock, current_skew: F) -> Self {
        let real_time = real.monotonic();
        let anchor = SkewAnchor { real_time, reading: real_time, rate_ppm: current_skew().rate_ppm };
        Self { real, current_skew, anchor: Mutex::new(anchor) }
    }
}

impl<F: Fn() -> ClockSkew + Send + Sync + 'static> TimeSource for SkewedTime<F> {
    fn monotonic(&self) -> Duration {
        let rate_ppm = (self.current_skew)().rate_ppm;
        let mut anchor = self.anchor.lock();
        // Read the real clock under the lock. A concurrent change of rate could otherwise make the result go backward.
        let real_time = self.real.monotonic();
        anchor.set_rate(rate_ppm, real_time);
        anchor.monotonic(real_time)
    }

    fn unix_time(&self) -> Duration {
        let real_time = self.real.unix_time();
        let offset_s = (self.current_skew)().wall_offset_s;
        let offset = Duration::from_secs(offset_s.unsigned_abs());
        if offset_s < 0 { real_time.saturating_sub(offset) } else { real_time.saturating_add(offset) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// A clock that shows the given number of seconds.
    struct ManualTime(Mutex<u64>);

    impl TimeSource for ManualTime {
        fn monotonic(&self) -> Duration {
            Duration::from_secs(*self.0.lock())
        }

        fn unix_time(&self) -> Duration {
            self.monotonic()
        }
    }

    #[test]
    fn rate_change_keeps_clock_monotonic() {
        let real = Arc::new(ManualTime(Mutex::new(10)));
        let skew = Arc::new(Mutex::new(ClockSkew { rate_ppm: 500_000, wall_offset_s: 0 }));
        let current = Arc::clone(&skew);
        let clock = Clock::new(real.clone()).with_skew(move || *current.lock());
        let at = |seconds: u64| {
            *real.0.lock() = seconds;
            clock.monotonic()
        };
        assert_eq!(at(12), Duration::from_secs(13));
        skew.lock().rate_ppm = -500_000;
        assert_eq!(at(12), Duration::from_secs(13));
        assert_eq!(at(14), Duration::from_secs(14));
    }

    #[test]
    fn offsets_add_up_and_leave_monotonic_time_unchanged() {
        let clock = Clock::new(Arc::new(ManualTime(Mutex::new(100))))
            .with_skew(|| ClockSkew { rate_ppm: 0, wall_offset_s: 50 })
            .with_skew(|| ClockSkew { rate_ppm: 0, wall_offset_s: -20 });
        assert_eq!(clock.unix_time(), Duration::from_secs(130));
        assert_eq!(clock.monotonic(), Duration::from_secs(100));
    }
}
