//! Measures the CPU usage of a process during a run.

use std::time::Duration;

use leasehold_client::clock::Moment;

use super::schedule::{Schedule, sleep_until};

/// Clock ticks per second (`USER_HZ`), the unit in which Linux reports CPU time. The value is the same on every
/// architecture that Leasehold supports.
const TICKS_PER_SECOND: u64 = 100;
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
async fn cpu_seconds_at(pid: u32, schedule: &Schedule, moment: Moment) -> Option<f64> {
    while schedule.clock.now() < moment && !schedule.is_stopped() {
        sleep_until(&schedule.clock, moment.min(schedule.clock.now().after(POLL_INTERVAL))).await;
    }
    let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    parse_cpu_seconds(&String::from_utf8_lossy(&stat), TICKS_PER_SECOND)
}

/// Parses the sum of user and system time from the contents of `/proc/PID/stat`.
#[expect(clippy::cast_precision_loss, reason = "ticks of a process are far below 2^53")]
fn parse_cpu_seconds(stat: &str, ticks_per_second: u64) -> Option<f64> {
    // The command name is in parentheses and may contain any character.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let (user, system) = (fields.next()?.parse::<u64>().ok()?, fields.next()?.parse::<u64>().ok()?);
    Some((user + system) as f64 / ticks_per_second as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_when_process_name_has_parentheses() {
        let stat = "7 (a) b) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0 3 0";
        assert_eq!(parse_cpu_seconds(stat, 100), Some(2.0));
        assert_eq!(parse_cpu_seconds("7 (a) S 1", 100), None);
    }
}
