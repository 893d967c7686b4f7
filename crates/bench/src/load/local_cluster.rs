//! Starts a local three-node cluster from this binary, with default settings and temporary data directories.

use std::path::Path;
use std::time::Duration;

use leasehold_cli::exit::Failure;
use leasehold_cli::local_cluster::{LocalCluster, LocalClusterOptions};
use leasehold_client::{ClientOptions, Role, StatusResponse, cluster_status};
use leasehold_platform::net::Dialer;

const NODE_COUNT: u64 = 3;
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Prepares a cluster whose data is under `parent_dir`, or in the system's temporary directory.
pub(crate) fn prepare(
    parent_dir: Option<&Path>,
    enable_redis: bool,
    node_flags: &[&str],
) -> Result<LocalCluster, Failure> {
    let dir_prefix = "leasehold-bench-";
    let options = LocalClusterOptions { dir_prefix, parent_dir, prefer_default_ports: false, enable_redis, node_flags };
    LocalCluster::prepare(NODE_COUNT, options)
}

/// Starts all nodes and waits until they have formed a cluster.
pub(crate) async fn start(nodes: &mut LocalCluster, dialer: &Dialer) -> Result<(), Failure> {
    for id in nodes.node_ids() {
        nodes.start_node(id)?;
    }
    let formed = async {
        loop {
            nodes.ensure_running()?;
            if let Ok(status) = fetch_status(nodes, dialer).await
                && is_formed(&status)
            {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let result = tokio::time::timeout(BOOTSTRAP_TIMEOUT, formed).await;
    result.map_err(|_| Failure::unavailable(format!("the cluster did not form within {BOOTSTRAP_TIMEOUT:?}")))?
}

/// Returns whether all nodes have applied the bootstrap entry, which the first leader writes after its election.
fn is_formed(status: &StatusResponse) -> bool {
    status.leader.is_some()
        && !status.cluster_id.is_empty()
        && status.nodes.len() as u64 == NODE_COUNT
        && status.nodes.iter().all(|node| node.up && node.applied == status.nodes[0].applied)
}

async fn fetch_status(nodes: &LocalCluster, dialer: &Dialer) -> Result<StatusResponse, Failure> {
    let options = ClientOptions { dialer: dialer.clone(), ..ClientOptions::new(nodes.endpoints()) };
    Ok(cluster_status(&options).await?)
}

pub(crate) async fn leader_pid(nodes: &LocalCluster, dialer: &Dialer) -> Result<Option<u32>, Failure> {
    let status = fetch_status(nodes, dialer).await?;
    let leader = status.nodes.iter().find(|node| node.role() == Role::Leader);
    Ok(leader.and_then(|leader| nodes.pid(leader.id)))
}

#[cfg(test)]
mod tests {
    use leasehold_proto::v1::NodeStatus;

    use super::*;

    #[test]
    fn cluster_is_formed_once_all_nodes_have_applied_bootstrap_entry() {
        let status = |cluster_id: &str, applied: [u64; 3]| StatusResponse {
            cluster_id: cluster_id.to_owned(),
            leader: Some(1),
            nodes: applied.map(|applied| NodeStatus { up: true, applied, ..Default::default() }).into(),
            ..Default::default()
        };
        assert!(!is_formed(&status("", [1, 1, 1])));
        assert!(!is_formed(&status("7", [2, 2, 1])));
        assert!(is_formed(&status("7", [2, 2, 2])));
    }
}
