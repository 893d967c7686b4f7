//! Tests of nodes that respond to heartbeats, but make no progress. The simulation covers faults of links.

use std::time::Duration;

use leasehold_consensus::Tuning;

use crate::cluster::{Cluster, TIMEOUT};
use crate::slow_disk::SlowDisks;

/// Waits until the status of node `via` allows exactly the nodes `stoppable` to stop, and returns its problems.
async fn wait_for_stoppable(cluster: &Cluster, via: u64, stoppable: &[u64]) -> String {
    let reached = async {
        loop {
            let nodes = cluster.nodes[&via].status().await.nodes;
            if nodes.iter().all(|node| node.failures_tolerated_after_stop.is_some() == stoppable.contains(&node.id)) {
                return nodes.into_iter().filter_map(|node| node.problem).collect();
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached).await.unwrap_or_else(|_| panic!("node {via} should allow {stoppable:?}"))
}

/// No lock is held, so the log stands still.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_leader_with_hung_disk_is_replaced_and_named_by_every_node() {
    let disks = SlowDisks::default();
    let mut cluster = Cluster::start_with_slow_disks(3, Tuning::default(), &disks).await;
    wait_for_stoppable(&cluster, 1, &[1, 2, 3]).await;
    let sick = cluster.wait_for_leader().await;
    let healthy = sick % 3 + 1;

    disks.pause([sick]);
    cluster.wait_for_unready_reason(sick, "disk does not complete writes").await;
    let mut leader = cluster.nodes[&healthy].watch_leader();
    let replaced = leader.wait_for(|leader| leader.is_some_and(|leader| leader != sick));
    tokio::time::timeout(TIMEOUT, replaced).await.expect("another node should lead").unwrap();
    cluster.acquire(healthy, "during").await;
    for via in 1..=3 {
        let problems = wait_for_stoppable(&cluster, via, &[sick]).await;
        assert!(problems.starts_with(&format!("the disk of node {sick} does not")), "{problems}");
        let metrics = cluster.nodes[&via].metrics().await;
        assert_eq!(metrics.disk_stall >= Duration::from_secs(5), via == sick);
        assert_ne!(metrics.failures_tolerated, Some(1));
    }

    disks.pause([]);
    assert_eq!(wait_for_stoppable(&cluster, sick, &[1, 2, 3]).await, "");
}
