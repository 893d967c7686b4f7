//! The restore and its rehearsal in docs/runbook.md.

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};

use super::deployment::Deployment;
use super::page::Runbook;

const NODES: [u64; 3] = [1, 2, 3];
/// The machine that stands in for the admin host.
const ADMIN: u64 = 1;
const SPARE: u64 = 4;

/// The commands of the restore, without the parts that need separate hosts or a service user.
/// tests/scripts/deploy/production runs those.
struct RestoreCommands {
    stop: String,
    back_up_survivor: String,
    copy_last_backup: String,
    /// What each node runs, from receiving the backup to its start.
    restart: [String; 4],
    status: String,
    shorten_grace_period: String,
    back_up: String,
    remove_key: String,
}

impl RestoreCommands {
    fn read(runbook: &mut Runbook) -> Result<Self> {
        let stop = runbook.expect_command("systemctl stop")?;
        let mut without_prefix = |prefix: &str| anyhow::Ok(runbook.expect_command(prefix)?.replacen(prefix, "", 1));
        let back_up_survivor = without_prefix("ssh root@10.0.0.2 ")?;
        let copy_last_backup = without_prefix("cp /var/backups/leasehold-2026-12-30.backup ")?;
        let install = without_prefix("for host in 10.0.0.1 10.0.0.2 10.0.0.3; do ssh root@$host ")?;
        Ok(Self {
            stop,
            back_up_survivor,
            copy_last_backup: format!("cp leasehold.backup {copy_last_backup}"),
            restart: [
                install.replace("-o leasehold ", "").replace("; done", ""),
                runbook.expect_command("mv /var/lib/leasehold")?,
                runbook.expect_command("sed -i")?,
                runbook.expect_command("systemctl enable")?,
            ],
            status: runbook.expect_command("leasehold cluster status")?,
            shorten_grace_period: runbook.expect_command("leasehold cluster shorten-grace-period")?,
            back_up: runbook.expect_command("leasehold cluster backup")?.replace("/var/backups/", ""),
            remove_key: runbook.expect_command("sed -i")?,
        })
    }

    /// Follows the procedure. `get_backup` is the machine and the command of step 2.
    async fn follow(&self, deployment: &mut Deployment, get_backup: (u64, &str)) -> Result<()> {
        let before = deployment.canary_token().context("no canary lock")?;
        for id in deployment.running_ids() {
            deployment.run(id, &self.stop).await?;
        }
        deployment.run(get_backup.0, get_backup.1).await?;
        for command in &self.restart {
            for id in NODES {
                deployment.run(id, command).await?;
            }
        }
        let status = wait_for_grace_period(deployment, ADMIN, &self.status).await?;
        ensure!(!status.contains("rehearsal"), "{status}");
        // This test's lock holders have stopped, so it is safe to end the grace period.
        deployment.run(ADMIN, &self.shorten_grace_period).await?;
        deployment.wait_until_healthy().await?;
        deployment.run(ADMIN, &self.back_up).await?;
        for id in NODES {
            deployment.run(id, &self.remove_key).await?;
        }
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
pub(crate) async fn restore_cluster(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    let commands = RestoreCommands::read(runbook)?;
    deployment.machine(1).kill()?;
    deployment.machine(3).kill()?;
    Box::pin(commands.follow(deployment, (2, &commands.back_up_survivor))).await.context("with a survivor")?;

    for id in NODES {
        deployment.machine(id).kill()?;
        deployment.machine(id).wipe_data_dir()?;
    }
    for id in NODES {
        deployment.machine(id).start()?;
    }
    deployment.wait_until_healthy().await?;
    Box::pin(commands.follow(deployment, (ADMIN, &commands.copy_last_backup))).await.context("after a total loss")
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
