//! Failpoints hit while a node starts from existing data, and while it shuts down.

use std::fs;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::checker::Invariant::{C1, C2, C6, C7, C11};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};
use leasehold_testkit::corruption::list_files;

use super::harness::{FailpointEffect, Harness, choose_effects, frequent_snapshot_options, report_failpoint};

/// The state of the data directory at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DataDirState {
    /// Unmodified since the process was killed.
    Intact,
    /// There is a snapshot but no checkpoint.
    NoCheckpoint,
    /// The checkpoint is overwritten with garbage.
    CorruptCheckpoint,
    /// A partially written snapshot is left over.
    PartialSnapshot,
}

pub(crate) const CASES: &[(&str, DataDirState)] = &[
    ("recovery::lock::after", DataDirState::Intact),
    ("log::open::before", DataDirState::Intact),
    ("log::open::after", DataDirState::Intact),
    ("recovery::log::after", DataDirState::Intact),
    ("recovery::snapshot::after", DataDirState::Intact),
    ("checkpoint::open::before", DataDirState::Intact),
    ("checkpoint::open::after", DataDirState::Intact),
    ("recovery::checkpoint::after", DataDirState::Intact),
    ("snapshot::load::before", DataDirState::NoCheckpoint),
    ("recovery::install::before", DataDirState::NoCheckpoint),
    ("checkpoint::replacing::after", DataDirState::NoCheckpoint),
    ("checkpoint::replaced::before", DataDirState::NoCheckpoint),
    ("recovery::install::after", DataDirState::NoCheckpoint),
    ("checkpoint::discard::before", DataDirState::CorruptCheckpoint),
    ("checkpoint::discard::after", DataDirState::CorruptCheckpoint),
    ("snapshot::left_over::before", DataDirState::PartialSnapshot),
];

/// Failpoints hit during recovery when the snapshot is ahead of the log.
pub(crate) const SNAPSHOT_AHEAD_CASES: [&str; 2] = ["recovery::purge::before", "recovery::purge::after"];
pub(crate) const SHUTDOWN_CASES: [&str; 3] = ["stop::checkpoint::before", "stop::log::before", "stop::log::after"];

impl Harness {
    /// Kills a node and leaves its data directory in `state`.
    async fn kill_with_data_dir_state(&mut self, victim: u64, state: DataDirState) -> Result<()> {
        let data = self.run.cluster.node(victim).data_dir().to_owned();
        let snapshots = data.join("snapshots");
        let has_snapshot = || async { (!list_files(&snapshots).is_empty()).then_some(()) };
        eventually(CLUSTER_TIMEOUT, "there is a snapshot", has_snapshot).await?;
        if state == DataDirState::PartialSnapshot {
            self.failpoints(victim).set("snapshot::row::before", "abort,after=3").await?;
            self.run.cluster.wait_for_exit_or_condition(&[victim], || async { None::<()> }).await?;
            let has_partial =
                list_files(&snapshots).iter().any(|file| file.extension().is_some_and(|extension| extension == "tmp"));
            return has_partial.then_some(()).context("expected a partial snapshot file");
        }
        self.run.cluster.node_mut(victim).kill()?;
        match state {
            DataDirState::NoCheckpoint => fs::remove_dir_all(data.join("checkpoint"))?,
            DataDirState::CorruptCheckpoint => {
                for file in list_files(&data.join("checkpoint")) {
                    fs::write(file, b"this is no database, this is garbage of a length that looks like something")?;
                }
            }
            DataDirState::Intact | DataDirState::PartialSnapshot => {}
        }
        Ok(())
    }

