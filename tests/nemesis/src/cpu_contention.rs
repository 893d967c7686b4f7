//! Measures how much CPU time unrelated processes take from a run, and extends deadlines accordingly, so that a busy
//! machine is not mistaken for a slow cluster. CPU time used by the run's own processes does not extend deadlines.

use std::collections::HashMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::percentiles::Percentiles;
use serde::Serialize;

use crate::cpu::{CpuTicks, proc_stat_fields};

/// Duration of the sleep used to measure wakeup delay.
const PROBE_SLEEP: Duration = Duration::from_millis(10);
/// Interval between samples of CPU usage.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum fraction of elapsed time that counts toward a deadline. A timeout is therefore extended at most tenfold.
const CPU_SHARE_MIN: f64 = 0.1;

/// Monitors CPU contention. Kernel threads count as unrelated processes. Cheap to clone; monitoring stops when the last
/// clone is dropped.
#[derive(Debug, Clone)]
pub struct ContentionMonitor(Arc<MonitorHandle>);

#[derive(Debug)]
struct MonitorHandle {
    samples: Arc<Mutex<ContentionSamples>>,
    stop: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct ContentionSamples {
    started_at: Moment,
    /// The part of the elapsed time that was lost to unrelated processes.
    stolen_time: Duration,
    wakeup_delays: Vec<Duration>,
}

/// CPU contention during a run, for its report.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct ContentionStats {
    /// Percentage of CPU time used by unrelated processes.
    pub stolen_percent: f64,
    /// Median delay with which a driver thread woke from a short sleep.
    pub wakeup_delay_p50_ms: f64,
    pub wakeup_delay_p99_ms: f64,
    pub wakeup_delay_max_ms: f64,
}

impl ContentionMonitor {
    /// Starts the sampling thread.
    pub fn start() -> Result<Self> {
        let samples =
            Arc::new(Mutex::new(ContentionSamples { started_at: Moment::now(), ..ContentionSamples::default() }));
        let stop = Arc::<AtomicBool>::default();
        let handle = MonitorHandle { samples: samples.clone(), stop: stop.clone() };
        std::thread::Builder::new().name("machine".into()).spawn(move || sample_loop(&samples, &stop))?;
        Ok(Self(Arc::new(handle)))
    }

    /// Returns a deadline that expires after `timeout`, not counting time lost to unrelated processes.
    #[must_use]
    pub fn deadline(&self, timeout: Duration) -> AdaptiveDeadline {
        let started_at = Moment::now();
        AdaptiveDeadline { monitor: self.clone(), started_at, stolen_at_start: self.stolen_time(), timeout }
    }

    /// Returns the statistics since monitoring started.
    #[must_use]
    pub fn stats(&self) -> ContentionStats {
        let samples = self.0.samples.lock().unwrap_or_else(PoisonError::into_inner);
        let wakeup_delays = Percentiles::new(samples.wakeup_delays.clone());
        ContentionStats {
            stolen_percent: 100.0 * samples.stolen_time.as_secs_f64()
                / samples.started_at.elapsed().as_secs_f64().max(1e-9),
            wakeup_delay_p50_ms: wakeup_delays.percentile_ms(50),
            wakeup_delay_p99_ms: wakeup_delays.percentile_ms(99),
            wakeup_delay_max_ms: wakeup_delays.percentile_ms(100),
        }
    }

    /// Returns how much contention has slowed down the run as a whole, as a factor from 1 to 10.
    #[must_use]
    pub fn slowdown_factor(&self) -> f64 {
        1.0 / (1.0 - self.stats().stolen_percent / 100.0).max(CPU_SHARE_MIN)
    }

    fn stolen_time(&self) -> Duration {
        self.0.samples.lock().unwrap_or_else(PoisonError::into_inner).stolen_time
    }
}

impl Drop for MonitorHandle {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// A deadline that is extended by the time lost to CPU contention.
#[derive(Debug)]
pub struct AdaptiveDeadline {
    monitor: ContentionMonitor,
    started_at: Moment,
    stolen_at_start: Duration,
    timeout: Duration,
}

impl AdaptiveDeadline {
    #[must_use]
    pub fn started_at(&self) -> Moment {
        self.started_at
    }

    /// Returns the timeout plus the time lost to unrelated processes since the deadline was created.
    #[must_use]
    pub fn effective_timeout(&self) -> Duration {
        self.timeout + (self.monitor.stolen_time() - self.stolen_at_start)
    }

    #[must_use]
    pub fn has_expired(&self) -> bool {
        self.started_at.elapsed() > self.effective_timeout()
    }
}

fn sample_loop(samples: &Mutex<ContentionSamples>, stop: &AtomicBool) {
    let mut before = (Moment::now(), CpuUsage::read().ok());
    while !stop.load(Ordering::Relaxed) {
        let slept_at = Moment::now();
        std::thread::sleep(PROBE_SLEEP);
        let wakeup_delay = slept_at.elapsed().saturating_sub(PROBE_SLEEP);
        let mut stolen_time = Duration::ZERO;
        if before.0.elapsed() >= SAMPLE_INTERVAL {
            let now = (Moment::now(), CpuUsage::read().ok());
            if let (Some(earlier), Some(usage)) = (before.1, now.1) {
                stolen_time =
                    now.0.duration_since(before.0).mul_f64(usage.stolen_share_since(earlier).min(1.0 - CPU_SHARE_MIN));
            }
            before = now;
        }
        let mut samples = samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.wakeup_delays.push(wakeup_delay);
        samples.stolen_time += stolen_time;
    }
}

/// Cumulative time of all CPUs, in clock ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CpuUsage {
    /// Sum of idle and busy time.
    total_ticks: u64,
    busy_ticks: u64,
    /// Time used by this process and its descendants.
    own_ticks: u64,
}

