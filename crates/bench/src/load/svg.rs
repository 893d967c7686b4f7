//! Writes the elements of SVG pictures.

use std::fmt::{Display, Write as _};

/// The elements of a picture. The caller frames them with an `svg` element.
#[derive(Debug, Default)]
pub(crate) struct SvgWriter(String);

impl SvgWriter {
    fn push_element(&mut self, text: impl Display) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "{text}");
    }

    /// Writes a text at this point. `anchor` says which part of it is there: `start`, `middle` or `end`.
    pub(crate) fn text(&mut self, (x, y): (f64, f64), anchor: &str, text: &str) {
        let text = escape(text);
        self.push_element(format_args!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{text}</text>"#));
    }

    /// Draws a path in SVG's own notation.
    pub(crate) fn path(&mut self, path: &str, color: &str, width: f64) {
        self.push_element(format_args!(r#"<path d="{path}" stroke="{color}" stroke-width="{width}"/>"#));
    }

    /// Draws a curve through these points.
    pub(crate) fn polyline(&mut self, points: impl IntoIterator<Item = (f64, f64)>, color: &str) {
        let points = points.into_iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect::<Vec<_>>().join(" ");
        self.push_element(format_args!(
            r#"<polyline fill="none" stroke="{color}" stroke-width="1.5" points="{points}"/>"#
        ));
    }

    /// The elements, one on each line.
    pub(crate) fn into_elements(self) -> String {
        self.0
    }
}

/// Escapes a text for SVG.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
