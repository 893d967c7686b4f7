//! Simulated time: a single true time, and host clocks that drift from it.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use leasehold_client::clock as client;
use leasehold_consensus::clock as node;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::topology::initial_node_count;
use crate::random::SeededRng;

thread_local! {
    static LAST_ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Unix time at which every simulation begins.
const START_UNIX_TIME: Duration = Duration::from_secs(1_800_000_000);

/// Returns the true time since this thread's simulation began.
pub(crate) fn elapsed() -> Duration {
    let now = turmoil::sim_elapsed().unwrap_or_default().max(LAST_ELAPSED.get());
    LAST_ELAPSED.set(now);
    now
}

/// Returns the true time since the Unix epoch.
pub(super) fn unix_time() -> Duration {
    START_UNIX_TIME + elapsed()
}

/// Sets the true time. Called at the start of a simulation and after a step, because the cached time is otherwise
/// updated only when a host reads it.
pub(super) fn set_elapsed(now: Duration) {
    leasehold_testkit::clock::SIMULATED_TIME.get_or_init(|| elapsed);
    LAST_ELAPSED.set(now);
}

/// The one node whose wall clock is skewed while all others are correct.
#[derive(Debug, Clone, Copy)]
pub(super) struct SkewedClock {
    pub(super) node: u64,
    pub(super) skew_s: i64,
}

impl SkewedClock {
    /// Returns a skewed clock for a third of the seeds. In another third all wall clocks are correct, and in the rest
    /// they all differ by days.
    pub(super) fn from_seed(seed: u64) -> Option<Self> {
        const SECONDS_PER_DAY: i64 = 24 * 60 * 60;
        let mut random = SeededRng::seed_from_u64(seed.rotate_left(17));
        let skew_s = *[-100 * SECONDS_PER_DAY, -3_600, 3_600, 25 * SECONDS_PER_DAY, 5 * 365 * SECONDS_PER_DAY]
            .choose(&mut random)?;
        (seed % 3 == 1).then(|| Self { node: random.random_range(1..=initial_node_count()), skew_s })
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct HostClock {
    /// The clock's reading at the start of the simulation.
    pub(super) offset: Duration,
    /// How much faster than true time the clock runs, in parts per million.
    pub(super) drift_ppm: i32,
    /// Whether the wall clock is correct at the start of the simulation.
    pub(super) starts_synchronized: bool,
    /// Added to the wall clock.
    pub(super) wall_skew_s: i64,
}

impl HostClock {
    fn now(self) -> Duration {
        self.offset + elapsed().mul_f64(1.0 + f64::from(self.drift_ppm) / 1e6)
    }

    pub(super) fn into_node_clock(self) -> node::Clock {
        node::Clock::new(Arc::new(self))
    }

    pub(super) fn into_client_clock(self) -> client::Clock {
        client::Clock::new(Arc::new(self))
    }
}

impl node::TimeSource for HostClock {
    fn monotonic(&self) -> Duration {
        self.now()
    }

    fn unix_time(&self) -> Duration {
        let unix = START_UNIX_TIME
            + if self.starts_synchronized { self.now().saturating_sub(self.offset) } else { self.now() };
        let error = Duration::from_secs(self.wall_skew_s.unsigned_abs());
        if self.wall_skew_s < 0 { unix.saturating_sub(error) } else { unix + error }
    }
}

impl client::TimeSource for HostClock {
    fn boottime(&self) -> Duration {
        self.now()
    }
}
