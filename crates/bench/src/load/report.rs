//! Prints the results of a run as a table or as JSON.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::{self, Format, print_notice, to_millis};
use serde::Serialize;

use super::plot::{Plot, Series};
use super::stats::{BUCKET_WIDTH, LatencyKind, Stats};
use super::{RunPlan, RunResult};

const PLOTTED_PERCENTILES: [f64; 7] = [0.0, 50.0, 75.0, 90.0, 99.0, 99.9, 100.0];

/// Latencies of one kind, in milliseconds.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct LatencyJson {
    count: u64,
    mean: f64,
    p50: f64,
    p90: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

impl From<&Histogram<u64>> for LatencyJson {
    fn from(histogram: &Histogram<u64>) -> Self {
        let at = |quantile: f64| micros_to_millis(histogram.value_at_quantile(quantile));
        Self {
            count: histogram.len(),
            mean: round_to_thousandths(histogram.mean() / 1_000.0),
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            max: micros_to_millis(histogram.max()),
        }
    }
}

/// The output of `-o json`.
#[derive(Debug, Serialize)]
struct ReportJson<'a> {
    workload: &'a str,
    transport: &'a str,
    callers: usize,
    connections: usize,
    /// Number of locks preloaded with `--held`.
    held: usize,
    endpoints: &'a [String],
    seconds: f64,
    /// The unit of `count`.
    unit: &'a str,
    count: u64,
    throughput_per_s: f64,
    latency_ms: BTreeMap<&'a str, LatencyJson>,
    over_time: TimeSeriesJson,
    error_count: u64,
    errors: &'a BTreeMap<String, u64>,
    /// Number of sessions that expired despite being renewed.
    sessions_lost: u64,
    /// Percentage of one core. `None` if the leader's process id is unknown.
    leader_cpu_percent: Option<f64>,
}

#[derive(Debug, Serialize)]
struct TimeSeriesJson {
    interval_ms: u64,
    counts: Vec<u64>,
}

#[expect(clippy::cast_precision_loss, reason = "latencies are bounded far below 2^53")]
fn micros_to_millis(micros: u64) -> f64 {
    micros as f64 / 1_000.0
}

pub(crate) fn round_to_thousandths(number: f64) -> f64 {
    (number * 1_000.0).round() / 1_000.0
}

pub(crate) fn latencies_json(stats: &Stats) -> BTreeMap<&'static str, LatencyJson> {
    stats.latencies().iter().map(|(kind, histogram)| (kind.name(), histogram.into())).collect()
}

pub(crate) fn print_report(plan: &RunPlan, outcome: &RunResult, format: Format) -> Result<(), Failure> {
    let stats = &outcome.stats;
    let error_count = stats.errors().values().sum();
    match format {
        Format::Json => {
            output::print_json(&ReportJson {
                workload: plan.workload.name(),
                transport: if plan.unary { "unary" } else { "stream" },
                callers: plan.clients,
                connections: plan.connections,
                held: plan.preload_count,
                endpoints: &plan.addresses,
                seconds: plan.duration.as_secs_f64(),
                unit: plan.workload.unit(),
                count: stats.completed_count(),
                throughput_per_s: round_to_thousandths(stats.throughput()),
                latency_ms: latencies_json(stats),
                over_time: TimeSeriesJson { interval_ms: to_millis(BUCKET_WIDTH), counts: stats.buckets() },
                error_count,
                errors: stats.errors(),
                sessions_lost: stats.sessions_lost,
                leader_cpu_percent: outcome.leader_cpu_percent.map(round_to_thousandths),
            })?;
        }
        Format::Table => {
            output::print_output(&format!("{:.0} {}/s", stats.throughput(), plan.workload.unit()));
            print_latency_table(stats);
            if let Some(percent) = outcome.leader_cpu_percent {
                output::print_output(&format!("leader CPU: {percent:.0} % of a core"));
            }
            if stats.sessions_lost > 0 {
                output::print_output(&format!("sessions lost: {}", stats.sessions_lost));
            }
        }
    }
    for (error, count) in stats.errors() {
        print_notice(&format!("leasehold: error: {error}, {count} times"));
    }
    Ok(())
}

/// Formats the latency at `quantile`, in milliseconds.
pub(crate) fn format_quantile(histogram: &Histogram<u64>, quantile: f64) -> String {
    format!("{:.3}", micros_to_millis(histogram.value_at_quantile(quantile)))
}

fn print_latency_table(stats: &Stats) {
    let row = |(kind, histogram): (&LatencyKind, &Histogram<u64>)| {
        let at = |quantile| format_quantile(histogram, quantile);
        let name = kind.name().to_owned();
        [name, histogram.len().to_string(), at(0.5), at(0.9), at(0.99), at(0.999), at(1.0)]
    };
    let header = ["LATENCY (ms)", "COUNT", "P50", "P90", "P99", "P99.9", "MAX"];
    output::print_table(header, stats.latencies().iter().map(row));
}

/// Builds a plot of throughput over time and latency by percentile.
#[expect(clippy::cast_precision_loss, reason = "counts of a run are far below 2^53")]
pub(crate) fn build_plot(plan: &RunPlan, stats: &Stats) -> Plot {
    let bucket_s = BUCKET_WIDTH.as_secs_f64();
    let point = |(bucket, count): (usize, u64)| (bucket as f64 * bucket_s, count as f64 / bucket_s);
    let points = stats.buckets().into_iter().enumerate().map(point).collect();
    let latencies = stats.latencies().iter().map(|(kind, histogram)| percentile_series(kind.name(), histogram));
    let RunPlan { workload, clients, connections, .. } = plan;
    Plot {
        title: format!("leasehold bench {}: {clients} clients, {connections} connections", workload.name()),
        x_unit: "seconds".to_owned(),
        throughput_unit: format!("{}/s", workload.unit()),
        throughput_series: vec![Series { name: workload.unit().to_owned(), points }],
        latency_series: latencies.collect(),
    }
}

/// Returns the latency in milliseconds at each plotted percentile. The x value is the percentile's index.
#[expect(clippy::cast_precision_loss, reason = "there are only seven values")]
pub(crate) fn percentile_series(name: &str, histogram: &Histogram<u64>) -> Series {
    let point =
        |(at, percentile): (usize, &f64)| (at as f64, micros_to_millis(histogram.value_at_percentile(*percentile)));
    Series { name: name.to_owned(), points: PLOTTED_PERCENTILES.iter().enumerate().map(point).collect() }
}

pub(crate) fn percentile_labels() -> Vec<String> {
    PLOTTED_PERCENTILES.iter().map(|percentile| format!("p{percentile}")).collect()
}
