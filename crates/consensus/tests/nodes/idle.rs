//! What a node writes while nothing happens.

use leasehold_consensus::Tuning;

use crate::cluster::{Cluster, TIMEOUT, applied_index};

/// Its only business is the time. An entry for each reading of the clock would wear out disks for nothing.
#[tokio::test]
async fn idle_node_with_held_lock_writes_few_entries() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.grant(1, "held").await;
    let node = &cluster.running[&1];
    let (before, started_at) = (applied_index(node), node.now());
    let mut changes = node.applied();
    let time_advanced = changes.wait_for(|_| node.now() > started_at.plus_ms(4_000));
    tokio::time::timeout(TIMEOUT, time_advanced).await.expect("log time goes on").unwrap();
    let (entries, ms) = (applied_index(node) - before, started_at.ms_until(node.now()));
    assert!(entries <= ms / 700 + 1, "{entries} entries in {ms} ms of log time");
}
