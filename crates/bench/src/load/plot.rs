//! Plots a run: throughput in the top panel, latencies in the bottom panel.

use std::path::Path;

use leasehold_command_io::exit::Failure;
use leasehold_command_io::user_file::{self, Access};

use super::report::percentile_labels;
use super::svg::SvgWriter;

const WIDTH: f64 = 860.0;
const PANEL_HEIGHT: f64 = 240.0;
const MARGIN_LEFT: f64 = 80.0;
const MARGIN_RIGHT: f64 = 170.0;
const MARGIN_TOP: f64 = 50.0;
const PANEL_GAP: f64 = 70.0;
const COLORS: [&str; 8] = ["#1f77b4", "#d62728", "#2ca02c", "#9467bd", "#ff7f0e", "#8c564b", "#17becf", "#7f7f7f"];
const GRID_INTERVALS: u32 = 4;

/// A named data series.
#[derive(Debug, Clone)]
pub(crate) struct Series {
    pub(crate) name: String,
    pub(crate) points: Vec<(f64, f64)>,
}

#[derive(Debug, Clone)]
pub(crate) struct Plot {
    pub(crate) title: String,
    /// Unit of the throughput panel's x axis.
    pub(crate) x_unit: String,
    pub(crate) throughput_unit: String,
    pub(crate) throughput_series: Vec<Series>,
    /// Latencies in milliseconds, by percentile index.
    pub(crate) latency_series: Vec<Series>,
}

/// The position and axis ranges of a panel.
struct Panel {
    top: f64,
    x_max: f64,
    scale: Scale,
}

/// The scale of a y axis.
#[derive(Debug, Clone, Copy)]
enum Scale {
    /// Linear, from zero to this value.
    Linear(f64),
    /// Logarithmic. The fields are the base-10 exponents of the lowest and highest value.
    Log10(i32, i32),
}

/// Lowest latency that is plotted. Smaller values are clamped to it.
const LATENCY_MS_MIN: f64 = 0.01;

fn max_coordinate(series: &[Series], value: fn(&(f64, f64)) -> f64) -> f64 {
    series.iter().flat_map(|line| &line.points).map(value).fold(0.0, f64::max)
}

impl Scale {
    fn linear(series: &[Series]) -> Self {
        Self::Linear(max_coordinate(series, |point| point.1).max(1e-9) * 1.05)
    }

    #[expect(clippy::cast_possible_truncation, reason = "latencies span a few powers of ten")]
    fn log10(series: &[Series]) -> Self {
        let values = || series.iter().flat_map(|line| &line.points).map(|point| point.1.max(LATENCY_MS_MIN).log10());
        let (low, high) = (values().fold(0.0, f64::min).floor() as i32, values().fold(0.0, f64::max).ceil() as i32);
        Self::Log10(low, high.max(low + 1))
    }

    /// Maps `value` to a position on the axis, from 0 (bottom) to 1 (top).
    fn normalize(self, value: f64) -> f64 {
        match self {
            Self::Linear(max) => value / max,
            Self::Log10(low, high) => (value.max(LATENCY_MS_MIN).log10() - f64::from(low)) / f64::from(high - low),
        }
    }

    /// Returns the values at which grid lines are drawn.
    fn ticks(self) -> Vec<f64> {
        match self {
            Self::Linear(max) => {
                (0..=GRID_INTERVALS).map(|step| max * f64::from(step) / f64::from(GRID_INTERVALS)).collect()
            }
            Self::Log10(low, high) => (low..=high).map(|power| 10_f64.powi(power)).collect(),
        }
    }
}

impl Panel {
    fn new(top: f64, series: &[Series], scale: Scale) -> Self {
        Self { top, x_max: max_coordinate(series, |point| point.0).max(1e-9), scale }
    }

    fn x_to_pixel(&self, value: f64) -> f64 {
        MARGIN_LEFT + value / self.x_max * (WIDTH - MARGIN_LEFT - MARGIN_RIGHT)
    }

    fn y_to_pixel(&self, value: f64) -> f64 {
        self.top + PANEL_HEIGHT * (1.0 - self.scale.normalize(value))
    }

