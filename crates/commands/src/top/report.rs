//! Prints one snapshot in full, as tables or JSON.

use leasehold_client::{ClientOptions, TopEntry, TopResponse};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, format_age_ms, print_notice, print_output};
use leasehold_json::TopJson;
use serde::Serialize;

use super::latency::{Diagnosis, NODE_HEADER};
use super::snapshot::{Snapshot, missing_nodes_text};
use crate::health::HealthReport;
use crate::{diagnose, print_result};

#[derive(Serialize)]
struct ExtendedTopJson<'a> {
    #[serde(flatten)]
    top: TopJson<'a>,
    /// `None` if the call for it has failed.
    latency: Option<&'a Diagnosis>,
    /// `None` if no node has returned the status.
    health: Option<&'a HealthReport>,
}

pub(super) async fn print(options: &ClientOptions, snapshot: Snapshot, format: Format) -> Result<Exit, Failure> {
    if format == Format::Table {
        for line in [snapshot.health_line(), snapshot.warning_line()].into_iter().flatten() {
            print_output(&line);
        }
    }
    let top = diagnose(options, snapshot.top.clone()).await?;
    let (latency, health) = (snapshot.latency.as_ref().ok(), snapshot.health.as_ref());
    let json = ExtendedTopJson { top: TopJson::from(&top), latency, health };
    print_result(format, &json, || print_tables(&snapshot, &top))?;
    Ok(Exit::Ok)
}

fn print_tables(snapshot: &Snapshot, top: &TopResponse) {
    let scope = snapshot.namespace.as_ref().map(|namespace| format!(" in namespace {namespace:?}")).unwrap_or_default();
    print_output(&format!("Activity in the last {}{scope}", format_age_ms(top.window_ms)));
    for (title, locks) in [("CONTENDED LOCK", &top.contended_locks), ("BUSIEST LOCK", &top.busiest_locks)] {
        print_section([title, "NAMESPACE", "CALLS", "CONTENDED", "WAITERS", "HELD"], locks, lock_row);
    }
    print_section(load_header("NAMESPACE"), &top.namespaces, |entry| load_row(&entry.namespace, entry));
    print_section(load_header("PRINCIPAL"), &top.principals, |entry| load_row(&entry.name, entry));
    match &snapshot.latency {
        Ok(latency) => {
            print_output(&format!("\nMean times in the last {}\n", format_age_ms(latency.window_ms)));
            output::print_table(NODE_HEADER, latency.node_rows());
            for line in latency.conclusions(&snapshot.status) {
                print_output(&line);
            }
        }
        Err(error) => print_notice(&format!("leasehold: no times are available: {error}")),
    }
    if !top.missing_nodes.is_empty() {
        let nodes = missing_nodes_text(&top.missing_nodes, &snapshot.status);
        print_notice(&format!("leasehold: the counts omit {nodes}"));
    }
}

fn print_section<const N: usize>(header: [&str; N], entries: &[TopEntry], row: impl Fn(&TopEntry) -> [String; N]) {
    print_output("");
    output::print_table(header, entries.iter().map(row));
    if entries.is_empty() {
        print_output("(none)");
    }
}

fn lock_row(lock: &TopEntry) -> [String; 6] {
    let (calls, contended) = (lock.calls.to_string(), lock.contended.to_string());
    [lock.name.clone(), lock.namespace.clone(), calls, contended, lock.waiters.to_string(), held_cell(lock)]
}

pub(super) fn held_cell(lock: &TopEntry) -> String {
    if lock.held_ms == 0 { "-".to_owned() } else { format_age_ms(lock.held_ms) }
}

pub(super) fn load_header(title: &str) -> [&str; 4] {
    [title, "CALLS", "CONTENDED", "RATE LIMITED"]
}

pub(super) fn load_row(name: &str, entry: &TopEntry) -> [String; 4] {
    [name.to_owned(), entry.calls.to_string(), entry.contended.to_string(), entry.rate_limited.to_string()]
}
