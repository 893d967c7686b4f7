//! The output of all commands that compare the two sides.

use std::time::Duration;

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::{self, format_duration_ms, print_result, to_millis};
use serde::Serialize;

use super::args::CopyArgs;
use super::plan::{Plan, Problem};
use super::{Side, rejected};

#[derive(Debug, Serialize)]
struct Report {
    dry_run: bool,
    locks: usize,
    /// Locks that are removed from the target.
    removed: usize,
    /// Locks that only the target has, and that stay there.
    leftovers: usize,
    counters: usize,
    /// Predicted in a dry run.
    duration_ms: u64,
    problems: Vec<Problem>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Predicted,
    Copied,
    /// The target already owned the locks.
    Unnecessary,
}

/// Prints a plan, and fails if it has problems. The `skipped` Redis servers do not fail it. They have had a warning on
/// stderr, so only JSON lists them.
pub(super) fn print(
    args: &CopyArgs,
    to: Side,
    plan: &Plan,
    skipped: &[String],
    progress: Progress,
    duration: Duration,
) -> Result<(), Failure> {
    let reason = "is unreachable and was skipped, so it may grant locks if it returns: remove it from the proxy";
    let skipped = skipped.iter().map(|address| Problem::new(address.as_bytes(), reason));
    let report = Report {
        dry_run: args.dry_run,
        locks: plan.puts.len(),
        removed: plan.removals.len(),
        leftovers: plan.leftovers.len(),
        counters: plan.counters,
        duration_ms: to_millis(duration),
        problems: plan.problems.iter().cloned().chain(skipped).collect(),
    };
    print_result(args.output.output, &report, || match progress {
        _ if !plan.problems.is_empty() => {
            output::print_table(["KEY", "PROBLEM"], plan.problems.iter().map(Problem::row))
        }
        Progress::Copied => print_summary(&report, "copied", &format!("{to} in ")),
        Progress::Predicted => {
            print_summary(&report, "would copy", &format!("{to} in about "));
            // On Redis, cached data can look like a lock, so the operator must be able to check these keys.
            for (key, _) in &plan.removals {
                output::print_output(&output::sanitize(&format!("would remove {:?}", String::from_utf8_lossy(key))));
            }
        }
        Progress::Unnecessary => drop(output::print_output(&format!("nothing to copy: {to} owns the locks"))),
    })?;
    if plan.problems.is_empty() {
        Ok(())
    } else {
        Err(rejected("nothing was copied: resolve the listed problems first"))
    }
}

fn print_summary(report: &Report, verb: &str, target: &str) {
    let &Report { locks, removed, leftovers, counters, duration_ms, .. } = report;
    let noun = if locks == 1 { "lock" } else { "locks" };
    output::print_output(&format!("{verb} {locks} {noun} to {target}{}", format_duration_ms(duration_ms)));
    for (label, count) in [
        ("fencing counters", counters),
        ("outdated locks at the target", removed),
        ("locks that only the target has (--replace removes them)", leftovers),
    ] {
        if count > 0 {
            output::print_output(&format!("{label}: {count}"));
        }
    }
}
