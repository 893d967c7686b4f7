//! The parts of the HTML pages of `leasehold chaos` and `cluster.sh check`.

use std::time::Duration;

use leasehold_command_io::output::{escape_xml, sanitize};

use super::timeline::Hold;
use super::verdict::{Outcome, seconds};

const WIDTH: f64 = 1_100.0;
const LEFT: f64 = 64.0;
const RIGHT_MARGIN: f64 = 24.0;
const TOP: f64 = 24.0;
const LANE_HEIGHT: f64 = 46.0;
const CHARACTER_WIDTH: f64 = 6.2;
const TICKS_MAX: f64 = 12.0;

/// The times at the left and right edges of a chart.
#[derive(Clone, Copy)]
pub(super) struct TimeAxis {
    pub(super) from: Duration,
    pub(super) to: Duration,
}

impl TimeAxis {
    pub(super) fn x(self, time: Duration) -> f64 {
        LEFT + (WIDTH - LEFT - RIGHT_MARGIN) * time.min(self.to).saturating_sub(self.from).as_secs_f64() / self.span_s()
    }

    /// Returns the chart with these lanes, as SVG.
    pub(super) fn draw(self, lanes: Vec<Lane>) -> String {
        let height = TOP + LANE_HEIGHT * lanes.len() as f64;
        let mut svg = format!("<div class=wide><svg viewBox='0 0 {WIDTH} {height}' role=img aria-label=Timeline>");
        for (tick, label) in self.ticks(TICKS_MAX) {
            let x = self.x(tick);
            svg += &format!("<path class=grid d='M{x:.1} 18V{height}'/><text class=tick x={x:.1} y=12>{label}</text>");
        }
        svg.extend(lanes.into_iter().map(|lane| lane.svg));
        svg + "</svg></div>"
    }

    /// Returns round times that divide the axis into at most this many steps, each with its label.
    pub(super) fn ticks(self, steps_max: f64) -> impl Iterator<Item = (Duration, String)> {
        let (Self { from, to }, span) = (self, self.span_s());
        let magnitude = 10_f64.powf((span / steps_max).log10().floor());
        let step =
            [1.0, 2.0, 5.0, 10.0].map(|factor| factor * magnitude).into_iter().find(|step| span / step <= steps_max);
        let step = Duration::from_micros((step.unwrap_or(span) * 1e6).round() as u64);
        let ticks = (from.div_duration_f64(step).ceil() as u32..).map(move |index| step * index);
        ticks.take_while(move |tick| *tick <= to).map(|tick| (tick, format!("{} s", tick.as_micros() as f64 / 1e6)))
    }

    fn span_s(self) -> f64 {
        self.to.saturating_sub(self.from).as_secs_f64().max(0.001)
    }
}

/// One row of a chart. It omits bars and labels that would overlap earlier ones.
pub(super) struct Lane {
    svg: String,
    top: f64,
    /// Where the last hold, its label, and the last fault's label end.
    hold_end: f64,
    token_end: f64,
    fault_label_end: f64,
}

impl Lane {
    pub(super) fn new(index: usize, name: &str) -> Self {
        let top = TOP + LANE_HEIGHT * index as f64;
        let svg = format!("<path class=grid d='M0 {top}H{WIDTH}'/><text class=lane y={}>{name}</text>", top + 27.0);
        Self { svg, top, hold_end: 0.0, token_end: 0.0, fault_label_end: 0.0 }
    }

    pub(super) fn add_fault(&mut self, left: f64, right: f64, label: &str, title: &str) {
        self.bar("fault", left, right.max(left + 2.0), 1.0, title);
        if left >= self.fault_label_end {
            self.fault_label_end = self.label("fault-label", left, 12.0, label);
        }
    }

    pub(super) fn add_hold(&mut self, left: f64, right: f64, hold: &Hold) {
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

    /// Adds a numbered circle that links to the heading with the id `loss-NUMBER`.
    pub(super) fn add_marker(&mut self, class: &str, x: f64, number: usize, title: &str) {
        let (y, title) = (self.top + 23.0, escape_xml(title));
        self.svg += &format!(
            "<a href='#loss-{number}'><title>{title}</title><circle class={class} cx={x:.1} cy={y} r='9'/>\
             <text class=number x={x:.1} y={}>{number}</text></a>",
            y + 4.0
        );
    }

    pub(super) fn has_fault(&self) -> bool {
        self.fault_label_end > 0.0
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

pub(super) fn timed(time: Duration, text: &str) -> String {
    format!("{:>10}  {text}", seconds(time))
}

pub(super) fn pre(lines: impl Iterator<Item: AsRef<str>>) -> String {
    format!("<pre>{}</pre>", lines.map(|line| escape_xml(line.as_ref()) + "\n").collect::<String>())
}

/// Returns the start of a page, up to its headline.
pub(super) fn page_head(title: &str, outcome: Outcome, headline: &str) -> String {
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
         <title>{title}</title><style>{}</style><h1 class={outcome:?}>{}</h1>",
        include_str!("report.css"),
        escape_xml(headline),
    )
}

pub(super) fn table<const N: usize>(columns: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let row = |tag: &str, cells: [String; N]| {
        format!("<tr>{}", cells.map(|cell| format!("<{tag}>{}", escape_xml(&cell))).concat())
    };
    let rows: String = rows.map(|cells| row("td", cells)).collect();
    format!("<table>{}{rows}</table>", row("th", columns.map(str::to_lowercase)))
}
