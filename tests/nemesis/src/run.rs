//! One nemesis run, from seed to verdict.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use leasehold_testkit::checker::Invariant;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::phase::PhaseTimeline;
use tokio::signal::unix::{SignalKind, signal};

use super::capabilities::Capabilities;
use super::client::WorkloadKind;
use super::coverage::Coverage;
use super::cpu_contention::ContentionStats;
use super::driver::{Driver, PlanOutcome};
use super::fault::{Capability, NemesisFault};
use super::plan::FaultPlan;
use super::print_progress;
use super::report::RunReport;
use super::rollback::run_rollback_scenario;
use super::target::Target;
use super::testbed::Testbed;
use super::verify::{self, NemesisVerdict};

/// The size of the largest cluster that a run can have.
pub const NODES_MAX: u64 = 7;
/// A clock drift far beyond the tolerated maximum. Leases expire 20% early.
const EXCESSIVE_DRIFT_PPM: i64 = 250_000;

#[derive(Debug, Clone)]
pub struct RunOptions {
    /// Seed for all random choices.
    pub seed: u64,
    /// How long to inject faults.
    pub duration: Duration,
    /// Output directory, created if necessary. After a clean run, only the reports are kept.
    pub dir: PathBuf,
    /// Coverage of earlier runs. The plan prefers combinations of fault, role and phase that they did not hit.
    pub coverage: Coverage,
    /// A plan to execute instead of generating one.
    pub plan: Option<FaultPlan>,
    /// If not empty, only these faults are injected.
    pub fault_filter: Vec<NemesisFault>,
    /// Whether to run all clocks far too fast and inject no other fault. Such a run passes only if C4 is violated.
    pub excessive_drift: bool,
    /// Whether the run passes only if a violation is found.
    pub expect_violation: bool,
    /// Extra environment variables for the nodes, each `NAME=VALUE`.
    pub environment: Vec<String>,
    /// Number of nodes, up to [`NODES_MAX`]. It must be odd, so that two majorities can share a single node.
    pub nodes: u64,
    /// Number of client processes.
    pub clients: u32,
    /// Number of workers per client process.
    pub workers: u32,
    /// Number of contended locks.
    pub locks: u32,
    pub workload: WorkloadKind,
    /// Whether to keep all output even after a clean run.
    pub keep_output: bool,
    /// The command line that reproduces the run.
    pub repro_command: String,
}

#[derive(Debug)]
pub struct NemesisOutcome {
    pub report: RunReport,
    /// The combinations of fault, role and phase that this run hit.
    pub coverage: Coverage,
    /// Whether the run was clean or, if a violation was expected, found one.
    pub matches_expectation: bool,
}

/// Performs a run. The process must have called [`enter_namespaces`](super::net::enter_namespaces). An interrupted run
/// removes its disks.
pub async fn run(target: Arc<Target>, capabilities: Capabilities, options: &RunOptions) -> Result<NemesisOutcome> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        biased;
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
        outcome = Box::pin(run_to_completion(target, capabilities, options)) => outcome,
    }
}

