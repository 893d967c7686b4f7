//! Runs the program `sim`, and reads its summary.

use std::process::{Command, Output};

use anyhow::{Context, Result};
use serde_json::Value;

/// Runs a seed twice without random faults.
pub(crate) const NO_RANDOM_FAULTS: &str = "--steps 1 --clients 4 --rounds 0";
/// Runs a seed as the simulation tier draws it, but once and with a tenth of the random faults.
pub(crate) const SHORT_RUN: &str = "--steps 1000 --rounds 0 --once";

/// Runs `sim` with three nodes and without the scenarios that the seeds in these tests were not chosen for.
pub(crate) fn run_sim(args: &[&str]) -> Result<(Output, Value)> {
    run_sim_as_drawn(&[&["--voters", "3", "--backlog", "none", "--rounds", "0", "--ask", "none"], args].concat())
}

/// Runs `sim` without the clients of `Lock` and of pools, unless `args` has `--mutex true` or `--pools true`. They
/// would change the timing that the seeds in these tests were chosen for.
pub(crate) fn run_sim_as_drawn(args: &[&str]) -> Result<(Output, Value)> {
    let dir = tempfile::tempdir()?;
    let json = dir.path().join("summary.json");
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["--mutex", "false", "--pools", "false"])
        .args(args)
        .arg("--json")
        .arg(&json)
        .output()?;
    let text = std::fs::read_to_string(&json).with_context(|| format!("{output:?}"))?;
    Ok((output, serde_json::from_str(&text)?))
}

/// Returns the violations of all failed seeds as one string.
pub(crate) fn violations_text(summary: &Value) -> String {
    summary["broken"].to_string()
}

/// Checks that a run passes, and returns the counts of its cases.
pub(crate) fn passing_cases(args: &str) -> Result<Value> {
    let (output, summary) = run_sim_as_drawn(&args.split(' ').collect::<Vec<_>>())?;
    anyhow::ensure!(output.status.success(), "{}", violations_text(&summary));
    Ok(summary["cases"].clone())
}
