//! Measures how much CPU time a process takes during a run.

use std::time::Duration;

use leasehold_client::clock::Moment;

use super::schedule::{Schedule, sleep_until};

/// Linux reports CPU time in this unit, on every architecture that Leasehold supports.
const TICKS_PER_SECOND: u64 = 100;
/// How soon the early end of a run is noticed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The share of one core, in percent, that the process took during the measured time. None without a process.
pub(crate) async fn usage_percent(pid: Option<u32>, schedule: &Schedule) -> Option<f64> {
    let pid = pid?;
    let start = cpu_seconds_at(pid, schedule, schedule.window.starts_at).await?;
    let end = cpu_seconds_at(pid, schedule, schedule.window.ends_at).await?;
    Some(100.0 * (end - start) / schedule.window.duration().as_secs_f64())
}

/// CPU time in seconds at this moment, or at the end of the run if that is earlier.
async fn cpu_seconds_at(pid: u32, schedule: &Schedule, moment: Moment) -> Option<f64> {
    while schedule.clock.now() < moment && !schedule.is_stopped() {
        sleep_until(&schedule.clock, moment.min(schedule.clock.now().after(POLL_INTERVAL))).await;
    }
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    parse_cpu_seconds(&stat, TICKS_PER_SECOND)
}

/// User and system time from a line of `/proc/PID/stat`.
#[expect(clippy::cast_precision_loss, reason = "ticks of a process are far below 2^53")]
fn parse_cpu_seconds(stat: &str, ticks_per_second: u64) -> Option<f64> {
    // The name is in parentheses and may contain any character.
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
