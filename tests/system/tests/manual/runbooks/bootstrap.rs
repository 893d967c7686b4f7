//! The "One node" and "Three nodes" runbooks.

use anyhow::{Context, Result, ensure};

use super::deployment::Deployment;
use super::page::Runbook;

pub(crate) async fn bootstrap_one_node(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    deployment.start_node(1, &runbook.expect_command("leasehold serve --data-dir")?)?;
    deployment.wait_until_healthy().await?;
    deployment.acquire_canary().await?;
    // The node must keep its data across a restart.
    deployment.machine(1).node.kill();
    deployment.machine(1).start()?;
    Ok(())
}

/// Replaces any running nodes with a new three-node cluster under systemd, without TLS.
pub(crate) async fn bootstrap_with_systemd(deployment: &mut Deployment) -> Result<()> {
    discard_nodes(deployment)?;
    for id in 1..=3 {
        deployment.set_up(id).await?;
    }
    deployment.run(1, "leasehold cluster init").await?;
    deployment.wait_until_healthy().await?;
    deployment.acquire_canary().await.map(drop)
}

pub(crate) async fn bootstrap_three_nodes(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    discard_nodes(deployment)?;
    let secret = deployment.run(1, "leasehold secret").await?;
    let first = runbook.expect_command("leasehold serve --node-id 1")?;
    let (node_args, peers) = first.split_once(" --peers ").context("missing --peers")?;
    for id in 1..=3 {
        let save_secret =
            format!("mkdir -p /etc/leasehold; umask 077; echo '{}' >/etc/leasehold/secret", secret.trim());
        deployment.run(id, &save_secret).await?;
        // Each node gets its own id and addresses, and the same `--peers`.
        let node_args =
            node_args.replace("--node-id 1", &format!("--node-id {id}")).replace("10.0.0.1:", &format!("10.0.0.{id}:"));
        deployment.start_node(id, &format!("{node_args} --peers {peers}"))?;
    }
    deployment.run(1, &runbook.expect_command("leasehold cluster init")?).await?;
    let anonymous = "leasehold secret ca /etc/leasehold/secret >ca.pem; ! leasehold ls --tls-ca ca.pem";
    let rejection = deployment.run(1, anonymous).await?;
    ensure!(rejection.contains("requires a token"), "{rejection}");
    deployment.enable_client_tls()?;
    deployment.wait_until_healthy().await?;
    deployment.acquire_canary().await?;
    deployment.check_fault_tolerance().await?;
    deployment.disable_client_tls();
    bootstrap_with_systemd(deployment).await
}

fn discard_nodes(deployment: &mut Deployment) -> Result<()> {
    for id in deployment.running_ids() {
        deployment.machine(id).stop()?;
        deployment.machine(id).wipe_data_dir()?;
    }
    Ok(())
}
