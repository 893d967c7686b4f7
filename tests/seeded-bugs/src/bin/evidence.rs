//! Runs the tests that are too slow for every commit, either all or selected by name. Each tier of tests is split into
//! slices that run separately. Slices that have already passed on the same sources are skipped.
//!
//! `tests/run evidence` prints one line per slice and a summary table. The exit code is 1 if any slice failed.

#![expect(clippy::print_stdout, reason = "a program that prints what it found")]

use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::Parser;
use leasehold_seeded_bugs::evidence::{
    LongTier, Slice, SliceResults, first_seed, long_tiers, run_slice, source_fingerprint, summary_table,
};
use leasehold_testkit::cluster::{last_lines, profile_dir};
use leasehold_testkit::workspace_root;

/// Number of output lines to print for a failed slice.
const LOG_TAIL_LINES: usize = 60;

/// Runs the long test tiers: simulation, failpoints, nemesis, seeded bugs, large model checks, fuzzing and packages.
#[derive(Debug, Parser)]
struct EvidenceArgs {
    /// Tiers or individual slices to run (default: all)
    names: Vec<String>,
    /// Run only the slices of the scheduled workflow's run with this number, with its seeds
    #[arg(long, value_name = "NUMBER")]
    scheduled_run: Option<usize>,
    /// Also rerun slices that have already passed on these sources
    #[arg(long)]
    again: bool,
    /// List the slices and their results without running them
    #[arg(long)]
    list: bool,
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let arguments = EvidenceArgs::parse();
    let workspace = workspace_root().canonicalize()?;
    let bin_dir = profile_dir()?;
    let dir = bin_dir.parent().context("cannot find the target directory")?.join("evidence");
    std::fs::create_dir_all(&dir)?;
    let seed = first_seed(arguments.scheduled_run.unwrap_or(0));
    println!("first seed: {seed}");
    let tiers = long_tiers(seed)?;
    let results_file = dir.join(format!("results-{seed}.json"));
    let mut results = SliceResults::read(&results_file, &source_fingerprint(&workspace)?)?;
    let selected = selected_slices(&arguments, &tiers)?;
    if arguments.list {
        for slice in selected {
            let outcome = results.outcomes.get(&slice.name);
            let state = outcome.map_or("left", |outcome| if outcome.passed { "passed" } else { "FAILED" });
            println!("{state:<7} {}", slice.name);
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mut failed = Vec::new();
    for slice in selected {
        if !arguments.again && results.has_passed(&slice.name) {
            continue;
        }
        let log = dir.join(format!("{}.log", slice.name));
        let outcome = run_slice(slice, &workspace, &bin_dir, &log).await?;
        let verdict = if outcome.passed { "passed" } else { "FAILED" };
        println!("{verdict} {} in {:.0} s", slice.name, outcome.seconds);
        if !outcome.passed {
            println!("{}", last_lines(&String::from_utf8_lossy(&std::fs::read(&log)?), LOG_TAIL_LINES));
            println!("all of its output: {}", log.display());
            let run = arguments.scheduled_run.map(|number| format!(" --scheduled-run {number}")).unwrap_or_default();
            println!("repeat with: tests/run evidence{run} {}", slice.name);
            failed.push(slice.name.clone());
        }
        results.record(&slice.name, outcome)?;
    }
    println!("{}", summary_table(&tiers, &results));
    if failed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    println!("failed: {}", failed.join(", "));
    Ok(ExitCode::FAILURE)
}

/// Returns the slices selected on the command line.
fn selected_slices<'a>(arguments: &EvidenceArgs, tiers: &'a [LongTier]) -> Result<Vec<&'a Slice>> {
    let all = || tiers.iter().flat_map(|tier| tier.slices.iter().map(move |slice| (tier, slice)));
    for name in &arguments.names {
        if !all().any(|(tier, slice)| tier.name == name || slice.name == *name) {
            let names = tiers.iter().map(|tier| tier.name).collect::<Vec<_>>().join(", ");
            bail!("unknown tier or slice {name:?}: the tiers are {names}, and --list shows the slices");
        }
    }
    let is_selected = |tier: &LongTier, slice: &Slice| {
        let is_in_run = |number| tier.slices_for_run(number).iter().any(|other| other.name == slice.name);
        let is_named = arguments.names.iter().any(|name| tier.name == name || slice.name == *name);
        (is_named || arguments.names.is_empty()) && arguments.scheduled_run.is_none_or(is_in_run)
    };
    Ok(all().filter(|(tier, slice)| is_selected(tier, slice)).map(|(_, slice)| slice).collect())
}