async fn run_to_completion(
    target: Arc<Target>,
    mut capabilities: Capabilities,
    options: &RunOptions,
) -> Result<NemesisOutcome> {
    fs::create_dir_all(&options.dir).with_context(|| options.dir.display().to_string())?;
    let plan = prepare_plan(&mut capabilities, options)?;
    let setup_started = Moment::now();
    let mut testbed = Testbed::start(target, capabilities, options, &plan).await?;
    if options.excessive_drift {
        for id in testbed.node_ids() {
            testbed.set_clock(id, EXCESSIVE_DRIFT_PPM, 0)?;
        }
    }
    let started_at = Moment::now();
    let principals = testbed.principals.take();
    let revoking = async {
        match &principals {
            Some(principals) => principals.revoke_and_regrant(options.duration / 2).await,
            None => Ok(()),
        }
    };
    let mut plan_outcome = tokio::try_join!(Driver::new(&mut testbed).execute(&plan), revoking)?.0;
    plan_outcome.faults.sort_by_key(|completed_fault| completed_fault.injection_window.0);
    let elapsed = started_at.elapsed();
    let mut verdict = verify::verify_run(&mut testbed, &plan_outcome, options).await?;
    verdict.violations.append(&mut plan_outcome.violations);
    if options.workload == WorkloadKind::Everything {
        let moves_clocks = |fault| matches!(fault, NemesisFault::WallClock | NemesisFault::WallStrobe);
        let wall_clocks_were_correct = !plan_outcome.faults.iter().any(|fault| moves_clocks(fault.step.fault));
        verdict.violations.append(&mut run_rollback_scenario(&mut testbed, wall_clocks_were_correct).await?);
    }
    let leaders = testbed.leader_monitor.changes();
    let (capabilities, target_name, cpu_contention) =
        (testbed.capabilities.clone(), testbed.target.display_name(), testbed.contention_monitor.stats());
    drop(testbed);
    let phases = PhaseTimeline::from_records(&verdict.checker_input.history.records);
    let coverage = verify::compute_coverage(&plan_outcome.faults, &phases);
    let input = ReportInput {
        target_name,
        cpu_contention,
        options,
        plan: &plan,
        started_at,
        elapsed,
        plan_outcome: &plan_outcome,
        verdict: &verdict,
        phases: &phases,
        coverage: &coverage,
    };
    let mut report = RunReport::new(&input, &capabilities, &leaders);
    report.total_seconds = setup_started.elapsed().as_secs_f64();
    let is_clean = verdict.report.is_clean() && verdict.violations.is_empty();
    let violated_c4 = verdict.report.violations().iter().any(|violation| violation.invariant == Invariant::C4);
    let matches_expectation = match (options.excessive_drift, options.expect_violation) {
        (true, _) => violated_c4,
        (false, true) => !is_clean,
        (false, false) => is_clean,
    };
    write_reports(&input, &report, matches_expectation)?;
    Ok(NemesisOutcome { report, coverage, matches_expectation })
}

pub(super) struct ReportInput<'a> {
    pub(super) target_name: String,
    pub(super) cpu_contention: ContentionStats,
    pub(super) options: &'a RunOptions,
    pub(super) plan: &'a FaultPlan,
    pub(super) started_at: Moment,
    pub(super) elapsed: Duration,
    pub(super) plan_outcome: &'a PlanOutcome,
    pub(super) verdict: &'a NemesisVerdict,
    pub(super) phases: &'a PhaseTimeline,
    pub(super) coverage: &'a Coverage,
}

/// Reports the unsupported faults and generates the plan.
fn prepare_plan(capabilities: &mut Capabilities, options: &RunOptions) -> Result<FaultPlan> {
    if options.workload == WorkloadKind::Tokens {
        // At level 8, a delayed change of access can undo a later one.
        capabilities.remove(Capability::FormatLevels);
    }
    capabilities.report_unsupported()?;
    let plan = match &options.plan {
        Some(plan) => plan.clone(),
        None if options.excessive_drift => FaultPlan::empty(options.duration),
        None => {
            let is_selected = |fault| options.fault_filter.is_empty() || options.fault_filter.contains(&fault);
            let is_allowed = |fault| capabilities.supports(fault) && is_selected(fault);
            FaultPlan::generate(options.seed, options.duration, &options.coverage, is_allowed)
        }
    };
    fs::write(options.dir.join("plan.json"), serde_json::to_string_pretty(&plan)?)?;
    Ok(plan)
}

/// Writes the reports. The other artifacts are kept only if the outcome was unexpected or `keep_output` is set.
fn write_reports(input: &ReportInput<'_>, report: &RunReport, matches_expectation: bool) -> Result<()> {
    let ReportInput { options, plan, verdict, .. } = input;
    let dir = &options.dir;
    fs::write(dir.join("report.json"), serde_json::to_string_pretty(report)?)?;
    fs::write(dir.join("verdict.txt"), format!("{}\n{}\n", verdict.report, verdict.violations.join("\n")))?;
    print_progress(&report.summary());
    if !matches_expectation {
        print_progress(&format!("{}\n{}", verdict.report, verdict.violations.join("\n")));
        print_progress(&format!("the artifacts are in {}", dir.display()));
        print_progress(&format!("{} faults; repeat with: {}", plan.steps.len(), options.repro_command));
        print_progress(&format!("or the same plan with: {} --plan {}/plan.json", options.repro_command, dir.display()));
    } else if !options.keep_output {
        remove_artifacts(dir)?;
    }
    Ok(())
}

/// Removes everything in `dir` except the reports.
fn remove_artifacts(dir: &Path) -> Result<()> {
    const REPORT_FILES: [&str; 4] = ["report.json", "plan.json", "verdict.txt", "output.txt"];
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else if !path.file_name().is_some_and(|name| REPORT_FILES.iter().any(|kept| name == *kept)) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
