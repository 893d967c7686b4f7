//! Checks that the rules in `deploy/monitoring` refer only to metrics and runbook sections that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::metrics::documented_metrics;

fn repo_root() -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

fn read_repo_file(path: &str) -> String {
    std::fs::read_to_string(repo_root().join(path)).unwrap()
}

/// Returns the metric names in a text, without the `_bucket` suffix of histograms.
fn metric_names(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = words.filter(|word| word.starts_with("leasehold_"));
    names.map(|name| name.strip_suffix("_bucket").unwrap_or(name).to_owned()).collect()
}

/// Returns the text of each section of a Markdown page, by the anchor of its heading.
fn sections_by_anchor(page: &str) -> BTreeMap<String, &str> {
    let letters =
        |heading: &str| heading.chars().filter(|c| c.is_alphanumeric() || " -".contains(*c)).collect::<String>();
    let sections = page.split("\n##").filter_map(|section| section.split_once('\n'));
    sections.map(|(heading, text)| (letters(heading).trim().to_lowercase().replace(' ', "-"), text)).collect()
}

#[test]
fn rules_and_dashboard_use_only_existing_metrics() {
    let known: BTreeSet<String> = documented_metrics().into_iter().map(|(name, _)| name).collect();
    let dashboard = read_repo_file("deploy/monitoring/dashboard.json");
    serde_json::from_str::<serde_json::Value>(&dashboard).unwrap();
    for (what, text) in [("rules", read_repo_file("deploy/monitoring/alerts.yaml")), ("dashboard", dashboard)] {
        let used = metric_names(&text);
        let unknown: Vec<_> = used.difference(&known).collect();
        assert!(used.len() > 5 && unknown.is_empty(), "the {what} use {unknown:?}");
    }
}

#[test]
fn every_alert_has_action_and_runbook_link() {
    let (rules, page) = (read_repo_file("deploy/monitoring/alerts.yaml"), read_repo_file("docs/runbook.md"));
    let sections = sections_by_anchor(&page);
    let alerts: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(!alerts.is_empty());
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        let value = |key: &str| alert.lines().find_map(|line| line.trim().strip_prefix(key)).unwrap_or_default();
        assert!(value("action: ").len() > 20, "{name} has no action text");
        let anchor = value("runbook: docs/runbook.md#");
        assert!(sections.contains_key(anchor), "{name}: no section #{anchor}");
        assert!(sections[anchor].contains(&format!("`{name}`")), "docs/runbook.md#{anchor} does not name {name}");
    }
}
