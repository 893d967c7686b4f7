//! Runbooks for maintenance on a healthy cluster.

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};

use super::deployment::Deployment;
use super::page::Runbook;

/// Exit code of a node that was removed from the cluster.
const EXIT_REMOVED: i32 = 65;

/// Performs a rolling upgrade under load. No lock may be lost and no call may fail.
pub(crate) async fn upgrade_cluster(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    let stop = runbook.expect_command("systemctl stop")?;
    let transfer = runbook.expect_command("leasehold cluster transfer-leader")?;
    let can_stop = runbook.expect_command("leasehold cluster can-stop")?;
    let restart = runbook.expect_command("systemctl restart")?;
    let health = runbook.expect_command("leasehold cluster health")?;
    let raise = runbook.expect_command("leasehold cluster raise-level")?;
    let load = deployment.start_load().await?;
    let leader = deployment.wait_until_healthy().await?;
    let followers: Vec<u64> = deployment.running_ids().into_iter().filter(|id| *id != leader).collect();
    for id in followers.into_iter().chain([leader]) {
        if deployment.wait_until_healthy().await? == id {
            deployment.run(id, &transfer).await?;
        }
        // Remove `--wait`, with which each node would stay in the queue of nodes to stop for 15 s.
        let can_stop = can_stop.replace("--wait 10m", "");
        let is_safe = || async { deployment.run_in_shell(id, &can_stop).await.ok() };
        eventually(CLUSTER_TIMEOUT, "the node can stop", is_safe).await?;
        deployment.run(id, &restart).await?;
        deployment.wait_until_ready(id).await?;
        deployment.wait_until_healthy().await?;
        deployment.run(id, &health).await?;
    }
    load.finish("an upgrade").await?;
    deployment.run(1, &raise).await?;
    // Stop the leader without transferring leadership first.
    let load = deployment.start_load().await?;
    let leader = deployment.wait_until_healthy().await?;
    deployment.run(leader, &stop).await?;
    ensure!(deployment.wait_until_healthy_except(1).await? != leader, "the leader should change");
    deployment.run(leader, "systemctl start leasehold").await?;
    deployment.wait_until_healthy().await?;
    load.finish("a stop of the leader").await
}

pub(crate) async fn switch_off_and_on(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    let nodes = deployment.running_ids();
    deployment.run(1, "leasehold acquire weekend --ttl 10m").await?;
    for command in [runbook.expect_command("systemctl stop")?, runbook.expect_command("systemctl start")?] {
        for id in &nodes {
            deployment.run(*id, &command).await?;
        }
    }
    deployment.run(1, &runbook.expect_command("leasehold cluster health")?).await?;
    ensure!(deployment.run(1, "leasehold ls").await?.contains("weekend"), "the lock should still be held");
    Ok(())
}

pub(crate) async fn change_membership(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    // This cluster has no secret.
    let join = runbook.expect_command("leasehold serve --node-id 4 --join")?;
    deployment.start_node(4, &join.replace("--secret-file /etc/leasehold/secret", ""))?;
    deployment.wait_until_ready(4).await?;
    deployment.set_peers(&[1, 2, 3], &[1, 2, 3, 4])?;
    deployment.check_fault_tolerance().await?;
    deployment.run(1, &runbook.expect_command("leasehold cluster remove 4")?).await?;
    deployment.set_peers(&[1, 2, 3], &[1, 2, 3])?;
    let exit_status = || std::future::ready(deployment.machine(4).node.poll_exit());
    let status = eventually(CLUSTER_TIMEOUT, "the removed node stops", exit_status).await?;
    ensure!(status.code() == Some(EXIT_REMOVED), "exited with {status}:\n{}", deployment.machine(4).journal_tail());
    deployment.wait_until_healthy().await?;
    // First move one node, which the others must discover. Then move all nodes.
    for moving in [&[3][..], &[1, 2, 3]] {
        for id in moving {
            deployment.machine(*id).stop()?;
            deployment.run(*id, "cp -a /var/lib/leasehold /var/lib/moved").await?;
            deployment.machine(*id).wipe_data_dir()?;
            deployment.run(*id, "mv /var/lib/moved /var/lib/leasehold").await?;
            deployment.change_address(*id)?;
        }
        deployment.set_peers(moving, &[1, 2, 3])?;
        for id in moving {
            deployment.run(*id, "systemctl start leasehold").await?;
        }
        deployment.wait_until_healthy().await.context("after a move")?;
    }
    Ok(())
}
