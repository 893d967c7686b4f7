//! Failpoints hit when a follower lags far enough to need a snapshot.

use anyhow::Result;
use leasehold_testkit::checker::Invariant::{C1, C2, C11};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};

use super::harness::{Harness, applied_index, choose_effects, frequent_snapshot_options, report_failpoint};

/// Number of entries kept in the log although a snapshot covers them.
pub(crate) const KEEP_ENTRIES: u64 = 5;
/// A lag, in log entries, at which the next purge removes entries that the follower still needs. It exceeds the
/// snapshot interval plus `KEEP_ENTRIES`.
const LAG_ENTRIES: u64 = 80;

pub(crate) const RECEIVE_CASES: [&str; 16] = [
    "receive::chunk::before",
    "receive::chunk::after",
    "receive::check::before",
    "receive::check::after",
    "install::snapshot::before",
    "install::load::before",
    "snapshot::load::before",
    "install::load::after",
    "checkpoint::replace::before",
    "checkpoint::replacing::after",
    "checkpoint::replaced::before",
    "checkpoint::replace::after",
    "install::checkpoint::after",
    "install::tables::before",
    "install::tables::after",
    "install::snapshot::after",
];
pub(crate) const SEND_CASES: [&str; 4] = [
    "peer_snapshot::send::before",
    "peer_snapshot::chunk::before",
    "peer_snapshot::answer::before",
    "peer_snapshot::answer::after",
];
pub(crate) const PURGE_CASES: [&str; 2] = ["log::purge::before", "log::purge::after"];

impl Harness {
    /// Kills a follower and waits until the leader has purged entries that the follower is missing.
    pub(crate) async fn kill_follower_and_wait_for_purge(&mut self) -> Result<u64> {
        let victim = self.random_follower().await?;
        self.run.cluster.node_mut(victim).kill()?;
        let leader = self.run.cluster.wait_for_leader().await?;
        let address = self.run.cluster.node(leader).client_address();
        let applied = || applied_index(&address, leader);
        let applied_at_kill = eventually(CLUSTER_TIMEOUT, "the leader reports its applied index", applied).await?;
        let is_far_ahead = || async { applied().await.filter(|now| *now > applied_at_kill + LAG_ENTRIES) };
        eventually(CLUSTER_TIMEOUT, "the dead node is far behind", is_far_ahead).await?;
        let failpoints = self.failpoints(leader);
        let purges = || async { failpoints.hits("log::purge::after").await.ok() };
        let before = eventually(CLUSTER_TIMEOUT, "the leader reports its purges", purges).await?;
        let purged = || async { purges().await.filter(|now| *now > before) };
        eventually(CLUSTER_TIMEOUT, "the log is purged past the dead node", purged).await?;
        Ok(victim)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_while_receiving_snapshot() -> Result<()> {
    let mut harness =
        Harness::start("survives_faults_while_receiving_snapshot", frequent_snapshot_options(KEEP_ENTRIES)).await?;
    for point in RECEIVE_CASES.into_iter().chain(["peer_snapshot::answer::before"]) {
        for effect in choose_effects(point, &mut harness.rng) {
            let fault = harness.run.begin_fault(point, None);
            let victim = harness.kill_follower_and_wait_for_purge().await?;
            harness.run.cluster.node_mut(victim).add_startup_failpoint(point, effect.action());
            harness.run.cluster.node_mut(victim).start()?;
            let outcome = harness.wait_for_failpoint_and_heal(&[victim], point, effect, &[]).await?;
            harness.run.end_fault(fault);
            report_failpoint(point, effect, &format!("receiver {outcome}"));
        }
    }
    harness.run.finish(&[C1, C2, C11]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_while_sending_snapshot_or_purging_log() -> Result<()> {
    let mut harness = Harness::start(
        "survives_faults_while_sending_snapshot_or_purging_log",
        frequent_snapshot_options(KEEP_ENTRIES),
    )
    .await?;
    for point in SEND_CASES.into_iter().filter(|point| *point != "peer_snapshot::answer::before") {
        for effect in choose_effects(point, &mut harness.rng) {
            let fault = harness.run.begin_fault(point, None);
            let victim = harness.kill_follower_and_wait_for_purge().await?;
            let leader = harness.run.cluster.wait_for_leader().await?;
            harness.failpoints(leader).set(point, effect.action()).await?;
            harness.run.cluster.node_mut(victim).start()?;
            let outcome = harness.wait_for_failpoint_and_heal(&[leader], point, effect, &[]).await?;
            harness.run.end_fault(fault);
            report_failpoint(point, effect, &format!("sender {outcome}"));
        }
    }
    for point in PURGE_CASES {
        for effect in choose_effects(point, &mut harness.rng) {
            let (leader, _) = harness.leader_and_followers().await?;
            for node in [leader, harness.random_follower().await?] {
                let fault = harness.run.begin_fault(point, Some(node));
                // Use the very next purge. There is only one in 300 entries, and two can outlast the deadline.
                harness.failpoints(node).set(point, effect.action()).await?;
                let outcome = harness.wait_for_failpoint_and_heal(&[node], point, effect, &[]).await?;
                harness.run.end_fault(fault);
                report_failpoint(point, effect, &outcome);
            }
        }
    }
    harness.run.finish(&[C1, C2, C11]).await
}
