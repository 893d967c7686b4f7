//! Failpoints hit while a node that lost its data rejoins the cluster.

use anyhow::{Context, Result};
use leasehold_testkit::checker::Invariant::{C1, C2, C6, C7, C11};

use super::harness::{FailpointEffect, Harness, frequent_snapshot_options, report_failpoint};

/// Number of entries kept in the log although a snapshot covers them. Small enough that a wiped node needs a snapshot.
const KEEP_ENTRIES: u64 = 50;

/// Failpoints on the joining node.
pub(crate) const JOINER_CASES: [&str; 6] = [
    "identity::rename::before",
    "identity::rename::after",
    "identity::join::after",
    "install::snapshot::after",
    "apply::entry::before",
    "membership::joint::after",
];
/// Failpoints on the leader. The last one is between the two steps of the joint membership change.
pub(crate) const LEADER_CASES: [&str; 2] = ["membership::learner::after", "membership::joint::after"];

impl Harness {
    /// Wipes a follower and lets it rejoin, while either that node or the leader crashes at `point`.
    async fn wipe_follower_and_rejoin(&mut self, point: &str, on_leader: bool) -> Result<()> {
        let victim = self.random_follower().await?;
        let leader = self.run.cluster.wait_for_leader().await?;
        let fault = self.run.begin_fault(point, Some(victim));
        let status = self.run.cluster.status(leader).await.context("no leader status")?;
        let before = status.nodes.iter().find(|node| node.id == victim).context("not a member")?.member_id;
        let armed_node = if on_leader { leader } else { victim };
        self.run.cluster.node_mut(victim).kill()?;
        self.run.cluster.node_mut(victim).wipe()?;
        if on_leader {
            self.failpoints(leader).set(point, FailpointEffect::Abort.action()).await?;
        } else {
            self.run.cluster.node_mut(victim).add_startup_failpoint(point, FailpointEffect::Abort.action());
        }
        self.run.cluster.node_mut(victim).start()?;
        let outcome = self.wait_for_failpoint_and_heal(&[armed_node], point, FailpointEffect::Abort, &[]).await?;
        self.run.cluster.wait_until_joined(victim, before).await.with_context(|| format!("after {point}"))?;
        self.run.end_fault(fault);
        report_failpoint(
            point,
            FailpointEffect::Abort,
            &format!("{} {outcome}", if on_leader { "leader" } else { "joining node" }),
        );
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_crashes_during_rejoin() -> Result<()> {
    let mut harness = Harness::start("survives_crashes_during_rejoin", frequent_snapshot_options(KEEP_ENTRIES)).await?;
    for point in JOINER_CASES {
        harness.wipe_follower_and_rejoin(point, false).await?;
    }
    for point in LEADER_CASES {
        harness.wipe_follower_and_rejoin(point, true).await?;
    }
    harness.run.finish(&[C1, C2, C6, C7, C11]).await
}
