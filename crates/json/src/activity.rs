//! JSON for the top lists and the load of the last hour.

use leasehold_proto::v1::{TopEntry, TopResponse, TrendPoint, TrendsResponse};
use serde::Serialize;

/// The busiest locks, namespaces and principals.
#[derive(Debug, Serialize)]
pub struct TopJson<'a> {
    window_ms: u64,
    busiest_locks: Vec<TopEntryJson<'a>>,
    contended_locks: Vec<TopEntryJson<'a>>,
    namespaces: Vec<TopEntryJson<'a>>,
    principals: Vec<TopEntryJson<'a>>,
    missing_nodes: &'a [u64],
}

impl<'a> From<&'a TopResponse> for TopJson<'a> {
    fn from(top: &'a TopResponse) -> Self {
        Self {
            window_ms: top.window_ms,
            busiest_locks: top.busiest_locks.iter().map(Into::into).collect(),
            contended_locks: top.contended_locks.iter().map(Into::into).collect(),
            namespaces: top.namespaces.iter().map(Into::into).collect(),
            principals: top.principals.iter().map(Into::into).collect(),
            missing_nodes: &top.missing_nodes,
        }
    }
}

#[derive(Debug, Serialize)]
struct TopEntryJson<'a> {
    namespace: &'a str,
    name: &'a str,
    calls: u64,
    contended: u64,
    rate_limited: u64,
    waiters: u32,
    held_ms: u64,
}

impl<'a> From<&'a TopEntry> for TopEntryJson<'a> {
    fn from(entry: &'a TopEntry) -> Self {
        Self {
            namespace: &entry.namespace,
            name: &entry.name,
            calls: entry.calls,
            contended: entry.contended,
            rate_limited: entry.rate_limited,
            waiters: entry.waiters,
            held_ms: entry.held_ms,
        }
    }
}

/// The cluster's load over the last hour.
#[derive(Debug, Serialize)]
pub struct TrendsJson<'a> {
    step_ms: u64,
    points: Vec<TrendPointJson>,
    missing_nodes: &'a [u64],
}

impl<'a> From<&'a TrendsResponse> for TrendsJson<'a> {
    fn from(trends: &'a TrendsResponse) -> Self {
        Self {
            step_ms: trends.step_ms,
            points: trends.points.iter().map(Into::into).collect(),
            missing_nodes: &trends.missing_nodes,
        }
    }
}

#[derive(Debug, Serialize)]
struct TrendPointJson {
    unix_ms: u64,
    calls_per_second: f64,
    latency_p50_ms: Option<f64>,
    latency_p99_ms: Option<f64>,
    waiters: u64,
    elections: u64,
}

impl From<&TrendPoint> for TrendPointJson {
    fn from(point: &TrendPoint) -> Self {
        Self {
            unix_ms: point.unix_ms,
            calls_per_second: point.calls_per_second,
            latency_p50_ms: point.latency_p50_ms,
            latency_p99_ms: point.latency_p99_ms,
            waiters: point.waiters,
            elections: point.elections,
        }
    }
}
