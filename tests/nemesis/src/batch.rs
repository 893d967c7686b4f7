//! Executes a batch of short runs concurrently, each in its own process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_testkit::cluster::send_signal;

use super::coverage::Coverage;
use super::cpu_contention::{AdaptiveDeadline, ContentionMonitor};
use super::fault::NemesisFault;
use super::print_progress;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A run that takes longer is considered hung. It is terminated.
const RUN_TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Debug, Clone)]
pub struct BatchOptions {
    /// Seed of the first run. Later runs use consecutive seeds.
    pub seed: u64,
    pub runs: u64,
    /// Maximum number of additional runs to perform while the coverage matrix has uncovered cells for supported faults.
    pub extra_runs_max: u64,
    pub concurrency: usize,
    /// Output directory, with one subdirectory per run.
    pub dir: PathBuf,
    /// File in which coverage is accumulated.
    pub coverage_file: Option<PathBuf>,
    /// Extra command-line arguments for each run.
    pub child_args: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub struct BatchOutcome {
    /// Number of runs that ended as expected.
    pub passed_runs: u64,
    pub failed_seeds: Vec<u64>,
    /// Total number of operations in all runs.
    pub operations: u64,
    /// Total number of faults in all runs.
    pub faults: u64,
    /// Accumulated coverage, including that of earlier batches.
    pub coverage: Coverage,
}

struct ChildRun {
    seed: u64,
    child: Child,
    deadline: AdaptiveDeadline,
    dir: PathBuf,
}

/// Executes the batch. Once `interrupted` returns true, no more runs start and the active ones are terminated.
pub fn run_batch(
    options: &BatchOptions,
    is_supported: impl Fn(NemesisFault) -> bool,
    interrupted: impl Fn() -> bool,
) -> Result<BatchOutcome> {
    fs::create_dir_all(&options.dir)?;
    let file = options.coverage_file.clone().unwrap_or_else(|| options.dir.join("coverage.json"));
    let mut outcome = BatchOutcome { coverage: Coverage::load(&file)?, ..BatchOutcome::default() };
    let mut running: Vec<ChildRun> = Vec::new();
    let monitor = ContentionMonitor::start()?;
    let (mut next, mut runs) = (0, options.runs);
    while next < runs || !running.is_empty() {
        while next < runs && running.len() < options.concurrency && !interrupted() {
            running.push(spawn_run(options, options.seed + next, &file, &monitor)?);
            next += 1;
        }
        if interrupted() {
            runs = next;
            running.iter().for_each(terminate);
        }
        std::thread::sleep(POLL_INTERVAL);
        let mut index = 0;
        while index < running.len() {
            if running[index].deadline.has_expired() {
                print_progress(&format!("seed {}: it hangs", running[index].seed));
                terminate(&running[index]);
            }
            let Some(status) = running[index].child.try_wait()? else {
                index += 1;
                continue;
            };
            let finished = running.remove(index);
            record_run(&mut outcome, &finished, status)?;
            // Save now, so that later runs aim for the combinations of fault, role and phase that are still uncovered.
            outcome.coverage.save(&file)?;
            let last = next == runs && runs < options.runs + options.extra_runs_max;
            runs += u64::from(last && !outcome.coverage.missing_cells(&is_supported).is_empty());
        }
    }
    Ok(outcome)
}

fn spawn_run(options: &BatchOptions, seed: u64, coverage_file: &Path, monitor: &ContentionMonitor) -> Result<ChildRun> {
    let dir = options.dir.join(format!("seed-{seed}"));
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir_all(&dir)?;
    let output = File::create(dir.join("output.txt"))?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--seed", &seed.to_string(), "--out"]).arg(&dir).arg("--aim-beside").arg(coverage_file);
    command.args(&options.child_args).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    let child = command.spawn().context("cannot start a run")?;
    Ok(ChildRun { seed, child, deadline: monitor.deadline(RUN_TIMEOUT), dir })
}

fn terminate(running: &ChildRun) {
    // The process may already have exited.
    let _ = send_signal(&running.child, rustix::process::Signal::TERM);
}

fn record_run(outcome: &mut BatchOutcome, finished: &ChildRun, status: ExitStatus) -> Result<()> {
    let output = fs::read_to_string(finished.dir.join("output.txt")).unwrap_or_default();
    let report = fs::read_to_string(finished.dir.join("report.json")).unwrap_or_default();
    let report: serde_json::Value = serde_json::from_str(&report).unwrap_or_default();
    outcome.operations += report["operations"].as_u64().unwrap_or(0);
    outcome.faults += report["faults"].as_array().map_or(0, |faults| faults.len() as u64);
    outcome.coverage.merge(&Coverage::load(&finished.dir.join("coverage.json"))?);
    if status.success() {
        outcome.passed_runs += 1;
        let summary = output.lines().rev().find(|line| line.starts_with("seed ")).unwrap_or("no summary");
        print_progress(summary);
    } else {
        outcome.failed_seeds.push(finished.seed);
        print_progress(&format!("seed {}: FAILED, {status}\n{output}", finished.seed));
    }
    Ok(())
}

/// Prints the uncovered cells of all supported faults. Returns `true` if there are none.
pub fn check_coverage(coverage: &Coverage, is_supported: impl Fn(NemesisFault) -> bool) -> bool {
    let missing = coverage.missing_cells(is_supported);
    for cell in &missing {
        print_progress(&format!("never hit: {} of {} while {}", cell.fault, cell.role, cell.phase));
    }
    missing.is_empty()
}
