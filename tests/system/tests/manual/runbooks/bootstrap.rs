//! The "One node" and "Three nodes" runbooks.

use anyhow::{Context, Result};

use super::deployment::Deployment;
use super::page::Runbook;

pub(crate) async fn bootstrap_one_node(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    deployment.start_node(1, &runbook.expect_command("leasehold serve --data-dir")?)?;
    deployment.wait_until_healthy().await?;
    deployment.acquire_canary().await?;
    // The node must keep its data across a restart.
    deployment.machine(1).kill()?;
    deployment.machine(1).start()?;
    Ok(())
}

/// Bootstraps a three-node cluster with systemd.
pub(crate) async fn bootstrap_with_systemd(deployment: &mut Deployment) -> Result<()> {
    for id in 1..=3 {
        deployment.set_up(id).await?;
    }
    deployment.wait_until_healthy().await?;
    deployment.acquire_canary().await.map(drop)
}

pub(crate) async fn bootstrap_three_nodes(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    for id in deployment.running_ids() {
        deployment.machine(id).stop()?;
        deployment.machine(id).wipe_data_dir()?;
    }
    let first = runbook.expect_command("leasehold serve --node-id 1")?;
    let (node_args, peers) = first.split_once(" --peers ").context("missing --peers")?;
    for id in 1..=3 {
        // Each node gets its own id and addresses, and the same `--peers`.
        let node_args =
            node_args.replace("--node-id 1", &format!("--node-id {id}")).replace("10.0.0.1:", &format!("10.0.0.{id}:"));
        deployment.start_node(id, &format!("{node_args} --peers {peers}"))?;
    }
    deployment.wait_until_healthy().await?;
    deployment.acquire_canary().await?;
    deployment.check_fault_tolerance().await?;
    // Switch to systemd, keeping the same data.
    for id in 1..=3 {
        deployment.machine(id).stop()?;
    }
    for id in 1..=3 {
        deployment.set_up(id).await?;
    }
    Ok(())
}