    fn draw(&self, svg: &mut SvgWriter, series: &[Series], unit: &str, ticks: &[(f64, String)]) {
        for value in self.scale.ticks() {
            let y = self.y_to_pixel(value);
            svg.push_path(&format!("M{MARGIN_LEFT} {y:.1}H{:.1}", WIDTH - MARGIN_RIGHT), "#ddd", 1.0);
            let digits = if value < 20.0 && value != 0.0 { 2 } else { 0 };
            svg.push_text((MARGIN_LEFT - 6.0, y + 4.0), "end", &format!("{value:.digits$}"));
        }
        for (value, name) in ticks {
            svg.push_text((self.x_to_pixel(*value), self.top + PANEL_HEIGHT + 16.0), "middle", name);
        }
        svg.push_text((MARGIN_LEFT, self.top - 8.0), "start", unit);
        for (index, line) in series.iter().enumerate() {
            let color = COLORS[index % COLORS.len()];
            svg.push_polyline(line.points.iter().map(|(x, y)| (self.x_to_pixel(*x), self.y_to_pixel(*y))), color);
            #[expect(clippy::cast_precision_loss, reason = "a plot has few lines")]
            let y = self.top + 12.0 + 16.0 * index as f64;
            let x = WIDTH - MARGIN_RIGHT + 10.0;
            svg.push_path(&format!("M{x:.1} {:.1}h16", y - 4.0), color, 3.0);
            svg.push_text((x + 22.0, y), "start", &line.name);
        }
    }
}

impl Plot {
    #[expect(clippy::cast_precision_loss, reason = "there are few percentiles")]
    fn to_svg(&self) -> String {
        let mut svg = SvgWriter::default();
        svg.push_text((MARGIN_LEFT, 20.0), "start", &self.title);
        let throughput_panel = Panel::new(MARGIN_TOP, &self.throughput_series, Scale::linear(&self.throughput_series));
        let ticks = (0..=GRID_INTERVALS).map(|step| {
            let value = throughput_panel.x_max * f64::from(step) / f64::from(GRID_INTERVALS);
            (value, if step == GRID_INTERVALS { format!("{value:.1} {}", self.x_unit) } else { format!("{value:.1}") })
        });
        throughput_panel.draw(&mut svg, &self.throughput_series, &self.throughput_unit, &ticks.collect::<Vec<_>>());
        let latency_panel =
            Panel::new(MARGIN_TOP + PANEL_HEIGHT + PANEL_GAP, &self.latency_series, Scale::log10(&self.latency_series));
        let names = percentile_labels().into_iter().enumerate();
        let ticks: Vec<_> = names.map(|(index, name)| (index as f64, name)).collect();
        latency_panel.draw(&mut svg, &self.latency_series, "latency, ms", &ticks);
        let (height, elements) = (MARGIN_TOP + 2.0 * PANEL_HEIGHT + PANEL_GAP + 40.0, svg.into_elements());
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
             font-size=\"12\">\n<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n{elements}</svg>\n"
        )
    }

    /// Writes the plot to `path` as SVG.
    pub(crate) fn write(&self, path: &Path) -> Result<(), Failure> {
        user_file::write("--svg", path, self.to_svg().as_bytes(), Access::Umask)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_stay_inside_panel_and_names_are_escaped() {
        let line = Series { name: "a<b".into(), points: vec![(0.0, 0.0), (2.0, 10.0)] };
        let plot = Plot {
            title: "t".into(),
            x_unit: "seconds".into(),
            throughput_unit: "cycles/s".into(),
            throughput_series: vec![line.clone()],
            latency_series: vec![line],
        };
        let svg = plot.to_svg();
        assert!(svg.contains("a&lt;b") && !svg.contains("a<b"), "{svg}");
        let panel = Panel::new(MARGIN_TOP, &plot.throughput_series, Scale::linear(&plot.throughput_series));
        assert!(
            (panel.x_to_pixel(2.0) - (WIDTH - MARGIN_RIGHT)).abs() < 1e-6
                && panel.y_to_pixel(10.0) > MARGIN_TOP
                && panel.y_to_pixel(0.0) <= MARGIN_TOP + PANEL_HEIGHT
        );
        assert!(svg.contains(&format!("points=\"{:.1},{:.1} ", panel.x_to_pixel(0.0), panel.y_to_pixel(0.0))), "{svg}");
    }

    #[test]
    fn log_scale_bounds_are_enclosing_powers_of_ten() {
        let line = Series { name: String::new(), points: vec![(0.0, 0.0), (1.0, 0.5), (2.0, 230.0)] };
        let scale = Scale::log10(&[line]);
        assert!(matches!(scale, Scale::Log10(-2, 3)), "{scale:?}");
        assert!(scale.normalize(0.0).abs() < 1e-9 && (scale.normalize(1_000.0) - 1.0).abs() < 1e-9);
    }

    #[test]
    fn empty_plot_contains_no_nan() {
        let empty = Vec::new();
        let plot = Plot {
            title: String::new(),
            x_unit: String::new(),
            throughput_unit: String::new(),
            throughput_series: empty.clone(),
            latency_series: empty,
        };
        assert!(!plot.to_svg().contains("NaN"));
    }
}
