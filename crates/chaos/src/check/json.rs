//! Presents the verdict of `cluster.sh check` as one JSON object, with the field names of `leasehold chaos`.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::{print_json, to_millis};
use serde_json::{Value, json};

use super::Files;
use super::operations::{count_by_api, count_by_cause};
use super::report::{describe_violation, examples};
use super::run::{Run, length};
use super::verdict::{Verdict, time_of};

pub(super) fn print(run: &Run, verdict: &Verdict, files: &Files) -> Result<(), Failure> {
    let faults = run.faults.iter().zip(&verdict.fault_pauses).map(|(fault, pause)| {
        let (span, nodes) = (fault.span(), fault.spans.iter().map(|(node, _)| *node).collect::<Vec<_>>());
        json!({
            "fault": fault.text, "nodes": nodes, "started_ms": to_millis(span.start), "ended_ms": to_millis(span.end),
            "acted": fault.has_acted(run), "pause": pause_to_json(pause),
        })
    });
    let leaders = run.leaders.iter().map(
        |(node, span)| json!({ "node": node, "started_ms": to_millis(span.start), "ended_ms": to_millis(span.end) }),
    );
    let exits = run.exits.iter().map(|exit| {
        let log: Vec<_> = exit.log_tail.lines().collect();
        json!({ "node": exit.node, "at_ms": to_millis(exit.at), "explanation": exit.explanation, "log": log })
    });
    let violations = examples(verdict).map(|(name, violation)| {
        json!({ "check": name, "at_ms": time_of(violation).map(to_millis), "lines": describe_violation(violation) })
    });
    print_json(&json!({
        "result": verdict.outcome, "reason": verdict.reason, "duration_ms": to_millis(run.ended),
        "nodes": run.nodes.len(), "operations": run.operations().count(),
        "apis": count_by_api(run).collect::<Vec<_>>(), "without_result": count_by_cause(run),
        "faults": faults.collect::<Vec<_>>(), "longest_pause": pause_to_json(&verdict.longest_pause),
        "leaders": leaders.collect::<Vec<_>>(), "exits": exits.collect::<Vec<_>>(),
        "checks": verdict.checks, "violations": violations.collect::<Vec<_>>(),
        "report": files.timeline.as_deref().map(Path::to_string_lossy),
        "history": files.history.as_deref().map(Path::to_string_lossy),
    }))
    .map(drop)
}

fn pause_to_json(pause: &Range<Duration>) -> Value {
    json!({ "started_ms": to_millis(pause.start), "duration_ms": to_millis(length(pause)) })
}
