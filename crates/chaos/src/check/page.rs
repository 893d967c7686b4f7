//! Renders the verdict of `cluster.sh check` as one HTML page.
//!
//! Each node, fault and violation has a row of its own, with its text above its bars, so nothing can hide anything
//! else. All positions are percentages, so the text keeps its size on a narrow screen.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use leasehold_checker::workload::Probes;
use leasehold_command_io::output::escape_xml;

use super::report::{
    API_COLUMNS, CHECK_COLUMNS, api_rows, cause_lines, check_rows, describe_exit, describe_pause, describe_violation,
    examples, totals,
};
use super::run::{Run, has_result, length, since_start};
use super::verdict::{Verdict, time_of};
use crate::chart::{TimeAxis, page_head, pre, table, timed};
use crate::verdict::{count, seconds};

/// The number of intervals into which a node's operations are grouped, unless that makes them too short to hold any.
const INTERVALS_MAX: u32 = 250;
const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// As many as fit on a phone.
const TICKS_MAX: f64 = 8.0;
const LEGEND: &str = "<p class=legend><span><i class=hold></i>serves</span> <span><i class=lost></i>does not serve</span> \
    <span><i class=leader></i>leader</span> <span><i class=active></i>fault</span> <span><i class=pause></i>pause</span> \
    <span><i class=loss></i>violation</span> <span><i class=uncertain></i>expected exit</span></p>";

pub(super) fn render(run: &Run, verdict: &Verdict) -> String {
    let mut page = vec![page_head("cluster.sh check", verdict.outcome, &verdict.headline())];
    page.push(format!("<p>{}.</p>", totals(run, verdict).join(". ")));
    page.push(table(CHECK_COLUMNS, check_rows(verdict)));
    page.push(format!("<h2>Timeline</h2>{LEGEND}{}", chart(run, verdict)));
    for (number, (name, violation)) in (1..).zip(examples(verdict)) {
        let lines = pre(describe_violation(violation).iter());
        page.push(format!("<h3 id=violation-{number}>A violation of “{}”</h3>{lines}", escape_xml(name)));
    }
    for (number, exit) in (1..).zip(&run.exits) {
        page.push(format!("<h3 id=exit-{number}>{}</h3>{}", describe_exit(exit), pre(exit.log_tail.lines())));
    }
    let leaders =
        run.leaders.iter().map(|(node, span)| timed(span.start, &format!("node {node}, until {}", seconds(span.end))));
    page.push(format!("<h2>Leaders</h2>{}", pre(leaders)));
    page.push(format!("<h2>Operations</h2>{}", table(API_COLUMNS, api_rows(run))));
    if cause_lines(run).next().is_some() {
        page.push(format!("<p>Without a result:</p>{}", pre(cause_lines(run))));
    }
    page.join("\n") + "</html>\n"
}

fn chart(run: &Run, verdict: &Verdict) -> String {
    let mut chart = Chart { end: run.ended, rows: String::new(), lines: String::new() };
    for (number, (name, example)) in (1..).zip(examples(verdict)) {
        let time = time_of(example).unwrap_or(run.ended);
        let all = verdict.report.violations().iter().filter(|violation| violation.invariant == example.invariant);
        let marks = all.map(|violation| chart.mark("loss", time_of(violation).unwrap_or(run.ended))).collect();
        let label = format!("<a href=#violation-{number}>Violation of “{}”</a> at {}", escape_xml(name), seconds(time));
        chart.add_row(&label, Row { shapes: marks, height: 12 });
        chart.add_line("violation", time);
    }
    for (number, exit) in (1..).zip(&run.exits).filter(|(_, exit)| exit.explanation.is_none()) {
        let label = format!("<a href=#exit-{number}>Exit of node {}</a> at {}", exit.node, seconds(exit.at));
        chart.add_row(&label, Row { shapes: chart.mark("loss", exit.at), height: 12 });
        chart.add_line("violation", exit.at);
    }
    let interval = (run.ended / INTERVALS_MAX).max(INTERVAL_MIN);
    let calls = count_probe_calls(run, interval);
    for node in 1..=run.nodes.len() as u64 {
        let mut row = Row { shapes: String::new(), height: 17 };
        for wait in run.write_waits[node as usize - 1].iter().filter(|wait| length(wait) >= interval) {
            row.shapes += &chart.bar("lost", wait, 6..16, "a write is outstanding, or has failed");
        }
        for ((_, index), served) in calls.range((node, 0)..(node + 1, 0)) {
            let (from, title) = (interval * *index, format!("{} got a result", count(*served, "operation")));
            row.shapes += &chart.bar("hold", &(from..from + interval), 6..16, &title);
        }
        for (_, span) in run.leaders.iter().filter(|(leader, _)| *leader == node) {
            row.shapes += &chart.bar("leader", span, 0..5, "leader");
        }
        add_faults(&chart, run, node, &mut row);
        for exit in run.exits.iter().filter(|exit| exit.node == node) {
            row.shapes += &chart.mark(if exit.explanation.is_some() { "uncertain" } else { "loss" }, exit.at);
        }
        chart.add_row(&format!("<b>node {node}</b>"), row);
    }
    for (index, fault) in run.faults.iter().enumerate() {
        let (span, pause) = (fault.span(), &verdict.fault_pauses[index]);
        let label = format!(
            "<b>{}</b> {}, pause {}",
            escape_xml(&fault.text),
            describe_span(&span),
            describe_pause(run, verdict, index)
        );
        let shapes = chart.bar("active", &span, 0..10, &fault.text) + &chart.bar("pause", pause, 2..8, "pause");
        chart.add_row(&label, Row { shapes, height: 10 });
    }
    let pause = &verdict.longest_pause;
    let label = format!("<b>longest pause</b> {} at {}", seconds(length(pause)), seconds(pause.start));
    chart.add_row(&label, Row { shapes: chart.bar("pause", pause, 0..6, "pause"), height: 6 });
    let label =
        format!("<b>your command</b> {}; all faults end at {}", describe_span(&run.command), seconds(run.faults_ended));
    chart.add_row(&label, Row { shapes: chart.bar("command", &run.command, 0..6, "your command"), height: 6 });
    chart.add_line("end", run.faults_ended);
    chart.draw()
}

