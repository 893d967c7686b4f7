//! Failpoints hit while a node truncates uncommitted entries from its log.

use anyhow::Result;
use leasehold_testkit::checker::Invariant::{C1, C2, C6, C7, C11};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, StatusClient, eventually};

use super::harness::{Harness, choose_effects, frequent_snapshot_options, report_failpoint};

pub(crate) const CASES: [&str; 3] = ["log::truncate::before", "log::cut::after", "log::truncate::after"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_during_log_truncation() -> Result<()> {
    let mut harness =
        Harness::start("survives_faults_during_log_truncation", frequent_snapshot_options(10_000_000)).await?;
    for point in CASES {
        for effect in choose_effects(point, &mut harness.rng) {
            let (leader, followers) = harness.leader_and_followers().await?;
            let fault = harness.run.begin_fault(point, Some(leader));
            let failpoints = harness.failpoints(leader);
            failpoints.set(point, effect.action()).await?;
            // The leader keeps appending entries but cannot replicate them.
            failpoints.set("peer_append::send::before", "pause").await?;
            let appended = || async { failpoints.hits("log::append::after").await.ok() };
            let before = eventually(CLUSTER_TIMEOUT, "the leader answers", appended).await?;
            let has_appended = || async { appended().await.filter(|now| *now > before) };
            eventually(CLUSTER_TIMEOUT, "the leader appends entries that no follower receives", has_appended).await?;
            let others: Vec<String> =
                followers.iter().map(|id| harness.run.cluster.node(*id).client_address()).collect();
            let elected = || async {
                for address in &others {
                    let reported_leader = StatusClient::fetch(address).await?.leader?;
                    if reported_leader == leader {
                        return None;
                    }
                }
                Some(())
            };
            eventually(CLUSTER_TIMEOUT, "the others elect another leader", elected).await?;
            // The new leader's first message may have already triggered the failpoint and killed the node.
            let _result = failpoints.set("peer_append::send::before", "off").await;
            let outcome = harness.wait_for_failpoint_and_heal(&[leader], point, effect, &[]).await?;
            harness.run.end_fault(fault);
            report_failpoint(point, effect, &format!("former leader {outcome}"));
        }
    }
    harness.run.finish(&[C1, C2, C6, C7, C11]).await
}
