//! Presents the verdict of `cluster.sh check` as text.

use leasehold_checker::checks::Violation;
use leasehold_checker::history::{Api, Call, Mode, Record, Response};
use leasehold_checker::workload::Probes;
use leasehold_command_io::output::{format_duration_ms, print_output, print_table, sanitize};

use super::Files;
use super::exits::NodeExit;
use super::operations::{CauseCount, count_by_api, count_by_cause};
use super::run::{Run, has_result, length, since_start};
use super::verdict::{CHECKS, Verdict, time_of};
use crate::verdict::{count, seconds};

pub(super) const CHECK_COLUMNS: [&str; 3] = ["CHECK", "CASES", "RESULT"];
pub(super) const API_COLUMNS: [&str; 4] = ["API", "OPERATIONS", "GRANTS", "WITHOUT RESULT"];
const FAULT_COLUMNS: [&str; 4] = ["FAULT", "FROM", "TO", "LONGEST PAUSE"];
/// One cause usually violates several invariants. The timeline has an example for each.
const PRINTED_VIOLATIONS_MAX: usize = 2;
/// A node that cannot start exits again after each attempt. The timeline has all logs.
const PRINTED_LOGS_MAX: usize = 2;

pub(super) fn print(run: &Run, verdict: &Verdict, files: &Files) {
    print_output(&format!("\n{}\n", totals(run, verdict).join("\n")));
    print_table(API_COLUMNS, api_rows(run));
    let causes: Vec<_> = cause_lines(run).collect();
    if !causes.is_empty() {
        print_output(&format!("\nWithout a result:\n{}", causes.join("\n")));
    }
    if !run.faults.is_empty() {
        print_output("");
        let rows = run.faults.iter().enumerate().map(|(index, fault)| {
            let span = fault.span();
            [fault.text.clone(), seconds(span.start), seconds(span.end), describe_pause(run, verdict, index)]
        });
        print_table(FAULT_COLUMNS, rows);
    }
    print_output("");
    print_table(CHECK_COLUMNS, check_rows(verdict));
    for (name, violation) in examples(verdict).take(PRINTED_VIOLATIONS_MAX) {
        print_output(&format!("\nA violation of {name:?}:\n  {}", describe_violation(violation).join("\n  ")));
    }
    for exit in run.unexplained_exits().take(PRINTED_LOGS_MAX) {
        let log = exit.log_tail.replace('\n', "\n  ");
        print_output(&format!("\n{}. Its log ends with:\n  {log}", describe_exit(exit)));
    }
    print_output("");
    for exit in run.exits.iter().filter(|exit| exit.explanation.is_some()) {
        print_output(&describe_exit(exit));
    }
    for (name, path) in [("Timeline", &files.timeline), ("All operations", &files.history)] {
        if let Some(path) = path {
            print_output(&format!("{name}: {}", path.display()));
        }
    }
    print_output(&verdict.headline());
}

pub(super) fn totals(run: &Run, verdict: &Verdict) -> [String; 2] {
    let without_result = run.operations().filter(|call| !has_result(call)).count();
    let pause = &verdict.longest_pause;
    [
        format!(
            "{} on {} in {:.0} s, under {}; {without_result} without a result",
            count(run.operations().count() as u64, "operation"),
            count(run.nodes.len() as u64, "node"),
            run.ended.as_secs_f64(),
            count(run.faults.iter().filter(|fault| fault.has_acted(run)).count() as u64, "fault"),
        ),
        format!("Longest pause: {}, beginning at {}", seconds(length(pause)), seconds(pause.start)),
    ]
}

/// Returns the rows of the table with [`API_COLUMNS`].
pub(super) fn api_rows(run: &Run) -> impl Iterator<Item = [String; 4]> {
    count_by_api(run).map(|counts| {
        [
            counts.api.to_owned(),
            counts.operations.to_string(),
            counts.grants.to_string(),
            counts.without_result.to_string(),
        ]
    })
}

/// Returns a line for each cause of operations without a result.
pub(super) fn cause_lines(run: &Run) -> impl Iterator<Item = String> {
    let line = |count: CauseCount<'_>| format!("{:>6}  {}", count.operations, sanitize(count.message));
    count_by_cause(run).into_iter().map(line)
}

/// Returns the rows of the table with [`CHECK_COLUMNS`].
pub(super) fn check_rows(verdict: &Verdict) -> impl Iterator<Item = [String; 3]> {
    verdict.checks.iter().map(|check| {
        let result = match (check.cases, check.violations) {
            (_, 1..) => count(check.violations as u64, "violation"),
            _ if check.cut_short => "cut short".to_owned(),
            (0, _) => "not checked".to_owned(),
            _ => "ok".to_owned(),
        };
        [check.name.to_owned(), check.cases.to_string(), result]
    })
}

/// Returns the length of the longest pause of the fault at this index.
pub(super) fn describe_pause(run: &Run, verdict: &Verdict, index: usize) -> String {
    let remark = if run.faults[index].has_acted(run) { "" } else { " (the fault was too short to count)" };
    format!("{}{remark}", seconds(length(&verdict.fault_pauses[index])))
}

pub(super) fn describe_exit(exit: &NodeExit) -> String {
    let cause =
        exit.explanation.map_or(", and no fault explains that".to_owned(), |cause| format!(", because {cause}"));
    format!("Node {} exited at {}{cause}", exit.node, seconds(exit.at))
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
        let api = if call.api == Api::LockService { String::new() } else { format!(" ({})", call.api.name()) };
        format!("{sent:>10} to {end:>9}  {client}{api}: {}", describe_call(call))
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
        Response::Read { revision, holders, .. } if holders.is_empty() => format!("free, at revision {revision}"),
        Response::Read { revision, holders, .. } => {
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
        Response::Waiting => "still waiting".to_owned(),
        Response::WaitEnded => "timed out in the queue".to_owned(),
        Response::Unknown => "outcome unknown".to_owned(),
        Response::Failed { error, .. } => format!("error {error}"),
    }
}
