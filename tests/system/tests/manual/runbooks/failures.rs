//! The procedures in docs/runbook.md and docs/reference/operations.md.

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};
use leasehold_testkit::disk::{DISK_BYTES_DEFAULT, Disk, skip_without_disks};

use super::deployment::Deployment;
use super::page::Runbook;

/// Exit code of a node that hit a fatal error.
const EXIT_INTERNAL: i32 = 70;
const START_COMMAND: &str = "systemctl start leasehold";

pub(crate) async fn recover_from_full_disk(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    if !skip_without_disks("the runbook of a full disk")? {
        let disk = Disk::create(deployment.dir(), "small", DISK_BYTES_DEFAULT)?;
        let filled = Box::pin(fill_disk_and_recover(deployment, &disk)).await;
        if filled.is_err() {
            // The disk must not be in use when it is unmounted.
            deployment.machine(3).node.kill();
        }
        filled?;
    }
    deployment.run(3, &runbook.expect_command("leasehold cluster status")?).await?;
    deployment.run(3, &runbook.expect_command("du -sh")?).await.map(drop)
}

/// Moves node 3's data to `disk`, fills the disk, recovers, and moves the data back.
async fn fill_disk_and_recover(deployment: &mut Deployment, disk: &Disk) -> Result<()> {
    let mount = disk.path();
    let mount = mount.display();
    deployment.machine(3).stop()?;
    deployment.run(3, &format!("mv /var/lib/leasehold {mount} && ln -s {mount}/leasehold /var/lib/leasehold")).await?;
    deployment.run(3, START_COMMAND).await?;
    deployment.wait_until_healthy().await?;
    let load = deployment.start_load().await?;
    disk.fill(0)?;
    let exit_status = || std::future::ready(deployment.machine(3).node.poll_exit());
    let exit_status = eventually(CLUSTER_TIMEOUT, "the node notices that its disk is full", exit_status).await?;
    let log_tail = deployment.machine(3).journal_tail();
    ensure!(
        exit_status.code() == Some(EXIT_INTERNAL) && log_tail.contains("No space left on device"),
        "{exit_status}:\n{log_tail}"
    );
    deployment.wait_until_healthy_except(1).await?;
    // This stands in for the runbook step that frees space by deleting files outside the data directory.
    disk.remove_filler()?;
    deployment.run(3, START_COMMAND).await?;
    deployment.wait_until_healthy().await?;
    load.finish("a full disk").await?;
    deployment.machine(3).stop()?;
    deployment.run(3, &format!("rm /var/lib/leasehold && cp -a {mount}/leasehold /var/lib/")).await?;
    deployment.run(3, START_COMMAND).await?;
    deployment.wait_until_ready(3).await
}

pub(crate) async fn restore_fault_tolerance(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    deployment.machine(2).node.kill();
    deployment.wait_until_healthy_except(1).await?;
    let output = deployment.run(1, &runbook.expect_command("leasehold cluster status")?).await?;
    ensure!(output.contains("cannot tolerate another node failure"), "{output}");
    deployment.run(2, START_COMMAND).await.map(drop)
}

/// Raises the heartbeat interval and election timeouts on all nodes, one node at a time.
pub(crate) async fn tune_for_slow_disks(deployment: &mut Deployment) -> Result<()> {
    for id in deployment.running_ids() {
        let timeouts = [("heartbeat", "\"150ms\""), ("election-min", "\"300ms\""), ("election-max", "\"600ms\"")];
        deployment.edit_config(id, &timeouts)?;
        deployment.run(id, "systemctl restart leasehold").await?;
        deployment.wait_until_healthy().await?;
    }
    Ok(())
}

pub(crate) async fn recover_from_data_loss(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    deployment.machine(3).node.kill();
    deployment.machine(3).wipe_data_dir()?;
    deployment.run(3, START_COMMAND).await?;
    deployment.wait_until_ready(3).await?;
    deployment.run(1, &runbook.expect_command("leasehold cluster status")?).await?;
    deployment.check_fault_tolerance().await?;
    // Repeat with the replacement node at a different address.
    deployment.machine(3).node.kill();
    deployment.machine(3).wipe_data_dir()?;
    deployment.change_address(3)?;
    deployment.set_peers(&[1, 2, 3], &[1, 2, 3])?;
    deployment.run(1, &runbook.expect_command("leasehold cluster remove 3")?).await?;
    deployment.edit_config(3, &[("join", "true")])?;
    deployment.run(3, START_COMMAND).await.map(drop)
}

/// Follows the steps for replacing a node that stopped because its state diverged. Divergence detection is tested
/// elsewhere.
pub(crate) async fn recover_from_divergence(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    let dump = runbook.expect_command("leasehold debug log")?.replace("DIR", "/var/lib/leasehold");
    deployment.machine(2).stop()?;
    let dumped = deployment.run(2, &dump).await?;
    ensure!(!dumped.trim().is_empty(), "the dump is empty");
    deployment.machine(2).wipe_data_dir()?;
    deployment.run(2, START_COMMAND).await.map(drop)
}

