//! One sample per step for the last hour. Steps are aligned to the wall clock, so that all nodes have the same ones.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use leasehold_proto::v1;

use super::messages::Sample;
pub(crate) use super::messages::TrendsReport;
use super::{STEP_MS, latency};

const STEPS_MAX: usize = 360;
/// How long before a step's wall-clock start the timer may fire, because it runs on the monotonic clock.
const TIMER_TOLERANCE_MS: u64 = 100;
/// Keeps the first few calls of a step from appearing as a high rate.
const RATE_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// A node's clocks, cumulative counters and gauges at one moment.
#[derive(Clone, Default)]
pub(crate) struct Reading {
    pub(crate) monotonic: Duration,
    pub(crate) unix_ms: u64,
    pub(crate) calls: u64,
    pub(crate) latency_counts: Vec<u64>,
    pub(crate) waiters: u64,
    /// The election count in the term of the last applied entry, or 0.
    pub(crate) term: u64,
}

pub(crate) struct Trends {
    step_start: Reading,
    completed: VecDeque<Sample>,
}

impl Trends {
    pub(crate) fn new(now: Reading) -> Self {
        Self { step_start: now, completed: VecDeque::new() }
    }

    fn step(&self) -> u64 {
        (self.step_start.unix_ms + TIMER_TOLERANCE_MS) / STEP_MS
    }

    pub(crate) fn step_duration(&self) -> Duration {
        Duration::from_millis((self.step() + 1) * STEP_MS - self.step_start.unix_ms)
    }

    fn sample(&self, now: &Reading) -> Sample {
        let start = &self.step_start;
        let elapsed = now.monotonic.saturating_sub(start.monotonic).max(RATE_INTERVAL_MIN);
        let latency_counts = now.latency_counts.iter().zip(&start.latency_counts);
        Sample {
            step: self.step(),
            calls_per_second: now.calls.saturating_sub(start.calls) as f64 / elapsed.as_secs_f64(),
            latency_counts: latency_counts.map(|(now, start)| now.saturating_sub(*start)).collect(),
            waiters: now.waiters,
            term: now.term,
        }
    }

    pub(crate) fn end_step(&mut self, now: Reading) {
        self.completed.push_back(self.sample(&now));
        self.step_start = now;
        // This also drops the steps that will repeat after the wall clock was set back.
        let last_hour = self.step().saturating_sub(STEPS_MAX as u64 - 1)..self.step();
        self.completed.retain(|sample| last_hour.contains(&sample.step));
    }

    pub(crate) fn report(&self, now: &Reading) -> TrendsReport {
        let samples = self.completed.iter().cloned().chain([self.sample(now)]).collect();
        TrendsReport { now_unix_ms: now.unix_ms, samples }
    }
}

/// Combines the reports of all nodes on the time axis of the first one.
pub(crate) fn merge(reports: &[TrendsReport]) -> Vec<v1::TrendPoint> {
    let mut steps = BTreeMap::<_, Vec<_>>::new();
    for report in reports {
        let skew_steps = ((reports[0].now_unix_ms as f64 - report.now_unix_ms as f64) / STEP_MS as f64).round() as i64;
        for sample in &report.samples {
            steps.entry(sample.step.saturating_add_signed(skew_steps)).or_default().push(sample);
        }
    }
    let excess = steps.len().saturating_sub(STEPS_MAX);
    let mut highest_term = 0;
    let to_point = |(step, samples): (u64, Vec<&Sample>)| {
        let mut latency_counts = [0; latency::BUCKETS];
        for sample in &samples {
            latency_counts.iter_mut().zip(&sample.latency_counts).for_each(|(sum, count)| *sum += count);
        }
        // Terms and waiters are replicated, so they do not add up across nodes.
        let (term, waiters) = samples.iter().map(|sample| (sample.term, sample.waiters)).max().unwrap_or_default();
        let elections = if highest_term == 0 { 0 } else { term.saturating_sub(highest_term) };
        highest_term = highest_term.max(term);
        v1::TrendPoint {
            unix_ms: step * STEP_MS,
            calls_per_second: samples.iter().map(|sample| sample.calls_per_second).sum(),
            latency_p50_ms: latency::percentile_ms(&latency_counts, 50),
            latency_p99_ms: latency::percentile_ms(&latency_counts, 99),
            waiters,
            elections,
        }
    };
    steps.into_iter().skip(excess).map(to_point).collect()
}
