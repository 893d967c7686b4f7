//! Injects faults into real processes and checks the resulting histories and logs.
//!
//! `cargo run --release -p leasehold-nemesis --bin nemesis -- --seed S --minutes M` performs one run, and `-- --short
//! --runs 20` performs many short ones. See `leasehold_nemesis`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use leasehold_nemesis::batch::{BatchOptions, BatchOutcome, check_coverage, run_batch};
use leasehold_nemesis::client::WorkloadKind;
use leasehold_nemesis::client_process::{self, ClientArgs};
use leasehold_nemesis::fault::NemesisFault;
use leasehold_nemesis::principals::write_secret;
use leasehold_nemesis::run::{NODES_MAX, RunOptions, run};
use leasehold_nemesis::target::Target;
use leasehold_nemesis::{Capabilities, Coverage, FaultPlan, net, print_progress, recheck_run};
use leasehold_testkit::clock::{Moment, random_seed};
use leasehold_testkit::cluster::leasehold_binary;

const SHORT_RUN_DURATION: Duration = Duration::from_secs(12);

/// Injects faults into a cluster of real processes and checks the resulting histories and logs.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct NemesisArgs {
    #[command(subcommand)]
    mode: Option<NemesisCommand>,
    /// Seed for all random choices (default: random)
    #[arg(long)]
    seed: Option<u64>,
    /// The length of the plan. Each fault waits for its victim and phase, so a run can take twice as long or more
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Perform a short run (12 s) instead
    #[arg(long)]
    short: bool,
    /// Number of short runs, with consecutive seeds
    #[arg(long, requires = "short")]
    runs: Option<u64>,
    /// Number of concurrent runs
    #[arg(long, default_value_t = 2)]
    at_once: usize,
    /// Output directory (default: target/nemesis/seed-S)
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Accumulate coverage across runs in this file; runs prefer uncovered cells
    #[arg(long, value_name = "FILE")]
    coverage: Option<PathBuf>,
    /// Prefer cells that this coverage file lacks, without updating the file
    #[arg(long, value_name = "FILE", hide = true)]
    aim_beside: Option<PathBuf>,
    /// Fail if any cell is uncovered; performs up to twice as many short runs to cover them all
    #[arg(long)]
    require_coverage: bool,
    /// Execute this plan instead of generating one from the seed
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Inject only these faults
    #[arg(long, value_delimiter = ',', value_parser = str::parse::<NemesisFault>)]
    only: Vec<NemesisFault>,
    /// Run clocks far beyond the drift bound; succeeds only if C4 is violated, which shows that the check can fail
    #[arg(long)]
    beyond_drift: bool,
    /// Succeed only if a violation is found; use with a binary or environment that is known to be faulty
    #[arg(long)]
    expect_violation: bool,
    /// Extra environment variables for the nodes
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_env_var)]
    node_env: Vec<String>,
    /// Binary under test (default: build it)
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Number of nodes: 3, 5 or 7
    #[arg(long, default_value_t = 3)]
    nodes: u32,
    /// Number of client processes
    #[arg(long, default_value_t = 3)]
    clients: u32,
    /// Number of workers per client process
    #[arg(long, default_value_t = 6)]
    workers: u32,
    /// Number of contended locks
    #[arg(long, default_value_t = 8)]
    locks: u32,
    /// Client workload
    #[arg(long, value_enum, default_value_t)]
    workload: WorkloadKind,
    /// Keep all output even after a clean run
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, Subcommand)]
enum NemesisCommand {
    /// Rerun the checker on the histories and logs of an earlier run
    Judge {
        /// Output directory of the earlier run
        folder: PathBuf,
    },
    /// Run as a client process of a nemesis run
    #[command(hide = true)]
    Client(ClientArgs),
}

fn main() -> ExitCode {
    match dispatch(NemesisArgs::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            print_progress(&format!("nemesis: {error:#}"));
            ExitCode::from(2)
        }
    }
}

fn dispatch(args: NemesisArgs) -> Result<bool> {
    ensure!((3..=NODES_MAX).step_by(2).any(|count| count == u64::from(args.nodes)), "--nodes: expected 3, 5 or 7");
    match args.mode {
        Some(NemesisCommand::Judge { folder }) => {
            let report = recheck_run(&folder)?;
            println!("{report}");
            Ok(report.is_clean())
        }
        Some(NemesisCommand::Client(client)) => {
            build_runtime()?.block_on(client_process::run_full_workload(client)).map(|()| true)
        }
        None if args.runs.is_some() => run_short_batch(&args),
        None => run_single_seed(&args),
    }
}

fn build_runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?)
}

/// Returns the binary under test, building it if necessary.
fn resolve_binary(args: &NemesisArgs) -> Result<PathBuf> {
    match &args.binary {
        Some(path) => path.canonicalize().with_context(|| path.display().to_string()),
        None => Ok(leasehold_binary()?.to_owned()),
    }
}

fn output_dir(args: &NemesisArgs, name: &str) -> PathBuf {
    let executable = std::env::current_exe().ok();
    let target = executable.as_deref().and_then(Path::parent).and_then(Path::parent).unwrap_or(Path::new("target"));
    args.out.clone().unwrap_or_else(|| target.join("nemesis").join(name))
}

