//! Availability statistics: gaps in service, response counts and latencies.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_testkit::clock::Moment;
use leasehold_testkit::history::{Call, Record};
use leasehold_testkit::percentiles::Percentiles;
use serde::Serialize;

use super::ms_since;

/// Minimum length of a period without responses that is reported as a gap.
const GAP_MS_MIN: u64 = 250;

/// A period in which no client received a response.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct ServiceGap {
    /// Start of the gap, relative to the start of the run.
    pub from_ms: u64,
    pub length_ms: u64,
}

impl ServiceGap {
    pub(super) fn between(from: Moment, until: Moment, started: Moment) -> Self {
        Self { from_ms: ms_since(from, started), length_ms: ms_since(until, from) }
    }
}

/// Statistics for one second of a run.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct PerSecondStats {
    /// Seconds since the start of the run.
    pub second: u64,
    pub responses: usize,
    /// Median latency, excluding blocking acquires.
    pub p50_ms: Option<f64>,
    /// 99th percentile latency, excluding blocking acquires.
    pub p99_ms: Option<f64>,
}

/// Summary statistics of gap lengths.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct GapSummary {
    pub count: usize,
    pub p50_ms: u64,
    pub p99_ms: u64,
    pub max_ms: u64,
    pub sum_ms: u64,
}

impl GapSummary {
    pub(super) fn from_gaps(gaps: &[ServiceGap]) -> Self {
        let percentiles = Percentiles::new(gaps.iter().map(|gap| Duration::from_millis(gap.length_ms)).collect());
        // With no gaps, the percentiles are NaN, which casts to 0.
        let percentile = |percent| percentiles.percentile_ms(percent) as u64;
        let sum_ms = gaps.iter().map(|gap| gap.length_ms).sum();
        Self { count: gaps.len(), p50_ms: percentile(50), p99_ms: percentile(99), max_ms: percentile(100), sum_ms }
    }
}

pub(super) fn find_gaps<'a>(records: impl Iterator<Item = &'a Record>, started: Moment) -> Vec<ServiceGap> {
    let mut moments: Vec<Moment> = records.filter_map(|record| record.completed_at).collect();
    moments.sort_unstable();
    let pairs = moments.windows(2).filter(|pair| pair[0] >= started);
    let gaps = pairs.map(|pair| ServiceGap::between(pair[0], pair[1], started));
    gaps.filter(|gap| gap.length_ms >= GAP_MS_MIN).collect()
}

pub(super) fn stats_by_second<'a>(records: impl Iterator<Item = &'a Record>, started: Moment) -> Vec<PerSecondStats> {
    let mut seconds: BTreeMap<u64, (usize, Vec<Duration>)> = BTreeMap::new();
    for record in records {
        let Some(completed_at) = record.completed_at.filter(|completed_at| *completed_at >= started) else { continue };
        let (responses, latencies) = seconds.entry(ms_since(completed_at, started) / 1_000).or_default();
        *responses += 1;
        if !is_blocking_acquire(record) {
            latencies.push(completed_at.duration_since(record.sent_at()));
        }
    }
    let second = |(second, (responses, latencies)): (u64, (usize, Vec<Duration>))| {
        let percentiles = (!latencies.is_empty()).then(|| Percentiles::new(latencies));
        let percentile = |percent| percentiles.as_ref().map(|percentiles| percentiles.percentile_ms(percent));
        PerSecondStats { second, responses, p50_ms: percentile(50), p99_ms: percentile(99) }
    };
    seconds.into_iter().map(second).collect()
}

/// Returns whether the call may wait for another holder, which would inflate its latency.
fn is_blocking_acquire(record: &Record) -> bool {
    matches!(&record.call, Call::Acquire(acquire) if acquire.wait_ms.is_some())
}
