//! Renders a report as one HTML page. It has no scripts, and loads nothing.

use std::time::Duration;

use leasehold_command_io::output::escape_xml;

use super::chart::{Lane, TimeAxis, page_head, pre, table, timed};
use super::close_up::{self, CloseUp};
use super::report::{GROUP_COLUMNS, Report};
use super::timeline::Target;
use super::verdict::{Outcome, count, seconds};

/// The number of losses that get a marker and a close-up.
const CLOSE_UPS_MAX: usize = 20;

pub(super) fn render(report: &Report<'_>) -> String {
    let (run, verdict) = (report.run, &report.verdict);
    let mut close_ups = close_up::select(run, &verdict.losses, CLOSE_UPS_MAX);
    close_ups.sort_by_key(|close_up| close_up.loss.ran_at);
    let mut page =
        vec![page_head(&format!("leasehold chaos, seed {}", report.seed), verdict.outcome, &report.headline())];
    page.push(format!("<p>{}.</p>", report.totals()));
    page.push(table(GROUP_COLUMNS, report.group_rows()));
    page.extend(run.check.iter().filter(|check| !check.output.is_empty()).map(|check| pre(check.output.iter())));
    page.extend(
        verdict.warnings.iter().map(|warning| format!("<p class=warning>Warning: {}</p>", escape_xml(warning))),
    );
    page.push(chart(report, &close_ups, Duration::ZERO, run.stopped));
    page.push(
        "<p class=legend><i class=hold></i>hold <i class=lost></i>lost hold <i class=fault></i>fault \
         <i class=loss></i>a frozen copy resumes without its lock <i class=uncertain></i>a lease ends while its \
         copy runs, which may have stopped its work.<br>Click a circle for a close-up, or point at a bar for details.</p>"
            .to_owned(),
    );
    if run.timeline.dropped_up_to > 0 {
        page.push("<p>This run had too many holds to show: the earliest ones are omitted.</p>".to_owned());
    }
    let (advice, open) = (report.advice(), if verdict.outcome == Outcome::Failed { "" } else { " open" });
    if !advice.is_empty() {
        let text = pre([advice.join("\n\n")].into_iter());
        page.push(format!("<details{open}><summary>What to do next</summary>{text}</details>"));
    }
    if !close_ups.is_empty() {
        page.push(format!("<h2>Lost locks: {} of {}</h2>", close_ups.len(), verdict.losses.len()));
    }
    page.extend((0..close_ups.len()).map(|index| render_close_up(report, &close_ups, index)));
    let faults = pre(run.timeline.faults.iter().map(|fault| timed(fault.started, &fault.description)));
    let summary = count(run.timeline.faults.len() as u64, "fault");
    page.push(format!("<h2>Faults</h2><details><summary>{summary}</summary>{faults}</details>"));
    page.push("<h2>Output</h2>".to_owned());
    for (copy, record) in run.timeline.copy_records() {
        let exits = record.executions.iter().filter_map(|execution| execution.exit);
        let mut lines: Vec<_> = exits.map(|(time, code)| (time, format!("(exit code {code})"))).collect();
        lines.extend(record.lines.iter().cloned());
        lines.sort_by_key(|(time, _)| *time);
        page.push(format!(
            "<details><summary>Copy {copy}: {}, {}, {} omitted</summary>{}</details>",
            count(record.executions.len() as u64, "start"),
            count(record.lines.len() as u64, "line"),
            record.omitted_lines,
            pre(lines.iter().map(|(time, line)| timed(*time, line)))
        ));
    }
    page.push(format!("<h2>Repeat this run</h2>{}</html>\n", pre([report.command.text()].into_iter())));
    page.join("\n")
}

fn render_close_up(report: &Report<'_>, close_ups: &[CloseUp<'_>], index: usize) -> String {
    let (CloseUp { loss, events }, number) = (&close_ups[index], index + 1);
    let rows = events.iter().map(|event| {
        let class = if event.is_output { "output" } else { "event" };
        format!("<span class={class}>{}</span>\n", escape_xml(&timed(event.time, &event.text)))
    });
    let from = loss.fault.map_or(loss.hold.granted, |fault| fault.started);
    let to = events.last().map_or(loss.ran_at, |event| event.time);
    let margin = (to.saturating_sub(from) / 8).max(Duration::from_millis(50));
    format!(
        "<h3 id=loss-{number}>{number}. Copy {} at {}</h3>{}<pre>{}</pre>",
        loss.copy,
        seconds(loss.ran_at),
        chart(report, close_ups, from.saturating_sub(margin), to + margin),
        rows.collect::<String>()
    )
}

/// Draws the lanes of the copies and the nodes between two times.
fn chart(report: &Report<'_>, close_ups: &[CloseUp<'_>], from: Duration, to: Duration) -> String {
    let (run, timeline) = (report.run, report.run.timeline);
    let copies = timeline.copies.len() - 1;
    let axis = TimeAxis { from, to };
    let x = |time| axis.x(time);
    let names =
        (1..=copies).map(|copy| format!("copy {copy}")).chain((1..=report.nodes).map(|id| format!("node {id}")));
    let mut lanes: Vec<Lane> = names.enumerate().map(|(index, name)| Lane::new(index, &name)).collect();
    for fault in timeline.faults.iter().filter(|fault| fault.started <= to && run.end_of(fault) >= from) {
        let indexes = match &fault.target {
            Target::Holder { copy, .. } => vec![copy - 1],
            Target::Nodes(nodes) => nodes.iter().map(|id| copies + *id as usize - 1).collect(),
        };
        let (name, title) = (fault.kind.name(), timed(fault.started, &fault.description));
        let label = name.strip_suffix("-holder").or(name.strip_suffix("-node")).unwrap_or(name);
        for index in indexes {
            lanes[index].add_fault(x(fault.started), x(run.end_of(fault)), label, &title);
        }
    }
    for hold in timeline.holds.values().filter(|hold| hold.overlaps(from, to)) {
        let Some(copy) = hold.copy() else { continue };
        lanes[copy - 1].add_hold(x(hold.granted), x(hold.ended.unwrap_or(to)), hold);
    }
    // A close-up omits the nodes unless a fault hit one.
    if !from.is_zero() && lanes[copies..].iter().all(|lane| !lane.has_fault()) {
        lanes.truncate(copies);
    }
    let losses = (1..).zip(close_ups.iter().map(|close_up| close_up.loss));
    for (number, loss) in losses.filter(|(_, loss)| (from..=to).contains(&loss.ran_at)) {
        let (class, verb) = if loss.was_frozen { ("loss", "resumes without") } else { ("uncertain", "loses") };
        let title = format!("copy {} {verb} {}", loss.copy, loss.hold.label());
        lanes[loss.copy - 1].add_marker(class, x(loss.ran_at), number, &title);
    }
    axis.draw(lanes)
}
