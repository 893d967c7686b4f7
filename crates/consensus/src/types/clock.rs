//! Access to real time. No other module of the server reads the system clocks.

mod control_file;
mod skewed;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

pub use self::skewed::ClockSkew;
use self::skewed::SkewedTime;

/// 2026-04-14 UTC as Unix time. No build is older, so a clock that shows an earlier time is wrong. Raise this with each
/// release, but never beyond the release date.
pub(crate) const EARLIEST_VALID_TIME: Duration = Duration::from_secs(1_776_124_800);

/// The time source of a [`Clock`]. Tests and simulations supply their own.
pub trait TimeSource: Send + Sync + 'static {
    /// Returns the time since an arbitrary, fixed origin. It never decreases, and excludes time spent suspended.
    fn monotonic(&self) -> Duration;
    /// Returns the time since the Unix epoch. It seeds fencing tokens, but is never used for lease decisions.
    fn unix_time(&self) -> Duration;
}

/// A source of monotonic and wall-clock time. Cheap to clone.
#[derive(Clone)]
pub struct Clock(Arc<dyn TimeSource>);

impl Clock {
    /// Returns the operating system's clock.
    #[must_use]
    pub fn system() -> Self {
        Self(Arc::new(SystemTimeSource))
    }

    /// Returns the system clock with a rate and an offset that are controlled by a file, for testing clock faults.
    ///
    /// The file contains one line with two integers, `RATE_PPM WALL_OFFSET_S`, and is polled many times per second.
    /// Fails if its initial contents are malformed or out of range.
    pub fn from_control_file(file: &Path) -> std::io::Result<Self> {
        let skew = control_file::follow(file)?;
        Ok(Self::system().with_skew(move || *skew.lock()))
    }

    /// Returns this clock, made wrong by the skew that `current_skew` returns at each reading. All clock faults of a
    /// running node are injected here.
    #[must_use]
    pub fn with_skew(self, current_skew: impl Fn() -> ClockSkew + Send + Sync + 'static) -> Self {
        Self(Arc::new(SkewedTime::new(self, current_skew)))
    }

    /// Creates a clock with a custom time source.
    #[must_use]
    pub fn new(source: Arc<dyn TimeSource>) -> Self {
        Self(source)
    }

    /// Returns the time since an arbitrary, fixed origin. It never decreases.
    #[must_use]
    pub fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    /// Returns the time since the Unix epoch.
    #[must_use]
    pub fn unix_time(&self) -> Duration {
        self.0.unix_time()
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

/// Returns the instant `duration` from now on the runtime's clock. Use it for request deadlines and timers, never for
/// leases.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is the clock module")]
pub fn deadline_after(duration: Duration) -> Instant {
    Instant::now() + duration
}

/// Returns the time remaining until `deadline`, or zero if it has passed.
#[must_use]
pub fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(deadline_after(Duration::ZERO))
}

/// Returns the last instant up to `at` that is a whole number of ticks after `epoch`. Timers that are due at such
/// instants fire together, and waking a thread costs more than the work of most timers.
#[must_use]
pub fn last_tick(epoch: Instant, tick: Duration, at: Instant) -> Instant {
    at - Duration::from_nanos_u128((at - epoch).as_nanos().checked_rem(tick.as_nanos()).unwrap_or(0))
}

struct SystemTimeSource;

impl TimeSource for SystemTimeSource {
    fn monotonic(&self) -> Duration {
        read_clock(rustix::time::ClockId::Monotonic)
    }

    fn unix_time(&self) -> Duration {
        read_clock(rustix::time::ClockId::Realtime)
    }
}

fn read_clock(clock: rustix::time::ClockId) -> Duration {
    let now = rustix::time::clock_gettime(clock);
    Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or(0))
}
