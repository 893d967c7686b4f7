//! Measures the CPU usage of a process during a run.

use std::time::Duration;

use leasehold_client::clock::Moment;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;

use super::schedule::{Schedule, sleep_until};

/// Clock ticks per second (`USER_HZ`), the unit in which Linux reports CPU time. The value is the same on every
/// architecture that Leasehold supports.
const TICKS_PER_SECOND: f64 = 100.0;
/// Interval between checks for an early stop.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the CPU usage of the process during the measurement window, as a percentage of one core. Returns `None` if
/// there is no process to measure.
pub(crate) async fn usage_percent(pid: Option<u32>, schedule: &Schedule) -> Option<f64> {
    let pid = pid?;
    let start = cpu_seconds_at(pid, schedule, schedule.window.starts_at).await?;
    let end = cpu_seconds_at(pid, schedule, schedule.window.ends_at).await?;
    Some(100.0 * (end - start) / schedule.window.duration().as_secs_f64())
}

/// Waits until `moment`, or until the run is stopped, and returns the CPU time of the process in seconds.
#[expect(clippy::cast_precision_loss, reason = "ticks of a process are far below 2^53")]
async fn cpu_seconds_at(pid: u32, schedule: &Schedule, moment: Moment) -> Option<f64> {
    while schedule.clock.now() < moment && !schedule.is_stopped() {
        sleep_until(&schedule.clock, moment.min(schedule.clock.now().after(POLL_INTERVAL))).await;
    }
    let stat = Stat::from_file(format!("/proc/{pid}/stat")).ok()?;
    Some((stat.utime + stat.stime) as f64 / TICKS_PER_SECOND)
}
