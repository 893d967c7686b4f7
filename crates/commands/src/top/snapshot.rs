//! Fetches everything that `top` shows at one time.

use leasehold_client::{ClientOptions, Error, StatusResponse, TopResponse};
use leasehold_command_io::exit::Exit;
use leasehold_command_io::output::sanitize;

use super::latency::Diagnosis;
use crate::cluster::closed_namespaces::ClosedNamespace;
use crate::health::{HealthReport, fetch_status, reported_problem};

pub(super) struct Snapshot {
    /// `None` if no node has returned the status.
    pub(super) health: Option<HealthReport>,
    /// Empty if no node has returned it.
    pub(super) status: StatusResponse,
    pub(super) namespace: Option<String>,
    pub(super) top: Result<TopResponse, Error>,
    pub(super) latency: Result<Diagnosis, Error>,
}

impl Snapshot {
    pub(super) async fn fetch(options: &ClientOptions, namespace: Option<&str>, limit: u32) -> Self {
        let status = fetch_status(options).await.ok();
        let health = status.as_ref().map(HealthReport::from_status);
        let is_unavailable = health.as_ref().is_some_and(|health| health.exit == Exit::Unavailable);
        let status = status.unwrap_or_default();
        let options = &with_healthy_nodes_first(options, &status);
        let (top, latency, closed) = tokio::join!(
            Box::pin(leasehold_client::top(options, namespace, limit)),
            Box::pin(leasehold_client::latency(options)),
            Box::pin(ClosedNamespace::find_problems(options, &status)),
        );
        let no_activity = TopResponse::default();
        let latency = latency.map(|latency| Diagnosis::new(latency, top.as_ref().unwrap_or(&no_activity)));
        let latency = latency.map(|latency| if is_unavailable { latency.without_conclusions() } else { latency });
        let health = health.map(|health| health.with_problems(&closed));
        Self { health, status, namespace: namespace.map(str::to_owned), top, latency }
    }

    pub(super) fn health_line(&self) -> Option<String> {
        self.health.as_ref().map(|health| sanitize(&format!("{}: {}", health.health, health.reason)))
    }

    pub(super) fn warning_line(&self) -> Option<String> {
        (!self.status.advice.is_empty()).then(|| sanitize(&format!("warning: {}", self.status.advice)))
    }
}

/// The first node that responds reads the locks from its own state, which is outdated if that node is cut off or joining.
fn with_healthy_nodes_first(options: &ClientOptions, status: &StatusResponse) -> ClientOptions {
    let mut options = options.clone();
    options.endpoints.sort_by_key(|address| {
        let node = status.nodes.iter().find(|node| node.address == *address);
        node.map_or((false, false), |node| (!node.up, node.catching_up.is_some() || reported_problem(node).is_some()))
    });
    options
}

/// Lists nodes that have sent no report, each with the reason that the status shows.
pub(super) fn missing_nodes_text(missing: &[u64], status: &StatusResponse) -> String {
    let describe = |id: &u64| {
        let reason = match status.nodes.iter().find(|node| node.id == *id) {
            Some(node) if !node.up => "unreachable",
            Some(node) if version_numbers(&node.version) < version_numbers(&status.version) => "older version",
            _ => "no response in time",
        };
        format!("node {id} ({reason})")
    };
    missing.iter().map(describe).collect::<Vec<_>>().join(", ")
}

fn version_numbers(version: &str) -> Vec<u64> {
    version.split(['.', '-', '+']).take(3).map_while(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use leasehold_client::NodeStatus;

    use super::*;

    #[test]
    fn missing_node_is_called_older_only_if_it_reports_an_older_version() {
        for (up, version, reason) in [
            (false, "", "unreachable"),
            (true, "0.9.0+abc", "older version"),
            (true, "0.10.0+abc", "no response in time"),
            (true, "1.0.0", "no response in time"),
        ] {
            let nodes = vec![NodeStatus { id: 3, up, version: version.to_owned(), ..NodeStatus::default() }];
            let status = StatusResponse { nodes, version: "0.10.0".to_owned(), ..StatusResponse::default() };
            assert_eq!(missing_nodes_text(&[3], &status), format!("node 3 ({reason})"));
        }
    }
}
