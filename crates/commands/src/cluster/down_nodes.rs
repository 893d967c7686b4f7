//! Contacts the nodes that the cluster reports as down. To its peers, a dead, a frozen and a partitioned node look alike.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_client::{ClientOptions, Error, NodeStatus, StatusResponse, cluster_status};
use leasehold_command_io::output::sanitize;

/// The result is only a hint, so a frozen node must not delay the verdict for long.
const TIMEOUT: Duration = Duration::from_secs(2);

fn find_down_node<'a>(status: &'a StatusResponse, address: &str) -> Option<&'a NodeStatus> {
    status.nodes.iter().find(|node| !node.up && node.address.eq_ignore_ascii_case(address))
}

pub(super) fn without_down_nodes(options: &ClientOptions, status: &StatusResponse) -> ClientOptions {
    let mut options = options.clone();
    options.endpoints.retain(|address| find_down_node(status, address).is_none());
    options
}

/// Describes how each of those nodes responds to this client, if its address is in `--endpoints`.
pub(super) async fn probe(options: &ClientOptions, status: &StatusResponse) -> Vec<String> {
    let down = options.endpoints.iter().filter_map(|address| find_down_node(status, address));
    join_all(down.map(|node| probe_node(options, node))).await
}

async fn probe_node(options: &ClientOptions, node: &NodeStatus) -> String {
    let (endpoints, connect_timeout) = (vec![node.address.clone()], options.connect_timeout.min(TIMEOUT));
    let text = match cluster_status(&ClientOptions { endpoints, connect_timeout, ..options.clone() }).await {
        Ok(own) => match own.trouble.split(". ").next().unwrap_or_default() {
            "" => "is running, and reports no problem".to_owned(),
            problem => format!("is running, and reports: {problem}"),
        },
        Err(Error::Unavailable { message }) => format!("at {message}"),
        Err(error) => format!("at {error}"),
    };
    sanitize(&format!("node {} {text}", node.id))
}
