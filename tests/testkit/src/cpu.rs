//! What the processors of this machine have done.

use anyhow::{Context, Result};

/// Time of all processors since they were started, in ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CpuTicks {
    /// Idle or not.
    pub(crate) total: u64,
    /// What a hypervisor gives to others is busy.
    pub(crate) busy: u64,
}

impl CpuTicks {
    /// So far.
    pub(crate) fn now() -> Result<Self> {
        Self::parse(&std::fs::read_to_string("/proc/stat")?)
    }

    fn parse(stat: &str) -> Result<Self> {
        let line = stat.lines().find_map(|line| line.strip_prefix("cpu ")).context("no line of all processors")?;
        let ticks: Vec<u64> = line.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        // user nice system idle iowait irq softirq steal; those of guests are in user and nice already.
        let total: u64 = ticks.iter().take(8).sum();
        let idle: u64 = ticks.iter().skip(3).take(2).sum();
        Ok(Self { total: total, busy: total - idle })
    }

    /// The share of the time since `then` in which they were busy.
    pub(crate) fn utilization_since(self, earlier: Self) -> f64 {
        self.busy.saturating_sub(earlier.busy) as f64 / self.total.saturating_sub(earlier.total).max(1) as f64
    }
}

/// What `/proc/PID/stat` says behind the process's name, which may contain anything: its state, its parent …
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
