//! Renders the verdict of `cluster.sh check` as one HTML page, with a lane for each node.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_checker::workload::Probes;
use leasehold_command_io::output::escape_xml;

use super::report::{CHECK_COLUMNS, check_rows, describe_violation, examples, totals};
use super::verdict::{Run, Verdict, has_result, since_start, time_of};
use crate::chart::{Lane, TimeAxis, page_head, pre, table, timed};
use crate::verdict::{count, seconds};

/// The number of intervals into which a node's operations are grouped, unless that makes them too short to hold any.
const INTERVALS_MAX: u32 = 250;
const INTERVAL_MIN: Duration = Duration::from_millis(200);

pub(super) fn render(run: &Run, verdict: &Verdict) -> String {
    let mut page = vec![page_head("cluster.sh check", verdict.outcome, &verdict.headline())];
    page.push(format!("<p>{}.</p>", totals(run, verdict).join(". ")));
    page.push(table(CHECK_COLUMNS, check_rows(verdict)));
    page.push(chart(run, verdict));
    page.push(
        "<p class=legend><i class=hold></i>the node serves <i class=lost></i>it fails calls, or the cluster pauses \
         <i class=fault></i>fault <i class=loss></i>violation<br>Point at a bar for details.</p>"
            .to_owned(),
    );
    for (number, (name, violation)) in (1..).zip(examples(verdict)) {
        let lines = pre(describe_violation(violation).iter());
        page.push(format!("<h3 id=loss-{number}>{number}. A violation of “{}”</h3>{lines}", escape_xml(name)));
    }
    let faults = run.faults.iter().map(|fault| timed(fault.spans[0].1.start, &fault.text));
    let end = timed(run.command.end, "the command has exited, and all faults end");
    page.push(format!("<h2>{}</h2>{}</html>\n", count(run.faults.len() as u64, "fault"), pre(faults.chain([end]))));
    page.join("\n")
}

fn chart(run: &Run, verdict: &Verdict) -> String {
    let axis = TimeAxis { from: Duration::ZERO, to: run.ended };
    let names = ["cluster".to_owned()].into_iter().chain((1..=run.nodes.len()).map(|node| format!("node {node}")));
    let mut lanes: Vec<Lane> = names.enumerate().map(|(index, name)| Lane::new(index, &name)).collect();
    let pause = &verdict.longest_pause;
    let title = format!("the longest pause, from {} to {}", seconds(pause.start), seconds(pause.end));
    lanes[0].bar("lost", axis.x(pause.start), axis.x(pause.end), 16.0, &title);
    for fault in &run.faults {
        for (node, span) in &fault.spans {
            lanes[*node as usize].add_fault(
                axis.x(span.start),
                axis.x(span.end),
                &fault.text,
                &timed(span.start, &fault.text),
            );
        }
    }
    let interval = (run.ended / INTERVALS_MAX).max(INTERVAL_MIN);
    for ((node, index), (served, failed)) in count_probe_calls(run, interval) {
        let (from, class) = (interval * index, if served > 0 { "hold" } else { "lost" });
        let title = format!("from {}: {served} operations got a result, {failed} did not", seconds(from));
        lanes[node as usize].bar(class, axis.x(from), axis.x(from + interval), 16.0, &title);
    }
    for (number, (name, violation)) in (1..).zip(examples(verdict)) {
        lanes[0].add_marker("loss", axis.x(time_of(violation).unwrap_or(run.ended)), number, name);
    }
    axis.draw(lanes)
}

/// Counts the calls with and without a result, for each node and interval.
fn count_probe_calls(run: &Run, interval: Duration) -> BTreeMap<(u64, u32), (u32, u32)> {
    let mut counts: BTreeMap<_, (u32, u32)> = BTreeMap::new();
    for call in run.history.records.iter().filter(|call| call.is_api_call()) {
        let time = since_start(call.completed_at.unwrap_or(call.invoked_at));
        let Some(node) = Probes::node_of(call.worker).filter(|_| time < run.ended) else { continue };
        let (served, failed) = counts.entry((node, time.div_duration_f64(interval) as u32)).or_default();
        *(if has_result(call) { served } else { failed }) += 1;
    }
    counts
}
