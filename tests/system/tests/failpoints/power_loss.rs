//! Tests power loss, which discards unsynced writes, and full disks. Skipped without root privileges and loop devices.

use anyhow::{Result, ensure};
use leasehold_testkit::checker::Invariant::{C1, C2, C3, C4, C6, C7, C11};
use leasehold_testkit::checker::Report;
use leasehold_testkit::cluster::{ClusterOptions, ExitOrCondition, Node};
use leasehold_testkit::disk::{DISK_BYTES_DEFAULT, skip_without_disks};
use rand::RngExt;

use super::harness::{EXIT_INTERNAL, Harness, frequent_snapshot_options, report_outcome};

/// The failpoints before every sync that a node performs.
const SYNC_FAILPOINTS: [&str; 6] = [
    "log::sync::before",
    "mark::sync::before",
    "record::sync::before",
    "folder::sync::before",
    "snapshot::sync::before",
    "checkpoint::flush::before",
];
/// Number of power cuts per test.
const ROUNDS: usize = 3;

fn options_with_disks() -> ClusterOptions {
    ClusterOptions { disk_bytes: Some(DISK_BYTES_DEFAULT), ..frequent_snapshot_options(10_000_000) }
}

async fn cut_power_and_restart(harness: &mut Harness, ids: &[u64]) -> Result<()> {
    harness.run.cluster.cut_power(ids)?;
    for id in ids {
        harness.run.cluster.node_mut(*id).start()?;
    }
    harness.run.cluster.wait_until_caught_up().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_cut_on_one_node_loses_no_data() -> Result<()> {
    let name = "power_cut_on_one_node_loses_no_data";
    if skip_without_disks(name)? {
        return Ok(());
    }
    let mut harness = Harness::start(name, options_with_disks()).await?;
    for round in 0..ROUNDS {
        let leader = harness.run.cluster.wait_for_leader().await?;
        let victim = if round == 0 { leader } else { harness.rng.random_range(1..=3) };
        let fault = harness.run.begin_fault("power cut of one node", Some(victim));
        cut_power_and_restart(&mut harness, &[victim]).await?;
        harness.run.wait_for_progress().await?;
        harness.run.end_fault(fault);
    }
    harness.run.finish(&[C1, C2, C3, C4, C6, C7, C11]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_cut_on_all_nodes_loses_no_data() -> Result<()> {
    let name = "power_cut_on_all_nodes_loses_no_data";
    if skip_without_disks(name)? {
        return Ok(());
    }
    let mut harness = Harness::start(name, options_with_disks()).await?;
    for _ in 0..ROUNDS {
        let fault = harness.run.begin_fault("power cut of all nodes", None);
        cut_power_and_restart(&mut harness, &[1, 2, 3]).await?;
        harness.run.wait_for_progress().await?;
        harness.run.end_fault(fault);
    }
    harness.run.finish(&[C1, C2, C3, C4, C6, C7, C11]).await
}

/// Negative control: with fsync disabled, the power cut test must detect data loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_cut_data_loss_is_detected_when_fsync_is_skipped() -> Result<()> {
    let name = "power_cut_data_loss_is_detected_when_fsync_is_skipped";
    if skip_without_disks(name)? {
        return Ok(());
    }
    let mut harness = Harness::start(name, options_with_disks()).await?;
    for id in [1, 2, 3] {
        for point in SYNC_FAILPOINTS {
            harness.failpoints(id).set(point, "skip").await?;
        }
    }
    harness.run.wait_for_progress().await?;
    harness.run.wait_for_progress().await?;
    match cut_all_power_and_check(&mut harness).await {
        Ok(report) => {
            ensure!(!report.is_clean(), "the loss of unsynced grants was not detected:\n{report}");
            ensure!(reports_data_loss(&report), "the violations found are not data loss:\n{report}");
        }
        // A node's remaining files may be inconsistent, in which case it exits or rejects the leader's log.
        Err(error) => {
            let message = harness
                .run
                .cluster
                .ids()
                .into_iter()
                .find_map(|id| data_loss_message(harness.run.cluster.node_mut(id)));
            report_outcome("fsync does nothing, power cut of all nodes", &message.ok_or(error)?);
        }
    }
    Ok(())
}

async fn cut_all_power_and_check(harness: &mut Harness) -> Result<Report> {
    cut_power_and_restart(harness, &[1, 2, 3]).await?;
    harness.run.checker_report().await
}

/// Returns the node's final error message if it exited with a fatal error, or its report of a log conflict.
fn data_loss_message(node: &mut Node) -> Option<String> {
    // If every node's checkpoint is ahead of its log, no log gains a majority, so no node exits.
    if let Some(line) = node.log_text().lines().find(|line| line.contains("Raft log conflicts with entries")) {
        return Some(line.to_owned());
    }
    node.poll_exit().filter(|status| status.code() == Some(EXIT_INTERNAL))?;
    node.log_text().lines().last().filter(|line| line.starts_with("leasehold: ")).map(ToOwned::to_owned)
}

fn reports_data_loss(report: &Report) -> bool {
    report.violations().iter().any(|violation| [C2, C6, C7].contains(&violation.invariant))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_stops_node_with_error_until_space_is_freed() -> Result<()> {
    let name = "full_disk_stops_node_with_error_until_space_is_freed";
    if skip_without_disks(name)? {
        return Ok(());
    }
    let mut harness = Harness::start(name, options_with_disks()).await?;
    let (leader, _) = harness.leader_and_followers().await?;
    for victim in [leader, harness.random_follower().await?] {
        let fault = harness.run.begin_fault("disk full", Some(victim));
        let log_offset = harness.run.cluster.node(victim).log_text().len();
        harness.run.cluster.node_mut(victim).disk_mut().fill(0)?;
        let ExitOrCondition::Exited { status, .. } =
            harness.run.cluster.wait_for_exit_or_condition(&[victim], || async { None::<()> }).await?
        else {
            unreachable!("only an exit ends this wait")
        };
        let log_text = harness.run.cluster.node(victim).log_text()[log_offset..].to_owned();
        ensure!(status.code() == Some(EXIT_INTERNAL), "exited with {status}:\n{log_text}");
        ensure!(log_text.contains("No space left on device"), "the cause was not logged:\n{log_text}");
        harness.run.wait_for_progress().await?;
        harness.run.cluster.node_mut(victim).disk_mut().remove_filler()?;
        harness.run.cluster.node_mut(victim).start()?;
        harness.run.cluster.wait_until_caught_up().await?;
        harness.run.end_fault(fault);
    }
    harness.run.finish(&[C1, C2, C6, C7, C11]).await
}
