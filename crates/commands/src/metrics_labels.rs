//! Shows the opaque labels that `/metrics` has in place of names, so that an alert can be traced to its lock.

use leasehold_client::MetricsLabel;
use leasehold_command_io::output::{self, print_output};
use serde::Serialize;

/// The JSON output of a command, followed by the labels.
#[derive(Debug, Serialize)]
pub(crate) struct WithLabelsJson<'a, T> {
    #[serde(flatten)]
    output: T,
    /// Absent if tokens are not required.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    metrics_labels: Vec<LabelJson<'a>>,
}

#[derive(Debug, Serialize)]
struct LabelJson<'a> {
    label: &'a str,
    namespace: &'a str,
    /// A lock name or a pattern. `None` for the label of the namespace.
    name: Option<&'a str>,
}

impl<'a, T> WithLabelsJson<'a, T> {
    pub(crate) fn new(output: T, labels: &'a [MetricsLabel]) -> Self {
        let to_json = |MetricsLabel { namespace, name, label }: &'a MetricsLabel| LabelJson {
            label,
            namespace,
            name: leasehold_json::non_empty(name),
        };
        Self { output, metrics_labels: labels.iter().map(to_json).collect() }
    }
}

/// Prints the labels as a table below the command's output, if there are any.
pub(crate) fn print_table(labels: &[MetricsLabel]) {
    if !labels.is_empty() {
        print_output("");
        let rows = labels.iter().cloned().map(|MetricsLabel { namespace, name, label }| [label, namespace, name]);
        output::print_compact_table(2, ["METRICS LABEL", "NAMESPACE", "LOCK OR PATTERN"], rows);
    }
}
