//! Failpoints hit while nodes serve requests.

use anyhow::Result;
use leasehold_testkit::checker::Invariant::{C1, C2, C3, C4, C6, C7, C9, C11, C12};

use super::harness::{Harness, choose_effects, frequent_snapshot_options, is_full_sweep, report_failpoint};

/// The nodes on which a failpoint is armed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetNodes {
    Leader,
    Follower,
    Any,
    /// All nodes, for failpoints that are hit wherever clients are connected.
    AllNodes,
    /// All followers, for failpoints that are hit when clients are connected to a follower.
    AllFollowers,
}

pub(crate) const CASES: &[(&str, TargetNodes)] = &[
    ("propose::entry::before", TargetNodes::Leader),
    ("propose::entry::after", TargetNodes::Leader),
    ("peer_append::send::before", TargetNodes::Leader),
    ("peer_append::answer::before", TargetNodes::Follower),
    ("peer_append::answer::after", TargetNodes::Leader),
    ("peer_forward::send::before", TargetNodes::AllFollowers),
    ("peer_forward::answer::before", TargetNodes::Leader),
    ("peer_forward::answer::after", TargetNodes::AllFollowers),
    ("peer_read_index::answer::before", TargetNodes::Leader),
    ("acquire::submit::before", TargetNodes::AllNodes),
    ("grant::answer::before", TargetNodes::AllNodes),
    ("log::append::before", TargetNodes::Any),
    ("log::append::after", TargetNodes::Any),
    ("log::flush::before", TargetNodes::Any),
    ("log::sync::before", TargetNodes::Any),
    ("log::sync::after", TargetNodes::Any),
    ("log::mark::before", TargetNodes::Any),
    ("mark::write::before", TargetNodes::Any),
    ("log::mark::after", TargetNodes::Any),
    ("log::commit::before", TargetNodes::Any),
    ("log::commit::after", TargetNodes::Any),
    ("apply::entry::before", TargetNodes::Any),
    ("apply::entry::after", TargetNodes::Any),
    ("apply::answer::after", TargetNodes::Leader),
    ("checkpoint::take::before", TargetNodes::Any),
    ("checkpoint::take::after", TargetNodes::Any),
    ("checkpoint::batch::before", TargetNodes::Any),
    ("checkpoint::batch::after", TargetNodes::Any),
    ("checkpoint::flush::before", TargetNodes::Any),
    ("checkpoint::flush::after", TargetNodes::Any),
    ("snapshot::build::before", TargetNodes::Any),
    ("snapshot::create::before", TargetNodes::Any),
    ("snapshot::create::after", TargetNodes::Any),
    ("snapshot::row::before", TargetNodes::Any),
    ("snapshot::end::before", TargetNodes::Any),
    ("snapshot::sync::before", TargetNodes::Any),
    ("snapshot::sync::after", TargetNodes::Any),
    ("snapshot::rename::before", TargetNodes::Any),
    ("snapshot::rename::after", TargetNodes::Any),
    ("folder::sync::before", TargetNodes::Any),
    ("folder::sync::after", TargetNodes::Any),
    ("snapshot::remove::before", TargetNodes::Any),
    ("snapshot::remove::after", TargetNodes::Any),
    ("snapshot::build::after", TargetNodes::Any),
];

/// Runs every second case, starting at `first`, on one cluster.
async fn run_every_second_case(test: &str, first: usize) -> Result<()> {
    let mut harness = Harness::start(test, frequent_snapshot_options(10_000_000)).await?;
    for (point, target) in CASES.iter().skip(first).step_by(2) {
        for effect in choose_effects(point, &mut harness.rng) {
            let (leader, followers) = harness.leader_and_followers().await?;
            let follower = harness.random_follower().await?;
            let node_sets = match target {
                TargetNodes::Leader => vec![vec![leader]],
                TargetNodes::Follower => vec![vec![follower]],
                TargetNodes::Any if is_full_sweep() => vec![vec![leader], vec![follower]],
                TargetNodes::Any => vec![vec![if rand::RngExt::random(&mut harness.rng) { leader } else { follower }]],
                TargetNodes::AllNodes => vec![harness.run.cluster.ids()],
                TargetNodes::AllFollowers => vec![followers],
            };
            for nodes in node_sets {
                let fault = harness.run.begin_fault(point, None);
                harness.arm_failpoint(&nodes, point, effect).await?;
                let outcome = harness.wait_for_failpoint_and_heal(&nodes, point, effect, &[]).await?;
                harness.run.end_fault(fault);
                report_failpoint(point, effect, &format!("leader was {leader}; {outcome}"));
            }
        }
    }
    harness.run.finish(&[C1, C2, C3, C4, C6, C7, C9, C11, C12]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_on_serving_node_odd_cases() -> Result<()> {
    run_every_second_case("survives_faults_on_serving_node_odd_cases", 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_on_serving_node_even_cases() -> Result<()> {
    run_every_second_case("survives_faults_on_serving_node_even_cases", 1).await
}
