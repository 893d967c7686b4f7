//! Real time: the only module of a server process that reads it.

mod skewed;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

/// 2026-04-14 UTC, since 1970. No build of this is older, so a clock that shows less is wrong. Raise it with a release,
/// and never above the day of that release.
pub(crate) const EARLIEST_VALID_TIME: Duration = Duration::from_secs(1_776_124_800);

/// Where a [`Clock`] gets its time from. Tests and simulation bring their own.
pub trait TimeSource: Send + Sync + 'static {
    /// Time since an arbitrary, fixed origin; never goes back, does not count suspend.
    fn monotonic(&self) -> Duration;
    /// Time since 1970-01-01 UTC. Fencing tokens start from it; no decision about leases does.
    fn unix(&self) -> Duration;
}

/// Reads real time. Cheap to clone.
#[derive(Clone)]
pub struct Clock(Arc<dyn TimeSource>);

impl Clock {
    /// The clocks of the operating system.
    #[must_use]
    pub fn system() -> Self {
        Self(Arc::new(SystemTimeSource))
    }

    /// The clocks of the operating system, but faster, slower or offset, as a file says. This is for tests of what
    /// clocks may do.
    ///
    /// The file has one line, `RATE_PPM WALL_OFFSET_S`, with whole numbers within bounds. It is read many times a
    /// second. This fails if the file says something else from the start.
    pub fn from_control_file(file: &Path) -> std::io::Result<Self> {
        skewed::SkewedTime::from_file(file).map(|source| Self(source))
    }

    /// Another source of time.
    #[must_use]
    pub fn new(source: Arc<dyn TimeSource>) -> Self {
        Self(source)
    }

    /// Time since an arbitrary, fixed origin; never goes back.
    #[must_use]
    pub fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    /// Time since 1970-01-01 UTC.
    #[must_use]
    pub fn unix(&self) -> Duration {
        self.0.unix()
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

/// The moment `duration` from now on the runtime's clock, for deadlines of calls and timers (never for leases).
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is the clock module")]
pub fn deadline_after(duration: Duration) -> Instant {
    Instant::now() + duration
}

/// How long it is until `deadline`; zero when it has passed.
#[must_use]
pub fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(deadline_after(Duration::ZERO))
}

struct SystemTimeSource;

impl TimeSource for SystemTimeSource {
    fn monotonic(&self) -> Duration {
        read(rustix::time::ClockId::Monotonic)
    }

    fn unix(&self) -> Duration {
        read(rustix::time::ClockId::Realtime)
    }
}

fn read(clock: rustix::time::ClockId) -> Duration {
    let now = rustix::time::clock_gettime(clock);
    Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or(0))
}
