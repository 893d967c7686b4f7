//! Tests of nodes whose configured peers belong to a foreign cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_consensus::Readiness;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};

/// Starts a node with no peers configured, and stops it once it has bootstrapped its own cluster.
async fn bootstrap_single_node(cluster: &mut Cluster, id: u64) {
    let all = cluster.peers.clone();
    cluster.peers = BTreeMap::from([(id, all[&id].clone())]);
    cluster.restart(id).await;
    cluster.wait_until_ready(id).await;
    cluster.stop(id).await;
    cluster.peers = all;
}

/// The operator omits the peer flags on the first start and adds them later, so the nodes appear to be one cluster.
#[tokio::test]
async fn separately_bootstrapped_nodes_detect_split_and_can_be_merged() {
    let mut cluster = Cluster::new_stopped(3).await;
    for id in 1..=3 {
        bootstrap_single_node(&mut cluster, id).await;
    }
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    for id in 1..=3 {
        cluster.wait_for_unready_reason(id, "belong to other clusters, so this node grants no new locks").await;
        let problem = cluster.nodes[&id].status().await.problem.unwrap_or_default();
        assert!(
            problem.contains("keep that node's data directory") && problem.contains("empty directories"),
            "{problem}"
        );
    }
    // Keep node 1. It serves again while its configured peers are unreachable.
    for id in [2, 3] {
        cluster.stop(id).await;
        drop(cluster.replace_data_dir(id));
    }
    cluster.wait_until_ready(1).await;
    let token = cluster.acquire(1, "held").await;
    // Nodes 2 and 3 join the single-node cluster at the same time. Each sees that the other is new as well.
    cluster.allow_join = true;
    for id in [2, 3] {
        cluster.restart(id).await;
    }
    for id in [2, 3] {
        cluster.wait_until_ready(id).await;
        assert!(is_held_with_token(&cluster.nodes[&id], "held", token));
    }
    cluster.wait_for_tolerance(1, 1).await;
}

#[tokio::test]
async fn foreign_node_does_not_stop_healthy_cluster() {
    let mut cluster = Cluster::new_stopped(3).await;
    bootstrap_single_node(&mut cluster, 3).await;
    let foreign_dir = cluster.replace_data_dir(3);
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    cluster.stop(3).await;
    drop(cluster.temp_dirs.insert(3, foreign_dir));
    cluster.restart(3).await;
    cluster.wait_for_unready_reason(3, "belong to other clusters").await;
    for id in [1, 2] {
        let advised = async {
            while !cluster.nodes[&id].status().await.advice.is_some_and(|advice| advice.contains("node 3 at")) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, advised).await.expect("should name the foreign node");
        assert_eq!(cluster.nodes[&id].readiness(), Readiness::Ready, "node {id}");
    }
    cluster.acquire(2, "they go on").await;
}