fn run_single_seed(args: &NemesisArgs) -> Result<bool> {
    let binary = resolve_binary(args)?;
    net::enter_namespaces(&binary)?;
    let options = build_run_options(args, args.seed.unwrap_or_else(random_seed))?;
    let target = Arc::new(match options.workload {
        WorkloadKind::Everything => Target::new(&binary),
        WorkloadKind::Tokens => Target::new(&binary).with_encryption(&write_secret(&options.dir)?)?,
    });
    let capabilities = Capabilities::probe(&target);
    let outcome = build_runtime()?.block_on(run(target, capabilities.clone(), &options))?;
    outcome.coverage.save(&options.dir.join("coverage.json"))?;
    println!("{}", options.dir.join("report.json").display());
    let mut total_coverage = outcome.coverage;
    if let Some(file) = &args.coverage {
        total_coverage.merge(&Coverage::load(file)?);
        total_coverage.save(file)?;
    }
    let covered = !args.require_coverage || check_coverage(&total_coverage, |fault| capabilities.supports(fault));
    Ok(outcome.matches_expectation && covered)
}

fn build_run_options(args: &NemesisArgs, seed: u64) -> Result<RunOptions> {
    let coverage = args.coverage.as_ref().or(args.aim_beside.as_ref());
    let read_plan = |file| -> Result<FaultPlan> { Ok(serde_json::from_str(&std::fs::read_to_string(file)?)?) };
    let plan = args.plan.as_ref().map(read_plan);
    Ok(RunOptions {
        seed,
        duration: if args.short { SHORT_RUN_DURATION } else { Duration::from_secs_f64(args.minutes * 60.0) },
        dir: output_dir(args, &format!("seed-{seed}")),
        coverage: coverage.map_or_else(|| Ok(Coverage::default()), |file| Coverage::load(file))?,
        plan: plan.transpose().context("the plan")?,
        fault_filter: args.only.clone(),
        excessive_drift: args.beyond_drift,
        expect_violation: args.expect_violation,
        environment: args.node_env.clone(),
        nodes: args.nodes.into(),
        clients: args.clients,
        workers: args.workers,
        locks: args.locks,
        workload: args.workload,
        keep_output: args.keep,
        repro_command: repro_command(args, seed),
    })
}

fn parse_env_var(assignment: &str) -> Result<String> {
    ensure!(assignment.contains('='), "{assignment:?} is not NAME=VALUE");
    Ok(assignment.to_owned())
}

fn size_flags(args: &NemesisArgs) -> [String; 4] {
    [("nodes", args.nodes), ("clients", args.clients), ("workers", args.workers), ("locks", args.locks)]
        .map(|(name, value)| format!("--{name}={value}"))
}

/// Returns the command line that reproduces the run.
fn repro_command(args: &NemesisArgs, seed: u64) -> String {
    let mut command_line = format!("cargo run --release -p leasehold-nemesis --bin nemesis -- --seed {seed}");
    let duration_flag = if args.short { " --short".to_owned() } else { format!(" --minutes {}", args.minutes) };
    command_line.push_str(&duration_flag);
    if args.beyond_drift {
        command_line.push_str(" --beyond-drift");
    }
    for assignment in &args.node_env {
        command_line.push_str(&format!(" --node-env '{assignment}'"));
    }
    if args.workload == WorkloadKind::Tokens {
        command_line.push_str(" --workload tokens");
    }
    for word in size_flags(args) {
        command_line.push_str(&format!(" {word}"));
    }
    if let Some(binary) = &args.binary {
        command_line.push_str(&format!(" --binary {}", binary.display()));
    }
    command_line
}

fn run_short_batch(args: &NemesisArgs) -> Result<bool> {
    ensure!(args.workload == WorkloadKind::Everything, "--runs supports only the default workload");
    let binary = resolve_binary(args)?;
    // Halve the seed so that the following seeds cannot overflow.
    let seed = args.seed.unwrap_or_else(|| random_seed() >> 1);
    let mut child_args = vec!["--short".to_owned(), "--binary".into(), binary.display().to_string()];
    child_args.extend(size_flags(args));
    if !args.only.is_empty() {
        let only = args.only.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        child_args.extend(["--only".to_owned(), only]);
    }
    let options = BatchOptions {
        seed,
        runs: args.runs.unwrap_or(1),
        extra_runs_max: if args.require_coverage { args.runs.unwrap_or(1) } else { 0 },
        concurrency: args.at_once,
        dir: output_dir(args, "short"),
        coverage_file: args.coverage.clone(),
        child_args,
    };
    let interrupted = Arc::new(AtomicBool::new(false));
    let runtime = build_runtime()?;
    let flag = interrupted.clone();
    runtime.spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            flag.store(true, Ordering::Relaxed);
        }
    });
    let start = Moment::now();
    let capabilities = Capabilities::probe(&Target::new(&binary));
    let is_supported = |fault| capabilities.supports(fault);
    let outcome = run_batch(&options, is_supported, || interrupted.load(Ordering::Relaxed))?;
    let covered = check_coverage(&outcome.coverage, is_supported) || !args.require_coverage;
    println!("{}", format_summary(&outcome, start.elapsed()));
    Ok(outcome.failed_seeds.is_empty() && covered && !interrupted.load(Ordering::Relaxed))
}

fn format_summary(outcome: &BatchOutcome, elapsed: Duration) -> String {
    let BatchOutcome { passed_runs, failed_seeds, operations, faults, coverage } = outcome;
    let total_runs = passed_runs + failed_seeds.len() as u64;
    let cells = Coverage::all_cells().count();
    let hit = cells - coverage.missing_cells(|_| true).len();
    let seconds = elapsed.as_secs_f64();
    format!(
        "{passed_runs} of {total_runs} runs good in {seconds:.0} s: {faults} faults, {operations} operations, \
         {hit} of {cells} cells hit; bad seeds: {failed_seeds:?}"
    )
}
