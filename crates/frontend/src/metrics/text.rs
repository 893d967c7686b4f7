//! The Prometheus text format, for the metrics that are computed at each scrape.
//!
//! A histogram is written from its bucket counts, because the single samples are not kept. Different label values, such
//! as `a\b` and `a\\b`, must stay different after escaping, or two locks would share a series.

use std::borrow::Borrow;
use std::fmt::{Display, Write as _};

use leasehold_consensus::HistogramSnapshot;
use leasehold_state_machine::DurationHistogram;

#[derive(Default)]
pub(super) struct MetricsText(pub(super) String);

impl MetricsText {
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.write_metric(name, "gauge", help, Some(value));
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.write_metric(name, "counter", help, Some(value));
    }

    /// Writes a counter with one sample per API.
    pub(super) fn counter_by_api(
        &mut self,
        name: &str,
        help: &str,
        counts: impl IntoIterator<Item = (impl Display, u64)>,
    ) {
        self.write_header(name, "counter", help);
        for (api, count) in counts {
            self.write_sample(name, &format!(r#"{{api="{api}"}}"#), count);
        }
    }

    /// Writes a metric without labels. If `value` is `None`, only the header is written.
    pub(super) fn write_metric(&mut self, name: &str, kind: &str, help: &str, value: Option<impl Display>) {
        self.write_header(name, kind, help);
        if let Some(value) = value {
            self.write_sample(name, "", value);
        }
    }

    /// Writes a metric with one sample per comma-separated list of labels.
    pub(super) fn labeled(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        samples: impl IntoIterator<Item = (impl Display, impl Display)>,
    ) {
        self.write_header(name, kind, help);
        for (labels, value) in samples {
            let _infallible = writeln!(self.0, "{name}{{{labels}}} {value}");
        }
    }

    /// Writes a histogram with one series per label, which may be empty.
    pub(super) fn histogram(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (String, impl Borrow<HistogramSnapshot>)>,
    ) {
        self.write_header(name, "histogram", help);
        for (label, snapshot) in series {
            let snapshot: &HistogramSnapshot = snapshot.borrow();
            let (comma, braces) = if label.is_empty() { ("", String::new()) } else { (",", format!("{{{label}}}")) };
            let bounds = snapshot.bounds.iter().map(ToString::to_string).chain(["+Inf".to_owned()]);
            let mut count = 0;
            for (bound, bucket_count) in bounds.zip(&snapshot.counts) {
                count += bucket_count;
                self.write_sample(&format!("{name}_bucket"), &format!("{{{label}{comma}le=\"{bound}\"}}"), count);
            }
            self.write_sample(&format!("{name}_sum"), &braces, snapshot.sum_seconds);
            self.write_sample(&format!("{name}_count"), &braces, count);
        }
    }

    pub(super) fn write_header(&mut self, name: &str, kind: &str, help: &str) {
        let _infallible = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    pub(super) fn write_sample(&mut self, name: &str, labels: &str, value: impl Display) {
        let _infallible = writeln!(self.0, "{name}{labels} {value}");
    }
}

/// Returns `key="value"`, with the value escaped.
pub(super) fn label(key: &str, value: &str) -> String {
    format!("{key}=\"{}\"", value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n"))
}

pub(super) fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}

pub(super) fn duration_histogram(bounds_ms: &[u64], histogram: &DurationHistogram) -> HistogramSnapshot {
    HistogramSnapshot {
        bounds: bounds_ms.iter().copied().map(seconds).collect(),
        counts: histogram.counts.to_vec(),
        sum_seconds: seconds(histogram.sum_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        assert_eq!(label("lock", "a \"b\" \\c\n"), r#"lock="a \"b\" \\c\n""#);
        assert_eq!(label("lock", r"a\\b"), r#"lock="a\\\\b""#);
    }

    #[test]
    fn histogram_buckets_are_cumulative_and_labeled() {
        let snapshot = HistogramSnapshot { bounds: vec![0.0005, 1.0], counts: vec![2, 0, 3], sum_seconds: 7.5 };
        let mut output = MetricsText::default();
        output.histogram("x_seconds", "Help", [("peer=\"2\"".to_owned(), &snapshot)]);
        output.histogram("y_seconds", "Help", [(String::new(), &snapshot)]);
        let expected = "# HELP x_seconds Help\n# TYPE x_seconds histogram\n\
                        x_seconds_bucket{peer=\"2\",le=\"0.0005\"} 2\nx_seconds_bucket{peer=\"2\",le=\"1\"} 2\n\
                        x_seconds_bucket{peer=\"2\",le=\"+Inf\"} 5\nx_seconds_sum{peer=\"2\"} 7.5\n\
                        x_seconds_count{peer=\"2\"} 5\n";
        assert!(output.0.starts_with(expected), "{}", output.0);
        assert!(
            output.0.ends_with("y_seconds_bucket{le=\"+Inf\"} 5\ny_seconds_sum 7.5\ny_seconds_count 5\n"),
            "{}",
            output.0
        );
    }
}
