//! Failpoints hit when a node starts to defer checkpoints, while it defers them, and when it flushes the backlog.
//!
//! The load is too light to cause deferral, so the tests skip the direct write and the flush delay.

use anyhow::Result;
use leasehold_testkit::checker::Invariant::{C1, C2, C11};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};
use rand::seq::IndexedRandom;

use super::harness::{Harness, choose_effects, frequent_snapshot_options, is_full_sweep, report_failpoint};
use super::snapshots::KEEP_ENTRIES;

const DIRECT_WRITE: &str = "checkpoint::direct::before";
const DIRECT_INSTALL: &str = "install::direct::before";
const FLUSH_DELAY: &str = "backlog::delay::before";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The first changes go to the backlog.
    Entering,
    /// The backlog is based on a snapshot that is newer than the checkpoint on disk.
    Deferring,
    /// Such a backlog is written to the checkpoint.
    Leaving,
}

pub(crate) const CASES: &[(&str, Stage)] = &[
    (DIRECT_WRITE, Stage::Entering),
    ("checkpoint::defer::after", Stage::Entering),
    ("checkpoint::defer::after", Stage::Deferring),
    (FLUSH_DELAY, Stage::Deferring),
    ("snapshot::row::before", Stage::Deferring),
    ("snapshot::rename::after", Stage::Deferring),
    ("snapshot::remove::after", Stage::Deferring),
    ("log::purge::after", Stage::Deferring),
    ("checkpoint::replace::before", Stage::Leaving),
    ("checkpoint::replacing::after", Stage::Leaving),
    ("checkpoint::replaced::before", Stage::Leaving),
    ("checkpoint::replace::after", Stage::Leaving),
    // The first direct write after the flush.
    ("checkpoint::direct::after", Stage::Leaving),
];
/// Hit when a received snapshot becomes the base of a backlog, and when that backlog is flushed.
pub(crate) const INSTALL_CASES: [&str; 4] =
    [DIRECT_INSTALL, "install::checkpoint::after", "install::snapshot::after", "checkpoint::replaced::before"];

impl Harness {
    async fn wait_for_next_hit(&self, node: u64, point: &str) -> Result<()> {
        let failpoints = self.failpoints(node);
        let before = failpoints.hits(point).await?;
        let is_hit = || async { failpoints.hits(point).await.ok().filter(|hits| *hits > before) };
        eventually(CLUSTER_TIMEOUT, &format!("node {node} reaches {point}"), is_hit).await.map(drop)
    }

    /// Brings a node to `stage`, and arms `point` there.
    async fn arm_at_stage(&self, node: u64, stage: Stage, point: &str, action: &str) -> Result<()> {
        let failpoints = self.failpoints(node);
        if stage != Stage::Entering {
            // Once there is a backlog, all changes go to it until it is flushed.
            failpoints.set(DIRECT_WRITE, "skip,times=1").await?;
            for point in ["checkpoint::defer::after", "snapshot::build::before", "snapshot::build::after"] {
                self.wait_for_next_hit(node, point).await?;
            }
        }
        failpoints.set(point, action).await?;
        match stage {
            Stage::Entering if point != DIRECT_WRITE => failpoints.set(DIRECT_WRITE, "skip").await,
            Stage::Leaving => failpoints.set(FLUSH_DELAY, "skip").await,
            Stage::Entering | Stage::Deferring => Ok(()),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_during_deferral() -> Result<()> {
    let mut harness =
        Harness::start("survives_faults_during_deferral", frequent_snapshot_options(KEEP_ENTRIES)).await?;
    for (point, stage) in CASES {
        for effect in choose_effects(point, &mut harness.rng) {
            let nodes = [harness.run.cluster.wait_for_leader().await?, harness.random_follower().await?];
            for node in nodes.sample(&mut harness.rng, if is_full_sweep() { 2 } else { 1 }).copied() {
                let fault = harness.run.begin_fault(point, Some(node));
                harness.arm_at_stage(node, *stage, point, effect.action()).await?;
                let outcome = harness.wait_for_failpoint_and_heal(&[node], point, effect, &[]).await?;
                harness.run.end_fault(fault);
                report_failpoint(point, effect, &format!("{stage:?}: {outcome}"));
            }
        }
    }
    harness.run.finish(&[C1, C2, C11]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_during_deferral_of_install() -> Result<()> {
    let options = frequent_snapshot_options(KEEP_ENTRIES);
    let mut harness = Harness::start("survives_faults_during_deferral_of_install", options).await?;
    for point in INSTALL_CASES {
        for effect in choose_effects(point, &mut harness.rng) {
            let fault = harness.run.begin_fault(point, None);
            let victim = harness.kill_follower_and_wait_for_purge().await?;
            let node = harness.run.cluster.node_mut(victim);
            for skipped in [DIRECT_INSTALL, FLUSH_DELAY].into_iter().filter(|skipped| *skipped != point) {
                node.add_startup_failpoint(skipped, "skip");
            }
            node.add_startup_failpoint(point, effect.action());
            node.start()?;
            let outcome = harness.wait_for_failpoint_and_heal(&[victim], point, effect, &[]).await?;
            harness.run.end_fault(fault);
            report_failpoint(point, effect, &format!("receiver {outcome}"));
        }
    }
    harness.run.finish(&[C1, C2, C11]).await
}
