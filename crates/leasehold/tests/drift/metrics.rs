//! Generates docs/reference/metrics.md from the metrics that a node exports.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use leasehold_local_cluster::{LocalCluster, LocalClusterOptions};
use leasehold_platform::net::Dialer;

use crate::page::identifiers;
use crate::reference::{check_or_update_page, code_span, markdown_table};
use crate::repository::CHECKOUT;
use crate::source::{parse_constants, strip_tests};

/// Maps each metric name to its type and help text.
type Metrics = BTreeMap<String, [String; 2]>;

fn metric_names_in_source(source: &str) -> BTreeSet<&str> {
    let is_name = |text: &&str| text.starts_with("leasehold_") && identifiers(text).count() == 1;
    strip_tests(source).split('"').filter(is_name).collect()
}

/// Parses the Prometheus text exposition format.
fn parse_exposition(text: &str) -> Metrics {
    let lines = |prefix| text.lines().filter_map(move |line| line.strip_prefix(prefix)?.split_once(' '));
    let help: BTreeMap<&str, &str> = lines("# HELP ").collect();
    let metric = |(name, kind): (&str, &str)| Some((name.to_owned(), [kind, help.get(name)?].map(str::to_owned)));
    lines("# TYPE ").filter_map(metric).collect()
}

/// Returns the metrics that `source` declares with `describe_counter!` and similar macros. A node exports these only
/// after they are first recorded.
fn parse_describe_macros(source: &str) -> Metrics {
    let constants = parse_constants(source);
    let metric = |call: &str| {
        let (kind, arguments) = call.split_once("!(").filter(|(kind, _)| identifiers(kind).count() == 1)?;
        let first = arguments.split(',').next()?.trim();
        let name =
            constants.iter().find(|constant| constant.name == first).map_or(first, |constant| constant.type_and_value);
        let help: Vec<&str> = arguments.split_once(',')?.1.split('"').nth(1)?.split("\\\n").map(str::trim).collect();
        Some((name.split('"').nth(1)?.to_owned(), [kind.to_owned(), help.join(" ")]))
    };
    source.split("describe_").skip(1).filter_map(metric).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reference_page_for_metrics_is_up_to_date() -> Result<()> {
    let options =
        LocalClusterOptions { program: Some(Path::new(env!("CARGO_BIN_EXE_leasehold"))), ..Default::default() };
    let cluster = LocalCluster::launch(1, options, &Dialer::tcp()).await.map_err(|failure| anyhow!(failure.message))?;
    let mut stream = TcpStream::connect(&cluster.node(1).addresses.http)?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let mut metrics = parse_exposition(&response);
    let sources = ["mod", "node_metrics", "limit_use", "namespaces", "tracked"];
    let sources = sources.map(|name| CHECKOUT.file_text(&format!("crates/frontend/src/metrics/{name}.rs")));
    metrics.extend(sources.into_iter().flat_map(parse_describe_macros));
    let unknown: Vec<&str> =
        sources.into_iter().flat_map(metric_names_in_source).filter(|name| !metrics.contains_key(*name)).collect();
    ensure!(
        unknown.is_empty(),
        "{unknown:?} are in the code, but a new node exports no help text for them:\n{response}"
    );
    let rows = metrics.into_iter().map(|(name, [kind, help])| [code_span(&name), kind, help]);
    check_or_update_page("metrics", &[("metrics", markdown_table(["Metric", "Type", "Description"], rows))])
}

#[test]
fn metrics_are_parsed_from_source_and_exposition_format() {
    let source = "const READY: &str = \"leasehold_ready\";\ndescribe_gauge!(READY, \"leasehold_ready is 1\");";
    let ready = Metrics::from([("leasehold_ready".to_owned(), ["gauge", "leasehold_ready is 1"].map(str::to_owned))]);
    assert_eq!(metric_names_in_source(source), BTreeSet::from(["leasehold_ready"]));
    assert_eq!(parse_describe_macros(source), ready);
    let text = "# HELP leasehold_ready leasehold_ready is 1\n# TYPE leasehold_ready gauge\nleasehold_ready 1\n";
    assert_eq!(parse_exposition(text), ready);
}
