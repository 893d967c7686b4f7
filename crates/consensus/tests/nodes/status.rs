//! Reading a node's status and metrics while it applies entries.

use leasehold_consensus::{Node, Tuning};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, TIMEOUT};

fn poll_until(stop: CancellationToken, node: Node, is_status: bool) -> JoinHandle<u64> {
    tokio::spawn(async move {
        let mut applied = 0;
        while !stop.is_cancelled() {
            applied = if is_status { node.status().await.nodes[0].applied } else { node.metrics().await.applied_index };
            tokio::task::yield_now().await;
        }
        applied
    })
}

/// Needs real time, because only threads can deadlock.
/// One worker thread remains for the timeout if both readers and the applier deadlock.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn status_and_metrics_do_not_deadlock_with_applier() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let stop = CancellationToken::new();
    let readers = [true, false].map(|is_status| poll_until(stop.clone(), cluster.nodes[&1].clone(), is_status));
    for number in 0..500 {
        let name = number.to_string();
        tokio::time::timeout(TIMEOUT, Box::pin(cluster.acquire(1, &name))).await.expect("the applier is stuck");
    }
    stop.cancel();
    for reader in readers {
        assert!(reader.await.unwrap() > 0);
    }
}
