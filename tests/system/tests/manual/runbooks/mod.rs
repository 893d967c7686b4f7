//! Follows the runbooks in docs/run.md, docs/runbook.md, docs/security.md and the reference on real
//! clusters, running the documented commands in order.
//!
//! After each runbook, the cluster must be healthy, tolerate as many node failures as its size allows, and still have a
//! lock that was acquired earlier. The test fails if a documented command is not run or differs from the one that the
//! test expects.
//!
//! A new runbook needs no code here if its commands can run sequentially on one machine. Otherwise, add a function for
//! it and a match arm in [`run_runbook`].

mod bootstrap;
mod deployment;
mod encryption;
mod failures;
mod load;
mod machine;
mod maintenance;
mod page;
mod restore;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::workspace_root;

use deployment::Deployment;
use page::{DEPLOYMENT_PAGE, OPERATIONS_PAGE, PERMISSIONS_PAGE, RUNBOOK_PAGE, Runbook, SECURITY_PAGE, parse_runbooks};

/// Runbooks that give instructions but contain no commands.
const RUNBOOKS_WITHOUT_COMMANDS: [&str; 1] = ["Frequent elections or slow writes"];
/// This runbook needs separate hosts, so tests/scripts/deploy/production follows it.
const ZONE_RUNBOOK: &str = "A zone is gone";
/// This runbook is followed as a part of "Restore the cluster".
const SURVIVOR_RUNBOOK: &str = "A node has survived";

async fn run_runbook(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    match runbook.heading.as_str() {
        "One node" => Box::pin(bootstrap::bootstrap_one_node(deployment, runbook)).await,
        "Three nodes" => Box::pin(bootstrap::bootstrap_three_nodes(deployment, runbook)).await,
        "Upgrade" => Box::pin(maintenance::upgrade_cluster(deployment, runbook)).await,
        "Switch the cluster off" => Box::pin(maintenance::switch_off_and_on(deployment, runbook)).await,
        "Add, remove and move nodes" => Box::pin(maintenance::change_membership(deployment, runbook)).await,
        "Disk full" => Box::pin(failures::recover_from_full_disk(deployment, runbook)).await,
        "No failure tolerance left" => Box::pin(failures::restore_fault_tolerance(deployment, runbook)).await,
        "Frequent elections or slow writes" => Box::pin(failures::tune_for_slow_disks(deployment)).await,
        "A node lost its data" => Box::pin(failures::recover_from_data_loss(deployment, runbook)).await,
        "State divergence" => Box::pin(failures::recover_from_divergence(deployment, runbook)).await,
        "Lost log entries" => Box::pin(failures::recover_from_rollback(deployment, runbook)).await,
        "Corrupt data directory" => Box::pin(failures::recover_from_corruption(deployment, runbook)).await,
        "Nodes of different clusters" => Box::pin(failures::recover_from_cluster_mismatch(deployment, runbook)).await,
        "Loss of quorum" => Box::pin(failures::recover_from_quorum_loss(deployment, runbook)).await,
        "Restore the cluster" => {
            let survivor = find_runbook(RUNBOOK_PAGE, SURVIVOR_RUNBOOK)?;
            Box::pin(restore::restore_cluster(deployment, runbook, survivor)).await
        }
        "Restores" => Box::pin(restore::restore_without_backup(deployment, runbook)).await,
        "Rehearse a restore" => Box::pin(restore::rehearse_restore(deployment, runbook)).await,
        _ => Box::pin(deployment.run_remaining_commands(1, runbook)).await,
    }
}

/// Runs one runbook and checks the cluster afterward.
async fn run_and_check(deployment: &mut Deployment, runbook: &mut Runbook) -> Result<()> {
    run_runbook(deployment, runbook).await?;
    runbook.ensure_no_commands_left()?;
    Box::pin(deployment.check_fault_tolerance()).await.context("afterwards")
}

/// Runs the runbooks in order on one cluster.
async fn run_all_runbooks(mut deployment: Deployment, runbooks: impl Iterator<Item = Runbook>) -> Result<()> {
    let mut problems = Vec::new();
    let runbooks = runbooks.filter(|it| ![ZONE_RUNBOOK, SURVIVOR_RUNBOOK].contains(&it.heading.as_str()));
    for mut runbook in
        runbooks.filter(|it| it.has_commands() || RUNBOOKS_WITHOUT_COMMANDS.contains(&it.heading.as_str()))
    {
        let location = format!("{}:{}: {}", runbook.page, runbook.line, runbook.heading);
        eprintln!("{location}");
        if let Err(problem) = run_and_check(&mut deployment, &mut runbook).await {
            problems.push(format!("{location}: {problem:#}"));
            // Start the next runbook on a fresh cluster.
            deployment = Deployment::new()?;
            Box::pin(bootstrap::bootstrap_with_systemd(&mut deployment)).await.context(problems.join("\n"))?;
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

/// Parses each section of a page as a runbook.
fn read_runbooks(page: &'static str) -> Result<Vec<Runbook>> {
    let text = std::fs::read_to_string(workspace_root().join(page))?;
    Ok(parse_runbooks(page, &text))
}

fn find_runbook(page: &'static str, heading: &str) -> Result<Runbook> {
    let found = read_runbooks(page)?.into_iter().find(|runbook| runbook.heading == heading);
    found.with_context(|| format!("{page} has no section {heading:?}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence runbooks"]
async fn bootstrap_upgrade_and_membership_runbooks_succeed() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    run_all_runbooks(Deployment::new()?, read_runbooks(DEPLOYMENT_PAGE)?.into_iter()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence runbooks"]
async fn failure_recovery_runbooks_succeed() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut deployment = Deployment::new()?;
    Box::pin(bootstrap::bootstrap_with_systemd(&mut deployment)).await?;
    let runbooks = read_runbooks(RUNBOOK_PAGE)?.into_iter().chain(read_runbooks(OPERATIONS_PAGE)?);
    run_all_runbooks(deployment, runbooks).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence runbooks"]
async fn tls_and_secret_rotation_runbooks_succeed() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut deployment = Deployment::new()?;
    Box::pin(bootstrap::bootstrap_with_systemd(&mut deployment)).await?;
    let mut turn_on_tls = find_runbook(PERMISSIONS_PAGE, "Turn on TLS")?;
    Box::pin(encryption::convert_to_tls(&mut deployment, &mut turn_on_tls)).await.context(PERMISSIONS_PAGE)?;
    let mut change_secret = find_runbook(SECURITY_PAGE, "Change the secret")?;
    Box::pin(encryption::rotate_secret(&mut deployment, &mut change_secret)).await.context(SECURITY_PAGE)?;
    ensure!(deployment.is_encrypted(), "the cluster should use TLS");
    deployment.ensure_serving().await
}
