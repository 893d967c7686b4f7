//! The client's clock. No other module of the client reads real time.
//!
//! Lease deadlines use a clock that keeps running while the machine is suspended, so that a laptop detects on wakeup
//! that its lease has expired. This is `CLOCK_BOOTTIME` on Linux, `CLOCK_MONOTONIC` on macOS, and the performance
//! counter (through [`std::time::Instant`]) on Windows.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The time source of a [`Clock`]. Tests and simulations provide their own.
pub trait TimeSource: Send + Sync + 'static {
    /// Returns the time since a fixed origin. It is monotonic, and keeps running while the machine is suspended.
    fn boottime(&self) -> Duration;
}

/// A clock that measures real time. It is cheap to clone.
#[derive(Clone)]
pub struct Clock {
    source: Arc<dyn TimeSource>,
    is_system: bool,
}

impl Clock {
    /// Returns the clock of the operating system.
    #[must_use]
    pub fn system() -> Self {
        Self { source: Arc::new(SystemTimeSource), is_system: true }
    }

    /// Returns a clock with a custom time source.
    #[must_use]
    pub fn new(source: Arc<dyn TimeSource>) -> Self {
        Self { source, is_system: false }
    }

    /// Returns the clock of tokio's timers, which a test can pause.
    #[expect(clippy::disallowed_methods, reason = "this is the clock module")]
    pub(crate) fn tokio() -> Self {
        Self::new(Arc::new(TokioTimeSource(tokio::time::Instant::now())))
    }

    /// Returns whether this is the clock of the operating system. Any other may depend on a runtime.
    pub(crate) fn is_system(&self) -> bool {
        self.is_system
    }

    /// Returns the current time.
    #[must_use]
    pub fn now(&self) -> Moment {
        Moment(self.source.boottime())
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::system()
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

/// A point in time, comparable only with others from the same [`Clock`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(Duration);

impl Moment {
    /// Returns this moment plus `duration`, saturating at the maximum.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }

    /// Returns the time from `earlier` to this moment, or zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

struct TokioTimeSource(tokio::time::Instant);

impl TimeSource for TokioTimeSource {
    fn boottime(&self) -> Duration {
        self.0.elapsed()
    }
}

struct SystemTimeSource;

#[cfg(all(unix, not(target_vendor = "apple")))]
const CLOCK_ID: rustix::time::ClockId = rustix::time::ClockId::Boottime;
#[cfg(target_vendor = "apple")]
const CLOCK_ID: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

impl TimeSource for SystemTimeSource {
    #[cfg(unix)]
    fn boottime(&self) -> Duration {
        let now = rustix::time::clock_gettime(CLOCK_ID);
        Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or(0))
    }

    #[cfg(windows)]
    #[expect(clippy::disallowed_methods, reason = "this is the clock module")]
    fn boottime(&self) -> Duration {
        static ORIGIN: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
        ORIGIN.get_or_init(std::time::Instant::now).elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_clock_is_monotonic() {
        let clock = Clock::system();
        let first = clock.now();
        assert!(clock.now() >= first);
        assert_eq!(first.since(first.after(Duration::from_secs(1))), Duration::ZERO);
        assert_eq!(first.after(Duration::from_secs(1)).since(first), Duration::from_secs(1));
    }
}
