//! Nodes that find another cluster where they expect their own.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_consensus::Readiness;

use crate::cluster::{Cluster, SOON, holds};

/// Starts a node with only itself in its settings, and stops it once it is a cluster of its own.
async fn start_alone(cluster: &mut Cluster, id: u64) {
    let all = cluster.peers.clone();
    cluster.peers = BTreeMap::from([(id, all[&id].clone())]);
    cluster.restart(id).await;
    cluster.ready(id).await;
    cluster.stop(id).await;
    cluster.peers = all;
}

/// Flags are forgotten, and the nodes look like one cluster afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_were_started_alone_tell_each_other_apart_and_become_one_cluster() {
    let mut cluster = Cluster::place(3).await;
    for id in 1..=3 {
        start_alone(&mut cluster, id).await;
    }
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    for id in 1..=3 {
        cluster.hindered(id, "belong to other clusters, so this node grants no new locks").await;
        let trouble = cluster.running[&id].status().await.trouble.unwrap_or_default();
        assert!(
            trouble.contains("keep that node's data directory") && trouble.contains("empty directories"),
            "{trouble}"
        );
    }
    // The first one is to stay. It goes on while the nodes that it lists are silent.
    for id in [2, 3] {
        cluster.stop(id).await;
        drop(cluster.take_folder(id));
    }
    cluster.ready(1).await;
    let token = cluster.grant(1, "held").await;
    // Two nodes join one. Both know that the other one is new.
    cluster.joins = true;
    for id in [2, 3] {
        cluster.restart(id).await;
    }
    for id in [2, 3] {
        cluster.ready(id).await;
        assert!(holds(&cluster.running[&id], "held", token));
    }
    assert_eq!(cluster.running[&1].status().await.failures_tolerated, Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stray_node_does_not_stop_a_healthy_cluster() {
    let mut cluster = Cluster::place(3).await;
    start_alone(&mut cluster, 3).await;
    let stray = cluster.take_folder(3);
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.grant(1, "founded").await;
    cluster.agree().await;
    cluster.stop(3).await;
    drop(cluster.folders.insert(3, stray));
    cluster.restart(3).await;
    cluster.hindered(3, "belong to other clusters").await;
    for id in [1, 2] {
        let advised = async {
            while !cluster.running[&id].status().await.advice.is_some_and(|advice| advice.contains("node 3 at")) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(SOON, advised).await.expect("it names the stray node");
        assert_eq!(cluster.running[&id].readiness(), Readiness::Ready, "node {id}");
    }
    cluster.grant(2, "they go on").await;
}
