//! Tests the recipe for a deploy queue in which a hotfix goes first, and a newer commit replaces the waiting one.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use leasehold_system_tests::DevNode;

use super::host::{Host, wait_for_waiters};
use super::page::{DEPLOY_QUEUE_HEADING, Recipe};

const LOCK: &str = "shop/deploy";
const EXIT_REJECTED: i32 = 65;

/// Starts a deploy that appends its name to the file `deployed` once it has the lock.
fn start_deploy(name: &str, dir: &Path, dev: &DevNode, command: &str) -> Result<Host> {
    Host::start_job(name, dir, dev, ("deploy", &format!("echo {name} >>../deployed; echo deploying")), command)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hotfix_goes_first_and_newer_commit_replaces_waiting_one() -> Result<()> {
    let mut recipe = Recipe::read(DEPLOY_QUEUE_HEADING)?;
    let (commit_command, cancelled_output, hotfix_command) =
        (recipe.next_block("sh")?, recipe.next_block("text")?, recipe.next_block("sh")?);
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);

    let mut running = start_deploy("running", dir.path(), &dev, &commit_command)?;
    running.wait_for_output("deploying").await?;
    let mut outdated = start_deploy("outdated", dir.path(), &dev, &commit_command)?;
    wait_for_waiters(&dev, LOCK, 1).await?;

    let mut newest = start_deploy("newest", dir.path(), &dev, &commit_command)?;
    let (status, output) = (outdated.wait_for_exit().await?, outdated.output());
    ensure!(status.code() == Some(EXIT_REJECTED) && output.ends_with(&cancelled_output), "{status}: {output}");
    wait_for_waiters(&dev, LOCK, 1).await?;

    let mut hotfix = start_deploy("hotfix", dir.path(), &dev, &hotfix_command)?;
    wait_for_waiters(&dev, LOCK, 2).await?;
    for deploy in [&mut running, &mut hotfix, &mut newest] {
        deploy.finish_job().await?;
    }
    let order = fs::read_to_string(dir.path().join("deployed"))?;
    ensure!(order == "running\nhotfix\nnewest\n", "{order}");
    Ok(())
}
