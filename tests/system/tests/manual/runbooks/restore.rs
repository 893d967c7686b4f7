//! The restore and its rehearsal in docs/runbook.md.

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};

use super::deployment::Deployment;
use super::find_runbook;
use super::page::{RUNBOOK_PAGE, Runbook};

const NODES: [u64; 3] = [1, 2, 3];
/// This machine also stands in for the admin host.
const SURVIVOR: u64 = 2;
const SPARE: u64 = 4;
const DOCUMENTED_BACKUP: &str = "/var/backups/leasehold-DATE.backup";

struct RestoreCommands {
    init: String,
    status: String,
    shorten_grace_period: String,
}

impl RestoreCommands {
    fn read(runbook: &mut Runbook) -> Result<Self> {
        Ok(Self {
            init: runbook.expect_command(&format!("leasehold cluster init --from {DOCUMENTED_BACKUP}"))?,
            status: runbook.expect_command("leasehold cluster status")?,
            shorten_grace_period: runbook.expect_command("leasehold cluster shorten-grace-period")?,
        })
    }

    /// Follows the procedure, on nodes that are running and empty.
    async fn follow(&self, deployment: &mut Deployment, backup: &str) -> Result<()> {
        let before = deployment.canary_token().context("no canary lock")?;
        deployment.run(SURVIVOR, &self.init.replace(DOCUMENTED_BACKUP, backup)).await?;
        let status = wait_for_grace_period(deployment, SURVIVOR, &self.status).await?;
        ensure!(!status.contains("rehearsal"), "{status}");
        // This test's lock holders have stopped, so it is safe to end the grace period.
        deployment.run(SURVIVOR, &self.shorten_grace_period).await?;
        deployment.wait_until_healthy().await?;
        deployment.run(1, "systemctl restart leasehold").await?;
        deployment.wait_until_healthy().await?;
        let next = deployment.acquire_canary().await?;
        ensure!(next > before, "the fencing token regressed from {before} to {next}");
        Ok(())
    }
}

/// Returns the output of the status command once it reports the grace period.
async fn wait_for_grace_period(deployment: &Deployment, id: u64, status_command: &str) -> Result<String> {
    let status = || async {
        deployment.run_in_shell(id, status_command).await.ok().filter(|it| it.contains("starts granting locks in"))
    };
    eventually(CLUSTER_TIMEOUT, "the status reports the grace period", status).await
}

/// Restores twice: from node 2 as the only survivor, and after all nodes have come back empty.
pub(crate) async fn restore_cluster(
    deployment: &mut Deployment,
    runbook: &mut Runbook,
    mut survivor: Runbook,
) -> Result<()> {
    let commands = RestoreCommands::read(runbook)?;
    lose_disks(deployment, &[1, 3])?;
    while let Some(command) = survivor.next_command() {
        deployment.run(SURVIVOR, &command.replace("/var/backups/", "")).await?;
    }
    Box::pin(commands.follow(deployment, "survivor.backup")).await.context("with a survivor")?;

    deployment.run(SURVIVOR, "leasehold cluster backup --file daily.backup").await?;
    lose_disks(deployment, &NODES)?;
    Box::pin(commands.follow(deployment, "daily.backup")).await.context("after a total loss")
}

pub(crate) async fn restore_without_backup(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    let commands = RestoreCommands {
        init: runbook.expect_command("leasehold cluster init --without-backup")?,
        ..RestoreCommands::read(&mut find_runbook(RUNBOOK_PAGE, "Restore the cluster")?)?
    };
    lose_disks(deployment, &NODES)?;
    Box::pin(commands.follow(deployment, DOCUMENTED_BACKUP)).await
}

/// Kills these nodes, and starts them again with empty data directories.
fn lose_disks(deployment: &mut Deployment, nodes: &[u64]) -> Result<()> {
    for id in nodes {
        deployment.machine(*id).node.kill();
        deployment.machine(*id).wipe_data_dir()?;
    }
    nodes.iter().try_for_each(|id| deployment.machine(*id).start())
}

/// Rehearses beside the running cluster. The caller checks that this cluster has kept its lock.
pub(crate) async fn rehearse_restore(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    deployment.run(SPARE, "leasehold cluster backup --endpoints 10.0.0.1:7400 --file leasehold.backup").await?;
    deployment.run(SPARE, &runbook.expect_command("leasehold serve")?).await?;
    // Every command on a machine already has that machine as its endpoint.
    runbook.expect_command("export LEASEHOLD_ENDPOINTS=127.0.0.1:7400")?;
    let status = wait_for_grace_period(deployment, SPARE, &runbook.expect_command("leasehold cluster status")?).await?;
    ensure!(status.contains("this cluster is a rehearsal"), "{status}");
    for prefix in ["leasehold cluster shorten-grace-period", "leasehold limits get", "leasehold lock"] {
        deployment.run(SPARE, &runbook.expect_command(prefix)?).await?;
    }
    deployment.machine(SPARE).stop()?;
    deployment.run(SPARE, &runbook.expect_command("rm -r /var/lib/")?).await.map(drop)
}
