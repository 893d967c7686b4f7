//! Checks on random logs that outcomes, events and views match the model after every entry, including after the state
//! machine is rebuilt at random points.
//!
//! `LEASEHOLD_PROPTEST_COMMANDS` sets the number of commands in a run. `LEASEHOLD_PROPTEST_SEED` reproduces one thread
//! of a run.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use crate::coverage::{Coverage, EXPECTED_LABELS};
use crate::run::{CheckResult, ComparisonRun};
use crate::steps::LogSpec;
use crate::strategies::log_strategy;
use crate::transcript::Transcript;

const DEFAULT_COMMAND_COUNT: u64 = 1_000_000;
/// Each thread uses its own seed.
const THREAD_COUNT: u64 = 4;
/// Maximum number of candidate logs to try when shrinking a failure.
const SHRINK_STEPS_MAX: usize = 4_000;

fn env_u64(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is a number, not {text}")))
}

/// Runs a log, treating a panic as a failure.
fn check_log(log: &LogSpec, run: &mut ComparisonRun) -> CheckResult {
    catch_unwind(AssertUnwindSafe(|| run.run_log(log))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", text.unwrap_or("of another kind")))
    })
}

fn is_failing_log(log: &LogSpec) -> bool {
    check_log(log, &mut ComparisonRun::new(log.tight_bounds)).is_err()
}

/// Returns the smallest failing log that was found.
fn shrink(tree: &mut impl ValueTree<Value = LogSpec>) -> LogSpec {
    let mut smallest = tree.current();
    let mut has_candidate = tree.simplify();
    for _ in 0..SHRINK_STEPS_MAX {
        if !has_candidate {
            break;
        }
        let log = tree.current();
        has_candidate = if is_failing_log(&log) {
            smallest = log;
            tree.simplify()
        } else {
            tree.complicate()
        };
    }
    smallest
}

/// Removes entries and steps for as long as the log still fails. Earlier shrinking may have made them redundant.
fn remove_redundant_steps(mut log: LogSpec) -> LogSpec {
    for index in (0..log.entries.len()).rev() {
        let mut shorter = log.clone();
        shorter.entries.remove(index);
        if is_failing_log(&shorter) {
            log = shorter;
            continue;
        }
        for step in (0..log.entries[index].steps.len()).rev() {
            let mut shorter = log.clone();
            shorter.entries[index].steps.remove(step);
            if is_failing_log(&shorter) {
                log = shorter;
            }
        }
    }
    log
}

fn run_seed(seed: u64, commands: u64) -> Coverage {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config { failure_persistence: None, ..Config::default() }, rng);
    let strategy = log_strategy();
    let coverage = RefCell::new(Coverage::default());
    let (mut count, mut logs) = (0, 0);
    while count < commands {
        let mut tree = strategy.new_tree(&mut runner).expect("log generation succeeds");
        let log = tree.current();
        let mut run = ComparisonRun::new(log.tight_bounds);
        logs += 1;
        if check_log(&log, &mut run).is_err() {
            println!("seed {seed}: log {logs} fails, after {count} commands that agree");
            report_failure(seed, &remove_redundant_steps(shrink(&mut tree)));
        }
        count += log.entries.iter().map(|entry| entry.steps.len() as u64).sum::<u64>();
        coverage.borrow_mut().merge(run.coverage);
    }
    println!("seed {seed}: {count} commands agree");
    coverage.into_inner()
}

fn report_failure(seed: u64, log: &LogSpec) -> ! {
    let mut run = ComparisonRun::new(log.tight_bounds);
    run.transcript = Some(Transcript::default());
    let failure = check_log(log, &mut run).expect_err("the shrunk log fails");
    let transcript = run.transcript.unwrap_or_default().0;
    panic!(
        "the state machine and the reference model differ in the last entry of this log (tight bounds: {}, level {}):\n\
         {transcript}\n{failure}\n\
         repeat with: LEASEHOLD_PROPTEST_SEED={seed} cargo test -p leasehold-reference --test model random_logs",
        log.tight_bounds, log.level
    )
}

/// Differences show up only in rare combinations, which need hundreds of thousands of commands.
#[test]
fn state_machine_matches_reference_model_on_random_logs() {
    let commands = env_u64("LEASEHOLD_PROPTEST_COMMANDS").unwrap_or(DEFAULT_COMMAND_COUNT);
    let seeds: Vec<u64> = match env_u64("LEASEHOLD_PROPTEST_SEED") {
        Some(seed) => vec![seed],
        None => (0..THREAD_COUNT).map(|_| rand::random()).collect(),
    };
    let workers: Vec<_> = seeds
        .iter()
        .map(|seed| {
            (
                *seed,
                thread::spawn({
                    let seed = *seed;
                    move || run_seed(seed, commands / THREAD_COUNT)
                }),
            )
        })
        .collect();
    let mut coverage = Coverage::default();
    for (seed, worker) in workers {
        match worker.join() {
            Ok(worker) => coverage.merge(worker),
            Err(_) => panic!("the run with seed {seed} failed: see above"),
        }
    }
    println!("{coverage}");
    if commands >= DEFAULT_COMMAND_COUNT && seeds.len() > 1 {
        let missing = coverage.missing_labels(EXPECTED_LABELS);
        assert!(missing.is_empty(), "never happened: {missing:?}");
    }
}
