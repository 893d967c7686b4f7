//! Tests of linearizable reads through any node.

use std::sync::mpsc;

use leasehold_consensus::Tuning;
use leasehold_consensus::clock::deadline_after;
use tokio::sync::oneshot;
use tokio::task::block_in_place;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};

/// The number of grants made while the read is pending. Together they take much longer than a read that only waits for
/// the leader.
const CONCURRENT_GRANTS: usize = 20;

/// The round that confirms a read index also carries the commit index, so a follower has usually applied it when the
/// response arrives. This test stalls the follower's applier by holding a read lock on its state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_read_waits_until_acknowledged_writes_are_applied() {
    let mut cluster = Cluster::start(3, Tuning { leader_wait_max: TIMEOUT, ..Tuning::default() }).await;
    let leader = cluster.wait_for_leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    cluster.stop(follower).await;
    // Give the follower its own runtime, so that its blocked applier does not stall the other nodes.
    let follower_runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap();
    block_in_place(|| follower_runtime.block_on(cluster.restart(follower)));
    cluster.acquire(follower, "before").await;

    let node = cluster.nodes[&follower].clone();
    let (release, released) = mpsc::channel::<()>();
    let (locked_tx, locked_rx) = oneshot::channel();
    let blocker = std::thread::spawn({
        let node = node.clone();
        move || {
            let _state = node.state();
            locked_tx.send(()).unwrap();
            // Returns when the sender is dropped.
            let _ = released.recv();
        }
    });
    locked_rx.await.unwrap();
    let token = cluster.acquire(leader, "acknowledged").await;
    let reader = node.clone();
    let read = tokio::spawn(async move { reader.read_barrier(deadline_after(TIMEOUT)).await });
    for number in 0..CONCURRENT_GRANTS {
        cluster.acquire(leader, &format!("meanwhile-{number}")).await;
    }
    let early = read.is_finished();
    drop(release);
    blocker.join().unwrap();
    assert!(!early, "the read returned too early");
    read.await.unwrap().unwrap();
    assert!(is_held_with_token(&node, "acknowledged", token));
    block_in_place(|| follower_runtime.block_on(cluster.stop(follower)));
    follower_runtime.shutdown_background();
}
