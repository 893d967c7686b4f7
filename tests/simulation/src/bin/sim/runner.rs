//! Runs each simulation in its own process. tokio assigns task ids per process and drops tasks in id order when a host
//! crashes, so runs that share a process would not be deterministic.

use std::collections::VecDeque;
use std::io::{IsTerminal, Write};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use leasehold_command_io::output::{print_bytes, stdout_error};
use leasehold_simulation::{SimOptions, SimOutcome, run};
use leasehold_testkit::clock::Moment;

use super::arguments::Arguments;
use super::summary::Summary;

/// Runs one seed and prints the outcome as one line of JSON.
pub(super) fn run_as_child(arguments: &Arguments) -> Result<bool> {
    let options = SimOptions {
        voters: arguments.voters,
        clients: arguments.clients,
        clock_ppm: arguments.clock_ppm,
        lying_disks: arguments.lying_disks,
        fixed_members: arguments.fixed_members,
        excluded_faults: arguments.without_faults.clone(),
        only_fault: arguments.only_fault,
        persistent_fault: arguments.persistent_fault,
        backlog: arguments.backlog,
        rounds: arguments.rounds,
        question: arguments.question,
        is_plain_raft: arguments.plain_raft,
        websocket: arguments.websocket,
        mutex: arguments.mutex,
        pools: arguments.pools,
        format_level: arguments.level,
        round_trip_ms: arguments.round_trip_ms,
        ..SimOptions::new(arguments.first_seed, arguments.steps)
    };
    let outcome = run(&options, arguments.trace.as_deref())?;
    let mut out = std::io::stdout().lock();
    serde_json::to_writer(&mut out, &outcome)?;
    out.write_all(b"\n")?;
    Ok(outcome.violations.is_empty())
}

/// The result of running one seed, normally twice.
pub(super) enum SeedResult {
    Completed(Box<SimOutcome>),
    /// The two runs of the seed differed. Contains the first outcome and the second digest.
    Nondeterministic(Box<SimOutcome>, u64),
    /// The child process exited without a result, usually because it panicked.
    Crashed(String),
}

/// Runs all seeds, up to `jobs` at a time.
pub(super) fn run_all_seeds(arguments: &Arguments) -> Result<bool> {
    let seeds: VecDeque<u64> = (0..arguments.seeds).map(|number| arguments.first_seed.wrapping_add(number)).collect();
    let pending = Mutex::new(seeds);
    let summary = Mutex::new(Summary::new(arguments));
    let started_at = Moment::now();
    let work = || -> Result<()> {
        loop {
            let seed = pending.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
            let Some(seed) = seed else { return Ok(()) };
            let result = run_seed(arguments, seed)?;
            let mut summary = summary.lock().unwrap_or_else(PoisonError::into_inner);
            summary.add(seed, result);
            if arguments.stop_at_first && summary.failure_count() > 0 {
                // Seeds that have already started, which include all earlier ones, still finish.
                pending.lock().unwrap_or_else(PoisonError::into_inner).clear();
            }
            if std::io::stderr().is_terminal() {
                eprint!(
                    "\r{} seeds of {}, {} violations ",
                    summary.seed_count(),
                    arguments.seeds,
                    summary.failure_count()
                );
            }
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..arguments.jobs).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().unwrap_or_else(|_| anyhow::bail!("a worker panicked")))
    })?;
    let summary = summary.into_inner().unwrap_or_else(PoisonError::into_inner);
    let mut text = Vec::new();
    summary.write_text(&mut text, started_at.elapsed())?;
    print_bytes(&text);
    if let Some(path) = &arguments.json {
        std::fs::write(path, summary.to_json(started_at.elapsed())?).with_context(|| path.display().to_string())?;
    }
    if let Some(error) = stdout_error() {
        anyhow::bail!("cannot print the summary: {error}");
    }
    Ok(summary.passed())
}

fn run_seed(arguments: &Arguments, seed: u64) -> Result<SeedResult> {
    let mut first = match run_child(arguments, seed)? {
        Ok(outcome) => outcome,
        Err(problem) => return Ok(SeedResult::Crashed(problem)),
    };
    if first.needs_plain_raft_run() && !arguments.plain_raft {
        match run_child(&Arguments { plain_raft: true, trace: None, ..arguments.clone() }, seed)? {
            Ok(plain) => first.compare_with_plain_raft(&plain),
            Err(problem) => return Ok(SeedResult::Crashed(format!("with --plain-raft: {problem}"))),
        }
    }
    if arguments.run_once {
        return Ok(SeedResult::Completed(Box::new(first)));
    }
    let second = match run_child(arguments, seed)? {
        Ok(outcome) => outcome,
        Err(problem) => return Ok(SeedResult::Crashed(problem)),
    };
    if first.digest == second.digest {
        return Ok(SeedResult::Completed(Box::new(first)));
    }
    Ok(SeedResult::Nondeterministic(Box::new(first), second.digest))
}

fn run_child(arguments: &Arguments, seed: u64) -> Result<Result<SimOutcome, String>> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("--one").args(arguments.child_args(seed));
    if let Some(trace) = &arguments.trace {
        command.arg("--trace").arg(trace);
    }
    let output = command.stdin(Stdio::null()).output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().last().map(serde_json::from_str) {
        Some(Ok(outcome)) => Ok(Ok(outcome)),
        _ => Ok(Err(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()))),
    }
}
