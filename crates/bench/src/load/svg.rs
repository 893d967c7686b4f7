//! A minimal SVG writer.

use leasehold_command_io::output::escape_xml;

use std::fmt::{Display, Write as _};

/// Accumulates SVG elements. The caller must wrap them in an `svg` element.
#[derive(Debug, Default)]
pub(crate) struct SvgWriter(String);

impl SvgWriter {
    fn push_element(&mut self, text: impl Display) {
        let _ = writeln!(self.0, "{text}");
    }

    /// Draws text at `(x, y)`. `anchor` is the `text-anchor` attribute: `start`, `middle` or `end`.
    pub(crate) fn push_text(&mut self, (x, y): (f64, f64), anchor: &str, text: &str) {
        let text = escape_xml(text);
        self.push_element(format_args!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{text}</text>"#));
    }

    /// Draws a path, given as SVG path data.
    pub(crate) fn push_path(&mut self, path: &str, color: &str, width: f64) {
        self.push_element(format_args!(r#"<path d="{path}" stroke="{color}" stroke-width="{width}"/>"#));
    }

    pub(crate) fn push_polyline(&mut self, points: impl IntoIterator<Item = (f64, f64)>, color: &str) {
        let points = points.into_iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect::<Vec<_>>().join(" ");
        self.push_element(format_args!(
            r#"<polyline fill="none" stroke="{color}" stroke-width="1.5" points="{points}"/>"#
        ));
    }

    /// Returns the elements, one per line.
    pub(crate) fn into_elements(self) -> String {
        self.0
    }
}
