//! Failpoints hit during leader election.

use anyhow::Result;
use leasehold_testkit::checker::Invariant::{C1, C2, C6, C7, C11};

use super::harness::{Harness, choose_effects, frequent_snapshot_options, report_failpoint};

pub(crate) const CASES: [&str; 8] = [
    "peer_vote::send::before",
    "peer_vote::answer::before",
    "peer_vote::answer::after",
    "vote::save::before",
    "vote::sync::before",
    "vote::save::after",
    "mark::sync::before",
    "mark::sync::after",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_during_election() -> Result<()> {
    let mut harness = Harness::start("survives_faults_during_election", frequent_snapshot_options(10_000_000)).await?;
    for point in CASES {
        for effect in choose_effects(point, &mut harness.rng) {
            let (leader, followers) = harness.leader_and_followers().await?;
            let fault = harness.run.begin_fault(point, None);
            for id in &followers {
                harness.failpoints(*id).set(point, effect.action()).await?;
            }
            harness.run.cluster.node_mut(leader).kill()?;
            // Wait for whichever follower hits the failpoint first. The other one may hit it too.
            let outcome = harness.wait_for_failpoint_and_heal(&followers, point, effect, &[leader]).await?;
            harness.run.end_fault(fault);
            report_failpoint(point, effect, &format!("candidate or voter {outcome}"));
        }
    }
    harness.run.finish(&[C1, C2, C6, C7, C11]).await
}
