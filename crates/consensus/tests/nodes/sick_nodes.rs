//! Tests of nodes that respond to heartbeats, but make no progress. The simulation covers faults of links.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{StopReason, Tuning};

use crate::cluster::{Cluster, TIMEOUT};
use crate::slow_disk::SlowDisks;

/// Waits until the status of node `via` allows exactly the nodes `stoppable` to stop, and its problems begin with
/// `problem`. If that is empty, there must be none.
async fn wait_for_stoppable(cluster: &Cluster, via: u64, stoppable: &[u64], problem: &str) {
    let mut problems = String::new();
    let reached = async {
        loop {
            let nodes = cluster.nodes[&via].status().await.nodes;
            problems = nodes.iter().filter_map(|node| node.problem.as_deref()).collect();
            if nodes.iter().all(|node| node.failures_tolerated_after_stop.is_some() == stoppable.contains(&node.id))
                && problems.starts_with(problem)
                && problems.is_empty() == problem.is_empty()
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let reached = tokio::time::timeout(TIMEOUT, reached).await;
    assert!(reached.is_ok(), "node {via} should allow {stoppable:?} and report {problem:?}, but reports {problems:?}");
}

/// No lock is held, so the log stands still.
#[tokio::test]
async fn idle_leader_with_hung_disk_is_replaced_and_named_by_every_node() {
    let disks = SlowDisks::default();
    let mut cluster = Cluster::start_with_slow_disks(3, Tuning::default(), &disks).await;
    wait_for_stoppable(&cluster, 1, &[1, 2, 3], "").await;
    let sick = cluster.wait_for_leader().await;
    let healthy = sick % 3 + 1;

    disks.pause([sick]);
    cluster.wait_for_unready_reason(sick, "disk does not complete writes").await;
    let mut leader = cluster.nodes[&healthy].watch_leader();
    let replaced = leader.wait_for(|leader| leader.is_some_and(|leader| leader != sick));
    tokio::time::timeout(TIMEOUT, replaced).await.expect("another node should lead").unwrap();
    cluster.acquire(healthy, "during").await;
    for via in 1..=3 {
        wait_for_stoppable(&cluster, via, &[sick], &format!("the disk of node {sick} does not")).await;
        let metrics = cluster.nodes[&via].metrics().await;
        assert_eq!(metrics.disk_stall >= Duration::from_secs(5), via == sick);
        assert_ne!(metrics.failures_tolerated, Some(1));
    }

    disks.pause([]);
    wait_for_stoppable(&cluster, sick, &[1, 2, 3], "").await;
}

/// It cannot store its successor's vote, so openraft still reports it as the leader.
#[tokio::test]
async fn former_leader_with_hung_disk_exits() {
    let disks = SlowDisks::default();
    let cluster = Cluster::start_with_slow_disks(3, Tuning::default(), &disks).await;
    wait_for_stoppable(&cluster, 1, &[1, 2, 3], "").await;
    let sick = cluster.wait_for_leader().await;
    disks.pause([sick]);
    let stop = tokio::time::timeout(Duration::from_secs(90), cluster.nodes[&sick].wait_for_stop()).await;
    let reason = stop.expect("the node should exit after 60 s");
    assert!(matches!(&reason, StopReason::Fatal(text) if text.contains("has completed no write")), "{reason:?}");
    disks.pause([]);
}

#[tokio::test]
async fn full_disk_of_idle_follower_keeps_other_nodes_from_stopping() {
    let disks = SlowDisks::default();
    let cluster = Cluster::start_with_slow_disks(3, Tuning::default(), &disks).await;
    wait_for_stoppable(&cluster, 1, &[1, 2, 3], "").await;
    disks.fill([2]);
    wait_for_stoppable(&cluster, 1, &[2], "the disk of node 2 is full").await;
    assert!(cluster.nodes[&2].metrics().await.problems["full_disk"]);
    cluster.wait_until_ready(2).await;

    disks.fill([2, 3]);
    wait_for_stoppable(&cluster, 1, &[], "the disk of node 2 is full").await;
    disks.fill([]);
    wait_for_stoppable(&cluster, 1, &[1, 2, 3], "").await;
}

#[tokio::test]
async fn idle_single_node_with_hung_disk_is_neither_ready_nor_healthy() {
    let disks = SlowDisks::default();
    let cluster = Cluster::start_with_slow_disks(1, Tuning::default(), &disks).await;
    cluster.wait_until_ready(1).await;
    disks.pause([1]);
    cluster.wait_for_unready_reason(1, "disk does not complete writes").await;
    assert!(cluster.nodes[&1].status().await.problem.is_some());
    disks.pause([]);
}

#[tokio::test]
async fn removal_that_leaves_hung_disk_in_every_quorum_needs_force() {
    let disks = SlowDisks::default();
    let mut cluster = Cluster::start_with_slow_disks(3, Tuning::default(), &disks).await;
    wait_for_stoppable(&cluster, 1, &[1, 2, 3], "").await;
    cluster.transfer_leader(1).await;
    disks.pause([2]);
    wait_for_stoppable(&cluster, 1, &[2], "the disk of node 2 does not complete writes").await;
    let rejected = cluster.nodes[&1].remove(3, false, deadline_after(TIMEOUT)).await.unwrap_err().to_string();
    assert!(
        rejected.contains("the disk of node 2 does not complete writes") && rejected.contains("--force"),
        "{rejected}"
    );
    cluster.acquire(1, "still granted").await;

    let node = &cluster.nodes[&1];
    let resume_once_proposed = async {
        while node.metrics().await.voter_count == 3 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        disks.pause([]);
    };
    let forced = async { tokio::join!(node.remove(3, true, deadline_after(TIMEOUT)), resume_once_proposed).0 };
    tokio::time::timeout(TIMEOUT, forced).await.expect("the removal should be proposed").unwrap();
}

/// Each sync takes longer than the longest election timeout, but not long enough for the disks to count as sick.
#[tokio::test]
async fn nodes_with_slow_disks_elect_leader() {
    let disks = SlowDisks::default();
    let mut cluster = Cluster::start_with_slow_disks(3, Tuning::default(), &disks).await;
    cluster.acquire(1, "before").await;
    disks.slow_down(Duration::from_millis(600));
    cluster.acquire(1, "slow").await;
    wait_for_stoppable(&cluster, 1, &[1, 2, 3], "").await;
    let leader = cluster.wait_for_leader().await;
    cluster.stop(leader).await;
    let survivor = &cluster.nodes[&(leader % 3 + 1)];
    let has_new_entry = |_: &u64| survivor.state().last_applied().is_some_and(|entry| entry.leader.node != leader);
    let mut applied = survivor.watch_applied();
    let committed = tokio::time::timeout(3 * TIMEOUT, applied.wait_for(has_new_entry)).await.map(drop);
    committed.expect("a new leader should commit");
}
