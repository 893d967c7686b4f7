//! Reads CPU usage from `/proc`.

use anyhow::{Context, Result};

/// Total time of all CPUs since boot, in clock ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CpuTicks {
    /// Sum of idle and busy time.
    pub(crate) total: u64,
    /// Non-idle time, including time stolen by the hypervisor.
    pub(crate) busy: u64,
}

impl CpuTicks {
    pub(crate) fn now() -> Result<Self> {
        Self::parse(&std::fs::read_to_string("/proc/stat")?)
    }

    fn parse(stat: &str) -> Result<Self> {
        let line = stat.lines().find_map(|line| line.strip_prefix("cpu ")).context("no line of all processors")?;
        let ticks: Vec<u64> = line.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        // The fields are user, nice, system, idle, iowait, irq, softirq and steal. Guest time is already included in
        // user and nice.
        let total: u64 = ticks.iter().take(8).sum();
        let idle: u64 = ticks.iter().skip(3).take(2).sum();
        Ok(Self { total, busy: total - idle })
    }

    /// Returns the fraction of time that the CPUs were busy since `earlier`.
    pub(crate) fn utilization_since(self, earlier: Self) -> f64 {
        self.busy.saturating_sub(earlier.busy) as f64 / self.total.saturating_sub(earlier.total).max(1) as f64
    }
}

/// Returns the fields of `/proc/PID/stat` that follow the process name (state, parent pid, and so on). The name itself
/// may contain any character.
pub(crate) fn proc_stat_fields(stat: &str) -> Option<Vec<&str>> {
    Some(stat.rsplit_once(')')?.1.split_whitespace().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_and_iowait_ticks_are_not_busy() {
        let ticks = CpuTicks::parse("cpu  10 20 30 400 5 6 7 8 9 9\ncpu0 1 1 1 1 1 1 1 1 0 0\n").unwrap();
        assert_eq!((ticks.total, ticks.busy), (486, 81));
        let share = CpuTicks { total: 586, busy: 156 }.utilization_since(ticks);
        assert!((share - 0.75).abs() < 1e-9);
    }
}
