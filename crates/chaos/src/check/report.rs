//! Presents the verdict of `cluster.sh check` as text.

use std::io;
use std::path::PathBuf;

use leasehold_checker::checks::{Invariant, Violation};
use leasehold_checker::history::{Call, Mode, Record, Response};
use leasehold_checker::workload::Probes;
use leasehold_command_io::output::{format_duration_ms, print_notice, print_output, print_table};

use super::verdict::{CHECKS, Run, Verdict, has_result, since_start, time_of};
use crate::verdict::{count, seconds};

pub(super) const CHECK_COLUMNS: [&str; 3] = ["CHECK", "CASES", "RESULT"];
/// One cause usually violates several invariants. The timeline has an example for each.
const PRINTED_VIOLATIONS_MAX: usize = 2;

pub(super) fn print(run: &Run, verdict: &Verdict, files: &[(&str, io::Result<PathBuf>)]) {
    print_output(&format!("\n{}\n", totals(run, verdict).join("\n")));
    print_table(CHECK_COLUMNS, check_rows(verdict));
    for (name, violation) in examples(verdict).take(PRINTED_VIOLATIONS_MAX) {
        print_output(&format!("\nA violation of {name:?}:\n  {}", describe_violation(violation).join("\n  ")));
    }
    print_output("");
    for (name, path) in files {
        match path {
            Ok(path) => drop(print_output(&format!("{name}: {}", path.display()))),
            Err(error) => print_notice(&format!("{name}: cannot write the file: {error}")),
        }
    }
    print_output(&verdict.headline());
}

pub(super) fn totals(run: &Run, verdict: &Verdict) -> [String; 2] {
    let operations = run.history.records.iter().filter(|call| call.is_api_call());
    let without_result = operations.clone().filter(|call| !has_result(call)).count();
    let pause = &verdict.longest_pause;
    [
        format!(
            "{} on {} in {:.0} s, under {}; {without_result} failed or got no response",
            count(operations.count() as u64, "operation"),
            count(run.nodes.len() as u64, "node"),
            run.ended.as_secs_f64(),
            count(run.faults.len() as u64, "fault"),
        ),
        format!(
            "Longest pause: {}, beginning at {}",
            seconds(pause.end.saturating_sub(pause.start)),
            seconds(pause.start)
        ),
    ]
}

/// Returns the rows of the table with [`CHECK_COLUMNS`].
pub(super) fn check_rows(verdict: &Verdict) -> impl Iterator<Item = [String; 3]> {
    CHECKS.iter().map(|&(invariant, name)| {
        let (cases, violations) = (verdict.report.checked_count(invariant), verdict.report.violated_count(invariant));
        let is_cut_short = invariant == Invariant::Linearizable && !verdict.report.undecided_locks().is_empty();
        let result = match (cases, violations) {
            (_, 1..) => count(violations as u64, "violation"),
            _ if is_cut_short => "cut short".to_owned(),
            (0, _) => "not checked".to_owned(),
            _ => "ok".to_owned(),
        };
        [name.to_owned(), cases.to_string(), result]
    })
}

/// Returns the name of each violated check, with the earliest of its listed violations.
pub(super) fn examples(verdict: &Verdict) -> impl Iterator<Item = (&'static str, &Violation)> {
    CHECKS.iter().filter_map(|&(invariant, name)| {
        let violations = verdict.report.violations().iter().filter(|violation| violation.invariant == invariant);
        Some((name, violations.min_by_key(|violation| time_of(violation))?))
    })
}

/// Returns the message, and a line for each operation that shows the violation.
pub(super) fn describe_violation(violation: &Violation) -> Vec<String> {
    let calls = violation.calls.iter().map(|call| {
        let client = Probes::node_of(call.worker)
            .map_or_else(|| format!("client {}", call.worker), |node| format!("client of node {node}"));
        let (sent, end) = (seconds(since_start(call.invoked_at)), call.completed_at.map(since_start));
        let end = end.map_or_else(|| "?".to_owned(), seconds);
        format!("{sent:>10} to {end:>9}  {client}: {}", describe_call(call))
    });
    [violation.message.replace("default/", "")].into_iter().chain(calls).collect()
}

fn describe_call(call: &Record) -> String {
    let lock = call.lock.strip_prefix("default/").unwrap_or(&call.lock);
    let request = match &call.call {
        Call::Acquire(acquire) => {
            let mode = match acquire.mode {
                Mode::Exclusive => "exclusive".to_owned(),
                Mode::Shared => "shared".to_owned(),
                Mode::Permits { permits, limit } => format!("{permits} of {limit} permits"),
            };
            let lease = match (acquire.replaces, &acquire.session) {
                (Some(token), _) => format!("in place of token {token}"),
                (None, Some(_)) => "in a session".to_owned(),
                (None, None) => format!("TTL {}", format_duration_ms(acquire.ttl_ms)),
            };
            format!("acquire {lock} ({mode}, {lease})")
        }
        Call::OpenSession(_) => "open the session".to_owned(),
        Call::Renew(renew) => {
            renew.token.map_or_else(|| "renew the session".to_owned(), |token| format!("renew token {token}"))
        }
        Call::Release(release) => format!("release token {}", release.token),
        Call::ForceRelease(release) => format!("force-release token {}", release.token),
        Call::CloseLease(_) => "close the lease".to_owned(),
        Call::SetValue { token, .. } => format!("set the value of token {token}"),
        Call::Cancel(_) => format!("cancel the acquire of {lock}"),
        Call::Get => format!("read {lock}"),
        Call::Wait { .. } => "wait".to_owned(),
        Call::AssumeHeld { token } => return format!("relies on token {token}"),
    };
    format!("{request} -> {}", describe_response(&call.response))
}

fn describe_response(response: &Response) -> String {
    match response {
        Response::Granted { token, .. } => format!("token {token}"),
        Response::Opened { left_ms } | Response::Renewed { left_ms } => {
            format!("valid for {}", format_duration_ms(*left_ms))
        }
        Response::Read { revision, holders } if holders.is_empty() => format!("free, at revision {revision}"),
        Response::Read { revision, holders } => {
            let tokens: Vec<_> = holders.iter().map(|holder| format!("token {}", holder.token)).collect();
            format!("held by {}, at revision {revision}", tokens.join(", "))
        }
        Response::Released(true) | Response::Closed(true) | Response::Cancelled | Response::ValueSet { .. } => {
            "done".to_owned()
        }
        Response::Released(false) | Response::Closed(false) | Response::LeaseGone | Response::Ended { .. } => {
            "had already ended".to_owned()
        }
        Response::Held => "denied".to_owned(),
        Response::Deadlock => "deadlock".to_owned(),
        Response::WaitEnded => "timed out in the queue".to_owned(),
        Response::Unknown => "outcome unknown".to_owned(),
        Response::Failed { error } => format!("error {error}"),
    }
}