/// Rolls back node 3's data directory while node 1 is down. Nodes 1 and 3 then form a quorum without node 2, the only
/// node that has the last grant.
pub(crate) async fn recover_from_rollback(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    deployment.machine(3).stop()?;
    deployment.run(3, "cp -a /var/lib/leasehold /var/lib/older").await?;
    deployment.run(3, START_COMMAND).await?;
    deployment.wait_until_ready(3).await?;
    deployment.machine(1).stop()?;
    let token = |acquire_output: String| {
        acquire_output.split_whitespace().find_map(|word| word.parse::<u64>().ok()).context(acquire_output)
    };
    let acquire_command = "leasehold acquire payroll --try --ttl 1h";
    let lost = token(deployment.run_in_shell(2, acquire_command).await?)?;
    deployment.machine(3).stop()?;
    deployment.machine(2).stop()?;
    deployment.run(3, "rm -r /var/lib/leasehold").await?;
    deployment.run(3, "mv /var/lib/older /var/lib/leasehold").await?;
    deployment.run(3, START_COMMAND).await?;
    deployment.run(1, START_COMMAND).await?;
    deployment.wait_until_ready(1).await?;
    let second = token(deployment.run_in_shell(1, acquire_command).await?)?;
    ensure!(second > lost, "payroll got token {second} after {lost}");

    deployment.run(2, START_COMMAND).await?;
    let exit_status = || std::future::ready(deployment.machine(2).node.poll_exit());
    let exit_status =
        eventually(CLUSTER_TIMEOUT, "the node hears that the others go on without its last entries", exit_status)
            .await?;
    let log_tail = deployment.machine(2).journal_tail();
    ensure!(
        exit_status.code() == Some(EXIT_INTERNAL) && log_tail.contains("Raft log conflicts"),
        "{exit_status}:\n{log_tail}"
    );
    deployment.run(2, START_COMMAND).await?;
    deployment.wait_until_ready(2).await?;
    let dump = runbook.expect_command("leasehold debug log")?;
    let dumped = deployment.run(2, &dump).await?;
    ensure!(dumped.contains("payroll"), "the dump lacks the lost lock: {dumped}");
    Ok(())
}

/// Corrupts the log of node 1 and recovers the node.
pub(crate) async fn recover_from_corruption(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    deployment.machine(1).stop()?;
    std::fs::write(deployment.machine(1).data_dir().join("log").join("mark"), [7; 128])?;
    deployment.run(1, START_COMMAND).await?;
    let exit_status = || std::future::ready(deployment.machine(1).node.poll_exit());
    let exit_status = eventually(CLUSTER_TIMEOUT, "the node refuses its log", exit_status).await?;
    let log_tail = deployment.machine(1).journal_tail();
    ensure!(
        exit_status.code() == Some(EXIT_INTERNAL) && log_tail.contains("move this data directory aside"),
        "{exit_status}:\n{log_tail}"
    );
    let output = deployment.run(1, &runbook.expect_command("leasehold cluster status")?).await?;
    ensure!(output.contains("leader") && !output.contains("trouble"), "{output}");
    deployment.run(1, &runbook.expect_command("mv /var/lib/leasehold")?).await?;
    deployment.run(1, START_COMMAND).await?;
    deployment.wait_until_ready(1).await
}

/// Starts each node as its own cluster, then recovers by keeping the cluster of node 1.
pub(crate) async fn recover_from_cluster_mismatch(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    for id in deployment.running_ids() {
        deployment.machine(id).stop()?;
        deployment.machine(id).wipe_data_dir()?;
    }
    for id in 1..=3 {
        deployment.set_peers(&[id], &[id])?;
        deployment.run(id, START_COMMAND).await?;
        deployment.run(id, "leasehold cluster init").await?;
        deployment.wait_until_ready(id).await?;
    }
    deployment.set_peers(&[1, 2, 3], &[1, 2, 3])?;
    for id in 1..=3 {
        deployment.machine(id).stop()?;
    }
    for id in 1..=3 {
        deployment.run(id, START_COMMAND).await?;
    }
    let deployment_ref = &*deployment;
    for id in 1..=3 {
        let readyz_command = format!("curl -sS http://10.0.0.{id}:7402/readyz");
        let output = || async {
            deployment_ref
                .run_in_shell(id, &readyz_command)
                .await
                .ok()?
                .contains("belong to other clusters")
                .then_some(())
        };
        eventually(CLUSTER_TIMEOUT, "/readyz names the other clusters", output).await?;
    }
    let result = deployment.run_in_shell(1, "leasehold acquire nightly --try --timeout 1s").await;
    ensure!(result.is_err(), "the acquire should fail: {result:?}");
    deployment.run(1, &runbook.expect_command("leasehold ls")?).await?;
    let move_aside = [runbook.expect_command("systemctl stop")?, runbook.expect_command("mv /var/lib/leasehold")?];
    for id in [2, 3] {
        for command in &move_aside {
            deployment.run(id, command).await?;
        }
    }
    deployment.wait_until_ready(1).await?;
    deployment.acquire_canary().await?;
    for id in [2, 3] {
        deployment.edit_config(id, &[("join", "true")])?;
        deployment.run(id, START_COMMAND).await?;
    }
    deployment.wait_until_ready(2).await?;
    deployment.wait_until_ready(3).await
}

pub(crate) async fn recover_from_quorum_loss(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    let status_command = runbook.expect_command("leasehold cluster status")?;
    deployment.run(1, &status_command).await?;
    deployment.machine(2).node.kill();
    deployment.machine(3).node.kill();
    ensure!(deployment.run(1, &status_command).await.is_err(), "node 2 should be down");
    let (deployment_ref, readyz_command) = (&*deployment, "curl -sS http://10.0.0.1:7402/readyz");
    let lists_unreachable = || async {
        let output = deployment_ref.run_in_shell(1, readyz_command).await.ok()?;
        output.contains("unreachable: 2, 3").then_some(())
    };
    if let Err(error) = eventually(CLUSTER_TIMEOUT, "/readyz names the silent nodes", lists_unreachable).await {
        return Err(error.context(format!("/readyz returned: {}", deployment.run_in_shell(1, readyz_command).await?)));
    }
    deployment.run(2, START_COMMAND).await?;
    deployment.run(3, START_COMMAND).await.map(drop)
}