/// Adds a strip for each of the node's faults, below any that it overlaps.
fn add_faults(chart: &Chart, run: &Run, node: u64, row: &mut Row) {
    const STRIP_HEIGHT: usize = 5;
    let (top, mut level_ends) = (row.height, Vec::new());
    for fault in &run.faults {
        let Some((_, span)) = fault.spans.iter().find(|(id, _)| *id == node) else { continue };
        let level = level_ends.iter().position(|end| *end <= span.start).unwrap_or(level_ends.len());
        level_ends.resize(level_ends.len().max(level + 1), Duration::ZERO);
        level_ends[level] = span.end;
        let y = top + level * STRIP_HEIGHT;
        row.shapes += &chart.bar("active", span, y..y + STRIP_HEIGHT - 1, &fault.text);
    }
    row.height += level_ends.len() * STRIP_HEIGHT;
}

/// Counts the calls with a result, for each node and interval.
fn count_probe_calls(run: &Run, interval: Duration) -> BTreeMap<(u64, u32), u64> {
    let mut counts = BTreeMap::new();
    for call in run.operations().filter(|call| has_result(call)) {
        let time = since_start(call.completed_at.unwrap_or(call.invoked_at));
        let Some(node) = Probes::node_of(call.worker).filter(|_| time < run.ended) else { continue };
        *counts.entry((node, time.div_duration_f64(interval) as u32)).or_default() += 1;
    }
    counts
}

fn describe_span(span: &Range<Duration>) -> String {
    format!("{} to {}", seconds(span.start), seconds(span.end))
}

struct Row {
    /// As SVG.
    shapes: String,
    /// In pixels.
    height: usize,
}

struct Chart {
    /// The time at the right edge.
    end: Duration,
    rows: String,
    /// The vertical lines that cross all rows.
    lines: String,
}

impl Chart {
    fn percent(&self, time: Duration) -> f64 {
        100.0 * time.min(self.end).div_duration_f64(self.end)
    }

    fn bar(&self, class: &str, span: &Range<Duration>, pixels: Range<usize>, title: &str) -> String {
        /// About a pixel on a phone.
        const WIDTH_MIN: f64 = 0.25;
        let left = self.percent(span.start);
        format!(
            "<rect class={class} x={left:.2}% width={:.2}% y={} height={}><title>{}: {}</title></rect>",
            (self.percent(span.end) - left).max(WIDTH_MIN),
            pixels.start,
            pixels.len(),
            describe_span(span),
            escape_xml(title)
        )
    }

    fn mark(&self, class: &str, time: Duration) -> String {
        format!(
            "<circle class={class} cx={:.2}% cy=6 r=5><title>{}</title></circle>",
            self.percent(time),
            seconds(time)
        )
    }

    /// `label` is HTML.
    fn add_row(&mut self, label: &str, Row { shapes, height }: Row) {
        self.rows += &format!("<div class=row><span>{label}</span><svg height={height}>{shapes}</svg></div>\n");
    }

    fn add_line(&mut self, class: &str, time: Duration) {
        self.lines += &format!("<line class={class} x1={0:.2}% x2={0:.2}% y2='100%'/>", self.percent(time));
    }

    fn draw(mut self) -> String {
        let mut labels = String::new();
        for (tick, label) in (TimeAxis { from: Duration::ZERO, to: self.end }).ticks(TICKS_MAX) {
            labels += &format!("<text class=tick x={:.2}% y=14>{label}</text>", self.percent(tick));
            self.add_line("grid", tick);
        }
        let Self { rows, lines, .. } = self;
        format!("<div class=rows><svg class=axis height=20>{labels}</svg><svg class=lines>{lines}</svg>\n{rows}</div>")
    }
}
