//! Starts three nodes of this binary to measure them, with default settings and temporary data.

use std::path::Path;
use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::nodes::{Nodes, Place};
use leasehold_client::{ClientOptions, Role, StatusResponse, cluster_status};
use leasehold_platform::net::Dialer;

pub(crate) const NODES: u64 = 3;
/// How long they may take to form a cluster.
const FORMED_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Their data lies below `parent`, or in the folder for temporary files.
pub(crate) fn place(parent: Option<&Path>) -> Place<'_> {
    Place { prefix: "leasehold-bench-", parent, usual_ports: false, redis: false, flags: &[] }
}

/// Starts all nodes and waits until they have formed a cluster.
pub(crate) async fn start(nodes: &mut Nodes, dialer: &Dialer) -> Result<(), Failure> {
    for id in nodes.ids() {
        nodes.start(id)?;
    }
    let formed = async {
        loop {
            nodes.check()?;
            if let Ok(status) = status(nodes, dialer).await
                && status.leader.is_some()
                && status.nodes.len() == nodes.ids().len()
                && status.nodes.iter().all(|node| node.up)
            {
                return Ok(());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    match tokio::time::timeout(FORMED_MAX, formed).await {
        Ok(formed) => formed,
        Err(_) => {
            Err(Failure::new(Exit::Unavailable, format!("unavailable: the cluster did not form within {FORMED_MAX:?}")))
        }
    }
}

async fn status(nodes: &Nodes, dialer: &Dialer) -> Result<StatusResponse, Failure> {
    let options = ClientOptions { dialer: dialer.clone(), ..ClientOptions::new(nodes.endpoints()) };
    Ok(cluster_status(&options).await?)
}

/// The process id of the leader.
pub(crate) async fn leader_pid(nodes: &Nodes, dialer: &Dialer) -> Result<Option<u32>, Failure> {
    let status = status(nodes, dialer).await?;
    let leader = status.nodes.iter().find(|node| node.role() == Role::Leader);
    Ok(leader.and_then(|leader| nodes.pid(leader.id)))
}
