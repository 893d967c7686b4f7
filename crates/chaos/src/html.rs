//! Renders a report as one HTML page. It has no scripts, and loads nothing.

use leasehold_cli_support::output::escape_xml;
use std::time::Duration;

use leasehold_cli_support::output::sanitize;

use super::close_up::{self, CloseUp};
use super::report::{GROUP_COLUMNS, Report};
use super::timeline::{Hold, Target};
use super::verdict::{Outcome, count, seconds};

const WIDTH: f64 = 1_100.0;
const LEFT: f64 = 64.0;
const RIGHT_MARGIN: f64 = 24.0;
const TOP: f64 = 24.0;
const LANE_HEIGHT: f64 = 46.0;
const CHARACTER_WIDTH: f64 = 6.2;
/// The number of losses that get a marker and a close-up.
const CLOSE_UPS_MAX: usize = 20;

pub(super) fn render(report: &Report<'_>) -> String {
    let (run, verdict) = (report.run, &report.verdict);
    let mut close_ups = close_up::select(run, &verdict.losses, CLOSE_UPS_MAX);
    close_ups.sort_by_key(|close_up| close_up.loss.ran_at);
    let mut page = vec![format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
         <title>leasehold chaos, seed {}</title><style>{}</style><h1 class={:?}>{}</h1><p>{}.</p>",
        report.seed,
        include_str!("report.css"),
        verdict.outcome,
        escape_xml(&report.headline()),
        report.totals(),
    )];
    let row = |tag: &str, cells: [String; 5]| {
        format!("<tr>{}", cells.map(|cell| format!("<{tag}>{}", escape_xml(&cell))).concat())
    };
    let rows: String = report.group_rows().map(|cells| row("td", cells)).collect();
    page.push(format!("<table>{}{rows}</table>", row("th", GROUP_COLUMNS.map(str::to_lowercase))));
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
    let span = to.saturating_sub(from).as_secs_f64().max(0.001);
    let x =
        |time: Duration| LEFT + (WIDTH - LEFT - RIGHT_MARGIN) * time.min(to).saturating_sub(from).as_secs_f64() / span;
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
    if !from.is_zero() && lanes[copies..].iter().all(|lane| lane.fault_label_end == 0.0) {
        lanes.truncate(copies);
    }
    let height = TOP + LANE_HEIGHT * lanes.len() as f64;
    let mut svg = format!("<svg viewBox='0 0 {WIDTH} {height}' role=img aria-label=Timeline>");
    let magnitude = 10_f64.powf((span / 12.0).log10().floor());
    let step = [1.0, 2.0, 5.0, 10.0].map(|factor| factor * magnitude).into_iter().find(|step| span / step <= 12.0);
    let step = Duration::from_micros((step.unwrap_or(span) * 1e6).round() as u64);
    for tick in (from.div_duration_f64(step).ceil() as u32..).map(|index| step * index).take_while(|tick| *tick <= to) {
        let (x, time) = (x(tick), tick.as_micros() as f64 / 1e6);
        svg += &format!("<path class=grid d='M{x:.1} 18V{height}'/><text class=tick x={x:.1} y=12>{time} s</text>");
    }
    svg.extend(lanes.into_iter().map(|lane| lane.svg));
    let losses = (1..).zip(close_ups.iter().map(|close_up| close_up.loss));
    for (number, loss) in losses.filter(|(_, loss)| (from..=to).contains(&loss.ran_at)) {
        let (x, y) = (x(loss.ran_at), TOP + LANE_HEIGHT * (loss.copy - 1) as f64 + 23.0);
        let (class, verb) = if loss.was_frozen { ("loss", "resumes without") } else { ("uncertain", "loses") };
        svg += &format!(
            "<a href='#loss-{number}'><title>copy {} {verb} {}</title><circle class={class} cx={x:.1} cy={y} r='9'/>\
             <text class=number x={x:.1} y={}>{number}</text></a>",
            loss.copy,
            escape_xml(&loss.hold.label()),
            y + 4.0
        );
    }
    svg + "</svg>"
}

/// One row of a chart. It omits bars and labels that would overlap earlier ones.
struct Lane {
    svg: String,
    top: f64,
    /// Where the last hold, its label, and the last fault's label end.
    hold_end: f64,
    token_end: f64,
    fault_label_end: f64,
}

impl Lane {
    fn new(index: usize, name: &str) -> Self {
        let top = TOP + LANE_HEIGHT * index as f64;
        let svg = format!("<path class=grid d='M0 {top}H{WIDTH}'/><text class=lane y={}>{name}</text>", top + 27.0);
        Self { svg, top, hold_end: 0.0, token_end: 0.0, fault_label_end: 0.0 }
    }

    fn add_fault(&mut self, left: f64, right: f64, label: &str, title: &str) {
        self.bar("fault", left, right.max(left + 2.0), 1.0, title);
        if left >= self.fault_label_end {
            self.fault_label_end = self.label("fault-label", left, 12.0, label);
        }
    }

    fn add_hold(&mut self, left: f64, right: f64, hold: &Hold) {
        // A narrow bar is omitted if it adds no pixel. A wide one may lie within the hold of another lock.
        if right - left < 3.0 && right < self.hold_end + if hold.is_lost { 1.0 } else { 0.0 } {
            return;
        }
        let time = hold.ended.map_or("the end".to_owned(), seconds);
        let title = format!("{} from {} to {time}", hold.label(), seconds(hold.granted));
        let previous_end = std::mem::replace(&mut self.hold_end, right.max(left + 1.0));
        self.bar(if hold.is_lost { "lost" } else { "hold" }, left, self.hold_end, 16.0, &title);
        let label = format!("{} …{:04}", sanitize(&hold.lock), hold.token % 10_000);
        let width = CHARACTER_WIDTH * (label.chars().count() + 1) as f64;
        if right - left > width && left >= previous_end - 1.0 {
            self.label("inside", left, 27.0, &label);
        } else if left >= self.token_end && left < WIDTH - width {
            self.token_end = self.label("token", left, 42.0, &label) + 20.0;
        }
    }

    fn bar(&mut self, class: &str, left: f64, right: f64, inset: f64, title: &str) {
        let (width, y, height, title) = (right - left, self.top + inset, LANE_HEIGHT - 2.0 * inset, escape_xml(title));
        self.svg += &format!(
            "<rect class={class} x={left:.1} y={y} width={width:.1} height={height}><title>{title}</title></rect>"
        );
    }

    /// Returns where the label ends.
    fn label(&mut self, class: &str, left: f64, baseline: f64, text: &str) -> f64 {
        self.svg +=
            &format!("<text class={class} x={:.1} y={}>{}</text>", left + 2.0, self.top + baseline, escape_xml(text));
        left + CHARACTER_WIDTH * (text.chars().count() + 1) as f64
    }
}

fn timed(time: Duration, text: &str) -> String {
    format!("{:>10}  {text}", seconds(time))
}

fn pre(lines: impl Iterator<Item: AsRef<str>>) -> String {
    format!("<pre>{}</pre>", lines.map(|line| escape_xml(line.as_ref()) + "\n").collect::<String>())
}
