//! Access to the system clocks. No other module of the test rigs reads them.

pub use leasehold_checker::clock::{Moment, SIMULATED_TIME};

/// Returns a seed for runs that do not specify one.
#[must_use]
pub fn random_seed() -> u64 {
    let unix = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
    unix.tv_nsec.unsigned_abs() ^ (unix.tv_sec.unsigned_abs() << 20) ^ (u64::from(std::process::id()) << 32)
}
