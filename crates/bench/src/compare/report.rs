//! Prints the results of a comparison.

use std::collections::BTreeMap;

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::{self, Format, print_notice};
use serde::Serialize;

use super::ratios::{MedianRange, per_round_ratios};
use super::{CompareArgs, MeasuredSystem};
use crate::drivers::SystemDescription;
use crate::load::plot::{Plot, Series};
use crate::load::report::{LatencyJson, format_quantile, latencies_json, percentile_series, round_to_thousandths};
use crate::load::stats::{LatencyKind, Stats};

/// The output of `-o json`.
#[derive(Debug, Serialize)]
struct CompareJson<'a> {
    workload: &'a str,
    unit: &'a str,
    callers: usize,
    rounds: usize,
    seconds: f64,
    /// Leasehold's throughput divided by that of each peer.
    ratios: BTreeMap<&'a str, Option<MedianRange>>,
    systems: BTreeMap<&'a str, SystemJson<'a>>,
}

#[derive(Debug, Serialize)]
struct SystemJson<'a> {
    version: &'a str,
    durability: &'a str,
    operations: &'a str,
    connections: usize,
    trials: Vec<TrialJson>,
    throughput_per_s: Option<MedianRange>,
    rounds_per_s: Vec<f64>,
    /// Latencies aggregated over all rounds.
    latency_ms: BTreeMap<&'a str, LatencyJson>,
    error_count: u64,
    errors: BTreeMap<String, u64>,
}

#[derive(Debug, Serialize)]
struct TrialJson {
    connections: usize,
    throughput_per_s: f64,
}

fn round_throughputs(system: &MeasuredSystem) -> Vec<f64> {
    system.round_stats.iter().map(|stats| round_to_thousandths(stats.throughput())).collect()
}

/// Merges the stats of all rounds of a system.
fn merged_stats(system: &MeasuredSystem) -> Stats {
    let mut totals = Stats::default();
    system.round_stats.iter().for_each(|stats| totals.merge(stats));
    totals
}

impl<'a> SystemJson<'a> {
    fn new(system: &'a MeasuredSystem, totals: &Stats) -> Self {
        let trial = |(connections, rate): &(usize, f64)| TrialJson {
            connections: *connections,
            throughput_per_s: round_to_thousandths(*rate),
        };
        Self {
            version: &system.description.version,
            durability: system.description.durability,
            operations: system.description.operations,
            connections: system.connections,
            trials: system.trial_throughputs.iter().map(trial).collect(),
            throughput_per_s: MedianRange::from_samples(round_throughputs(system)),
            rounds_per_s: round_throughputs(system),
            latency_ms: latencies_json(totals),
            error_count: totals.errors().values().sum(),
            errors: totals.errors().clone(),
        }
    }
}

/// Prints the report and writes the plot, if one was requested.
pub(super) fn print_report(args: &CompareArgs, measured: &[MeasuredSystem]) -> Result<(), Failure> {
    let Some((leasehold, peers)) = measured.split_first() else {
        return Err(Failure::internal("there is nothing to compare"));
    };
    let ours = round_throughputs(leasehold);
    let ratios: BTreeMap<_, _> =
        peers.iter().map(|peer| (peer.description.name, per_round_ratios(&ours, &round_throughputs(peer)))).collect();
    let totals: Vec<Stats> = measured.iter().map(merged_stats).collect();
    let workload = args.job(1, args.warm_up, args.seconds).to_workload();
    match args.output.output {
        Format::Json => {
            let systems = measured.iter().zip(&totals);
            let systems = systems.map(|(system, totals)| (system.description.name, SystemJson::new(system, totals)));
            output::print_json(&CompareJson {
                workload: workload.name(),
                unit: workload.unit(),
                callers: args.concurrency,
                rounds: args.rounds,
                seconds: args.seconds.as_secs_f64(),
                ratios,
                systems: systems.collect(),
            })?;
        }
        Format::Table => print_table(measured, &totals, &ratios, workload.unit()),
    }
    for (system, totals) in measured.iter().zip(&totals) {
        for (error, count) in totals.errors() {
            print_notice(&format!("leasehold: error from {}: {error}, {count} times", system.description.name));
        }
    }
    if let Some(path) = &args.svg {
        build_plot(args, measured, &totals, workload.name(), workload.unit()).write(path)?;
        print_notice(&format!("leasehold: wrote the plot to {}", path.display()));
    }
    if let Some((idle, _)) = measured.iter().zip(&totals).find(|(_, totals)| totals.completed_count() == 0) {
        let name = idle.description.name;
        return Err(Failure::unavailable(format!("{name} completed no operations during the measurement")));
    }
    Ok(())
}

fn print_table(
    measured: &[MeasuredSystem],
    totals: &[Stats],
    ratios: &BTreeMap<&str, Option<MedianRange>>,
    unit: &str,
) {
    let text = |spread: Option<MedianRange>, digits: usize| {
        spread.map_or_else(String::new, |MedianRange { median, min, max }| {
            format!("{median:.digits$} ({min:.digits$} to {max:.digits$})")
        })
    };
    let row = |(system, totals): (&MeasuredSystem, &Stats)| {
        let kinds = [LatencyKind::DeniedTryLock, LatencyKind::Acquire];
        let primary = kinds.iter().find_map(|kind| totals.latencies().get(kind));
        let at = |quantile| primary.map_or_else(String::new, |histogram| format_quantile(histogram, quantile));
        let ratio = ratios.get(system.description.name).copied().flatten();
        [
            system.description.name.to_owned(),
            system.connections.to_string(),
            text(MedianRange::from_samples(round_throughputs(system)), 0),
            text(ratio, 2),
            at(0.5),
            at(0.99),
            totals.errors().values().sum::<u64>().to_string(),
        ]
    };
    let rate = format!("{}/S", unit.to_uppercase());
    output::print_table(
        ["SYSTEM", "CONNECTIONS", &rate, "LEASEHOLD SPEEDUP", "P50 (ms)", "P99 (ms)", "ERRORS"],
        measured.iter().zip(totals).map(row),
    );
    for system in measured {
        let SystemDescription { name, version, durability, operations } = &system.description;
        print_notice(&format!("leasehold: {name} {version}: {durability}; {operations}"));
    }
}

#[expect(clippy::cast_precision_loss, reason = "there are few rounds")]
fn build_plot(args: &CompareArgs, measured: &[MeasuredSystem], totals: &[Stats], workload: &str, unit: &str) -> Plot {
    let by_round = |system: &MeasuredSystem| Series {
        name: system.description.name.to_owned(),
        points: round_throughputs(system).into_iter().enumerate().map(|(round, rate)| (round as f64, rate)).collect(),
    };
    let latencies = measured.iter().zip(totals).flat_map(|(system, totals)| {
        let line = |(kind, histogram): (&LatencyKind, _)| {
            percentile_series(&format!("{} {}", system.description.name, kind.name()), histogram)
        };
        totals.latencies().iter().map(line).collect::<Vec<_>>()
    });
    Plot {
        title: format!("leasehold bench compare: {workload}, {} clients", args.concurrency),
        x_unit: "rounds".to_owned(),
        throughput_unit: format!("{unit}/s"),
        throughput_series: measured.iter().map(by_round).collect(),
        latency_series: latencies.collect(),
    }
}
