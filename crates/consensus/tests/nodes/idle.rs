//! Tests of what an idle node writes.

use leasehold_consensus::Tuning;

use crate::cluster::{Cluster, TIMEOUT, applied_index};

/// The leader only needs to advance log time. Writing an entry for every clock reading would wear out disks needlessly.
#[tokio::test]
async fn idle_node_with_held_lock_writes_few_entries() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.acquire(1, "held").await;
    let node = &cluster.nodes[&1];
    let (before, started_at) = (applied_index(node), node.now());
    let mut changes = node.watch_applied();
    let time_advanced = changes.wait_for(|_| node.now() > started_at.plus_ms(4_000));
    tokio::time::timeout(TIMEOUT, time_advanced).await.expect("log time should advance").unwrap();
    let (entries, ms) = (applied_index(node) - before, started_at.ms_until(node.now()));
    assert!(entries <= ms / 700 + 1, "{entries} entries in {ms} ms of log time");
}