impl CpuUsage {
    fn read() -> Result<Self> {
        let CpuTicks { total: total_ticks, busy: busy_ticks } = CpuTicks::now()?;
        let mut processes = HashMap::new();
        for entry in fs::read_dir("/proc")? {
            let path = entry?.path();
            let is_process = path.file_name().is_some_and(|name| name.as_encoded_bytes()[0].is_ascii_digit());
            // If the process has just exited, its time is attributed to its parent.
            if let Some(process) = is_process.then(|| fs::read_to_string(path.join("stat")).ok()).flatten() {
                processes.extend(ProcessStat::parse(&process).map(|process| (process.pid, process)));
            }
        }
        Ok(Self { total_ticks, busy_ticks, own_ticks: process_tree_ticks(&processes, std::process::id()) })
    }

    /// Returns the fraction of CPU time used by unrelated processes since `earlier`.
    fn stolen_share_since(self, earlier: Self) -> f64 {
        let all = self.total_ticks.saturating_sub(earlier.total_ticks).max(1);
        let own = self.own_ticks.saturating_sub(earlier.own_ticks);
        let others = self.busy_ticks.saturating_sub(earlier.busy_ticks).saturating_sub(own);
        others as f64 / all as f64
    }
}

#[derive(Debug)]
struct ProcessStat {
    pid: u32,
    parent_pid: u32,
    /// CPU time of the process and its reaped children.
    cpu_ticks: u64,
}

impl ProcessStat {
    fn parse(stat: &str) -> Option<Self> {
        let pid = stat.split(' ').next()?.parse().ok()?;
        let rest = proc_stat_fields(stat)?;
        let cpu_ticks = rest.get(11..15)?.iter().filter_map(|cpu_ticks| cpu_ticks.parse::<u64>().ok()).sum();
        Some(Self { pid, parent_pid: rest.get(1)?.parse().ok()?, cpu_ticks })
    }
}

fn process_tree_ticks(processes: &HashMap<u32, ProcessStat>, root: u32) -> u64 {
    let is_in_tree = |process: &ProcessStat| {
        let mut pid = process.pid;
        while pid != root {
            match processes.get(&pid) {
                Some(process) if process.parent_pid != pid && process.parent_pid != 0 => pid = process.parent_pid,
                _ => return false,
            }
        }
        true
    };
    processes.values().filter(|process| is_in_tree(process)).map(|process| process.cpu_ticks).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stolen_share_excludes_own_process_tree() {
        let earlier = CpuUsage { total_ticks: 100, busy_ticks: 50, own_ticks: 10 };
        let now = CpuUsage { total_ticks: 200, busy_ticks: 130, own_ticks: 30 };
        assert!((now.stolen_share_since(earlier) - 0.6).abs() < 1e-9);
        let alone = CpuUsage { total_ticks: 200, busy_ticks: 150, own_ticks: 110 };
        assert!(alone.stolen_share_since(earlier).abs() < 1e-9, "own CPU usage is not stolen time");
    }

    #[test]
    fn process_tree_ticks_include_grandchildren() {
        let stat = |id, parent, ticks| format!("{id} (a (b) c) S {parent} 1 1 0 -1 0 0 0 0 0 {ticks} 1 1 0 20 0 1 0 5");
        let lines = [stat(1, 0, 100), stat(7, 1, 10), stat(8, 7, 20), stat(9, 8, 30), stat(10, 1, 40)];
        let processes: HashMap<u32, ProcessStat> =
            lines.iter().filter_map(|line| ProcessStat::parse(line)).map(|process| (process.pid, process)).collect();
        assert_eq!(process_tree_ticks(&processes, 7), 66);
    }

    #[test]
    fn deadline_is_extended_by_stolen_time() {
        let samples =
            Arc::new(Mutex::new(ContentionSamples { started_at: Moment::now(), ..ContentionSamples::default() }));
        let monitor = ContentionMonitor(Arc::new(MonitorHandle { samples: samples.clone(), stop: Arc::default() }));
        let deadline = monitor.deadline(Duration::ZERO);
        samples.lock().unwrap().stolen_time += Duration::from_secs(3_600);
        assert!(!deadline.has_expired() && deadline.effective_timeout() == Duration::from_secs(3_600));
        let next = monitor.deadline(Duration::ZERO);
        assert_eq!(next.effective_timeout(), Duration::ZERO, "earlier stolen time is not counted");
    }

    #[test]
    fn cpu_usage_from_proc_is_consistent() {
        let usage = CpuUsage::read().unwrap();
        assert!(usage.total_ticks >= usage.busy_ticks && usage.busy_ticks >= usage.own_ticks, "{usage:?}");
    }
}
