//! Tests of how nodes report to each other that a voter has no memory for more locks.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_consensus::Tuning;

use crate::cluster::{Cluster, TIMEOUT};

/// Waits until all running nodes report `expected` as the voter that is out of memory. The nodes in `full` report
/// themselves as out of memory.
async fn wait_for_memory_status(cluster: &Cluster, full: &BTreeSet<u64>, expected: Option<u64>) {
    let all = async {
        loop {
            let reported: Vec<_> =
                cluster.nodes.iter().map(|(id, node)| node.sync_memory_status(full.contains(id))).collect();
            if reported.iter().all(|reported| *reported == expected) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, all).await.unwrap_or_else(|_| panic!("not all nodes know {expected:?}"));
}

#[tokio::test]
async fn full_voter_is_reported_until_it_recovers_or_stops() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let leader = cluster.wait_for_leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    let none = BTreeSet::new();
    wait_for_memory_status(&cluster, &none, None).await;
    for full in [follower, leader] {
        wait_for_memory_status(&cluster, &BTreeSet::from([full]), Some(full)).await;
        wait_for_memory_status(&cluster, &none, None).await;
    }
    wait_for_memory_status(&cluster, &BTreeSet::from([follower]), Some(follower)).await;
    // A stopped node is no longer reported, because its memory use after a restart is unknown.
    cluster.stop(follower).await;
    wait_for_memory_status(&cluster, &none, None).await;
}
