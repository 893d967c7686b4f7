//! How the cluster served: gaps, calls, latencies.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::ms_since;
use crate::clock::Moment;
use crate::history::{Call, Record};
use crate::percentiles::Percentiles;

/// Shorter times without an answer are no gap.
const GAP_MS_MIN: u64 = 250;

/// A time without any answer to any client.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct ServiceGap {
    /// From.
    pub from_ms: u64,
    /// How long.
    pub length_ms: u64,
}

impl ServiceGap {
    pub(super) fn between(from: Moment, until: Moment, started: Moment) -> Self {
        Self { from_ms: ms_since(from, started), length_ms: ms_since(until, from) }
    }
}

/// One second of a run.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct SecondStats {
    /// Which one.
    pub second: u64,
    /// Calls that were answered in it.
    pub responses: usize,
    /// Half of the calls that wait for nobody were answered within …
    pub p50_ms: Option<f64>,
    /// … and 99 of a hundred within.
    pub p99_ms: Option<f64>,
}

/// Many of them, in ms.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct GapSummary {
    /// How many.
    pub count: usize,
    /// Half of them were no longer.
    pub p50_ms: u64,
    /// 99 of a hundred were no longer.
    pub p99_ms: u64,
    /// The longest.
    pub max_ms: u64,
    /// All together.
    pub sum_ms: u64,
}

impl GapSummary {
    pub(super) fn from_gaps(gaps: &[ServiceGap]) -> Self {
        let percentiles = Percentiles::new(gaps.iter().map(|gap| Duration::from_millis(gap.length_ms)).collect());
        // Of none, all are 0.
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

pub(super) fn stats_by_second<'a>(records: impl Iterator<Item = &'a Record>, started: Moment) -> Vec<SecondStats> {
    let mut seconds: BTreeMap<u64, (usize, Vec<Duration>)> = BTreeMap::new();
    for record in records {
        let Some(completed_at) = record.completed_at.filter(|completed_at| *completed_at >= started) else { continue };
        let (responses, latencies) = seconds.entry(ms_since(completed_at, started) / 1_000).or_default();
        *responses += 1;
        if !is_blocking_acquire(record) {
            latencies.push(completed_at.since(record.sent_at()));
        }
    }
    let second = |(second, (responses, latencies)): (u64, (usize, Vec<Duration>))| {
        let percentiles = (!latencies.is_empty()).then(|| Percentiles::new(latencies));
        let percentile = |percent| percentiles.as_ref().map(|percentiles| percentiles.percentile_ms(percent));
        SecondStats { second, responses, p50_ms: percentile(50), p99_ms: percentile(99) }
    };
    seconds.into_iter().map(second).collect()
}

/// Its answer may take long because others hold the lock.
fn is_blocking_acquire(record: &Record) -> bool {
    matches!(&record.call, Call::Acquire(acquire) if acquire.wait_ms.is_some())
}
