//! Tries every address in `--endpoints`. One is enough for the status, but clients need the others once its node stops.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use leasehold_client::{ClientOptions, DetailedError, NodeStatus, StatusResponse, cluster_status_detailed};
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::print_notice;
use leasehold_platform::names;

use super::one_cluster::compare_clusters;

/// What the addresses responded.
#[derive(Debug, Default)]
pub struct EndpointCheck {
    /// The ids of the nodes that responded.
    responding: BTreeSet<u64>,
    /// Describes each address that does not respond although its node is up.
    pub problems: Vec<String>,
    /// The addresses that do not respond, and belong to no member.
    unknown: Vec<String>,
}

impl EndpointCheck {
    /// `known` is the result of `check_one_cluster`, whose addresses are not queried again. Fails if the responses are
    /// from different clusters, including those that came too late for that check.
    pub async fn run(options: &ClientOptions, known: &[(String, StatusResponse)]) -> Result<Self, Failure> {
        let mut check = Self::default();
        if options.endpoints.len() < 2 {
            return Ok(check);
        }
        let responses = join_all(options.endpoints.iter().map(|address| query(options, address, known))).await;
        let addresses = options.endpoints.iter().map(String::as_str);
        let statuses = addresses.zip(&responses).filter_map(|(address, status)| Some((address, status.as_ref().ok()?)));
        compare_clusters(statuses.collect())?;
        check.responding = responses.iter().flatten().map(|status| status.node_id).collect();
        let Some(status) = responses.iter().flatten().max_by_key(|status| status.leader.is_some()) else {
            return Ok(check);
        };
        for (address, response) in options.endpoints.iter().zip(&responses) {
            if response.is_ok() {
                continue;
            }
            match find_node(&status.nodes, address).await {
                Some(node) if node.up => check.problems.push(format!(
                    "node {} is up, but does not respond at {address} (check the firewall and its listen address)",
                    node.id
                )),
                Some(_) => {}
                None => check.unknown.push(address.clone()),
            }
        }
        Ok(check)
    }

    /// Returns whether a client with these addresses would reach no node without `node`, although others are up.
    pub(super) fn depends_on(&self, node: u64) -> bool {
        !self.problems.is_empty() && self.responding.iter().all(|id| *id == node)
    }

    /// Such an address is no fault of the cluster: it may be that of a proxy, or of a node that was removed.
    pub fn print_unknown_addresses(&self) {
        for address in &self.unknown {
            print_notice(&format!("leasehold: {address} does not respond, and no node reports that address"));
        }
    }
}

/// Tries twice, because a busy node may miss one timeout.
async fn query(
    options: &ClientOptions,
    address: &str,
    known: &[(String, StatusResponse)],
) -> Result<StatusResponse, DetailedError> {
    // A host name with several IP addresses is known only under each of them. It is queried by name, as clients do.
    if let Some((_, status)) = known.iter().find(|(name, _)| name == address) {
        return Ok(status.clone());
    }
    let options = ClientOptions { endpoints: vec![address.to_owned()], ..options.clone() };
    match cluster_status_detailed(&options).await {
        Ok(status) => Ok(status),
        Err(_) => cluster_status_detailed(&options).await,
    }
}

async fn find_node<'a>(nodes: &'a [NodeStatus], address: &str) -> Option<&'a NodeStatus> {
    if let Some(node) = nodes.iter().find(|node| node.address.eq_ignore_ascii_case(address)) {
        return Some(node);
    }
    let wanted = names::resolve(address).await.ok()?;
    let resolved = join_all(nodes.iter().map(|node| names::resolve(&node.address))).await;
    let mut resolved = nodes.iter().zip(resolved);
    resolved.find(|(_, found)| found.iter().flatten().any(|found| wanted.contains(found))).map(|(node, _)| node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn addresses_that_have_responded_are_not_queried_again() {
        // These options cannot connect, so a query would fail.
        let mut options = ClientOptions::new(["127.0.0.1:1", "127.0.0.1:2"]);
        options.dialer = options.dialer.unusable("no connections in this test".to_owned());
        let response =
            |node_id: u64| (format!("127.0.0.1:{node_id}"), StatusResponse { node_id, ..Default::default() });
        let check = EndpointCheck::run(&options, &[response(1), response(2)]).await.unwrap();
        assert_eq!(check.responding, BTreeSet::from([1, 2]));
    }
}
