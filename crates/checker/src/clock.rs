//! Access to the system clocks. No other module of this crate reads them.

use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};

#[cfg(not(target_vendor = "apple"))]
const CLOCK_ID: rustix::time::ClockId = rustix::time::ClockId::Boottime;
#[cfg(target_vendor = "apple")]
const CLOCK_ID: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

/// Reads the time since the start of the simulation, which sets this before it runs.
pub static SIMULATED_TIME: OnceLock<fn() -> Duration> = OnceLock::new();

/// A point in time, in nanoseconds on `CLOCK_BOOTTIME`, which all processes of a run share.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Moment(pub u64);

impl Moment {
    /// Returns the current time, or the simulated time inside a simulation.
    #[must_use]
    pub fn now() -> Self {
        if leasehold_platform::simulation::is_running() {
            let elapsed = SIMULATED_TIME.get().expect("the simulation has set its clock");
            return Self(u64::try_from(elapsed().as_nanos()).unwrap_or(u64::MAX));
        }
        let now = rustix::time::clock_gettime(CLOCK_ID);
        Self(now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs())
    }

    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms.saturating_mul(1_000_000)))
    }

    /// Returns the time from `earlier` to `self`, saturating at zero.
    #[must_use]
    pub fn duration_since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Returns the UTC time of day at this moment in microseconds, for comparison with log timestamps. Assumes that the
    /// wall clock has not been changed since.
    #[must_use]
    pub fn time_of_day_us(self) -> u64 {
        let ago = u64::try_from(self.elapsed().as_micros()).unwrap_or(u64::MAX);
        let wall = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
        let now = wall.tv_sec.unsigned_abs() * 1_000_000 + wall.tv_nsec.unsigned_abs() / 1_000;
        now.saturating_sub(ago) % (24 * 3600 * 1_000_000)
    }

    #[must_use]
    pub fn elapsed(self) -> Duration {
        Self::now().duration_since(self)
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06} s", self.0 / 1_000_000_000, self.0 / 1_000 % 1_000_000)
    }
}