    /// Kills a follower whose snapshot covers entries that were never written to its log. Returns its node number.
    async fn kill_with_snapshot_ahead_of_log(&mut self) -> Result<u64> {
        let victim = self.random_follower().await?;
        let failpoints = self.failpoints(victim);
        // Simulate a disk that accepts log writes but never persists them.
        failpoints.set("log::flush::before", "skip").await?;
        let snapshots = || async { failpoints.hits("snapshot::build::after").await.ok() };
        let before = eventually(CLUSTER_TIMEOUT, "it answers", snapshots).await?;
        // Wait for two snapshots, because one may have already been in progress.
        let has_two_more_snapshots = || async { snapshots().await.filter(|now| *now >= before + 2) };
        eventually(CLUSTER_TIMEOUT, "a snapshot is written that the log does not reach", has_two_more_snapshots)
            .await?;
        self.run.cluster.node_mut(victim).kill()?;
        Ok(victim)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_during_startup_and_shutdown() -> Result<()> {
    let mut harness =
        Harness::start("survives_faults_during_startup_and_shutdown", frequent_snapshot_options(10_000_000)).await?;
    for (point, state) in CASES {
        for effect in choose_effects(point, &mut harness.rng) {
            let victim = harness.random_follower().await?;
            let fault = harness.run.begin_fault(point, Some(victim));
            harness.kill_with_data_dir_state(victim, *state).await?;
            harness.run.cluster.node_mut(victim).add_startup_failpoint(point, effect.action());
            harness.run.cluster.node_mut(victim).start()?;
            let outcome = harness.wait_for_failpoint_and_heal(&[victim], point, effect, &[]).await?;
            harness.run.end_fault(fault);
            report_failpoint(point, effect, &format!("starting, finds {state:?}, {outcome}"));
        }
    }
    for point in SNAPSHOT_AHEAD_CASES {
        for effect in choose_effects(point, &mut harness.rng) {
            let fault = harness.run.begin_fault(point, None);
            let victim = harness.kill_with_snapshot_ahead_of_log().await?;
            harness.run.cluster.node_mut(victim).add_startup_failpoint(point, effect.action());
            harness.run.cluster.node_mut(victim).start()?;
            let outcome = harness.wait_for_failpoint_and_heal(&[victim], point, effect, &[]).await?;
            harness.run.end_fault(fault);
            report_failpoint(point, effect, &format!("starting, a snapshot ahead of the log, {outcome}"));
        }
    }
    for point in SHUTDOWN_CASES {
        let (leader, _) = harness.leader_and_followers().await?;
        for victim in [leader, harness.random_follower().await?] {
            let fault = harness.run.begin_fault(point, Some(victim));
            harness.failpoints(victim).set(point, FailpointEffect::Abort.action()).await?;
            let log_offset = harness.run.cluster.node(victim).log_text().len();
            harness.run.cluster.node_mut(victim).terminate()?;
            let log_text = harness.run.cluster.node(victim).log_text()[log_offset..].to_owned();
            let killed = log_text.contains(point) && !log_text.contains("serve: stopped");
            ensure!(killed, "{point} was not hit:\n{log_text}");
            harness.heal(&[victim], &[]).await?;
            harness.run.end_fault(fault);
            report_failpoint(point, FailpointEffect::Abort, "killed while it stopped");
        }
    }
    harness.run.finish(&[C1, C2, C6, C7, C11]).await
}

/// A write that hangs prevents a graceful shutdown, but the process must still exit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_hung_disk_exits_on_sigterm() -> Result<()> {
    let mut harness =
        Harness::start("node_with_hung_disk_exits_on_sigterm", frequent_snapshot_options(10_000_000)).await?;
    let victim = harness.random_follower().await?;
    let fault = harness.run.begin_fault("log::sync::before", Some(victim));
    let failpoints = harness.failpoints(victim);
    failpoints.set("log::sync::before", "pause").await?;
    let is_hung = || async { failpoints.get("log::sync::before").await.ok().filter(|point| point.paused > 0) };
    eventually(CLUSTER_TIMEOUT, "a sync hangs", is_hung).await?;
    harness.run.cluster.node_mut(victim).terminate()?;
    harness.heal(&[victim], &[]).await?;
    harness.run.end_fault(fault);
    harness.run.finish(&[C1, C2, C6, C7, C11]).await
}
