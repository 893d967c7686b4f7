//! Tests of linearizable reads through any node.

use std::pin::pin;
use std::sync::mpsc;

use leasehold_consensus::Tuning;
use leasehold_consensus::clock::deadline_after;
use tokio::sync::oneshot;
use tokio::task::block_in_place;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};

/// The number of grants made while the read is pending. Together they take longer than getting a read index.
const CONCURRENT_GRANTS: usize = 20;

/// The round that confirms a read index also carries the commit index, so a follower has usually applied it when the
/// response arrives. This test stalls the follower's applier by holding a read lock on its state. That blocks
/// a thread, so it needs real time.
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

    // The blocked applier can stall the follower's other tasks. Such a read never gets its read index, and shows nothing.
    let attempts = async { while !read_with_stalled_applier(&mut cluster, leader, follower).await {} };
    tokio::time::timeout(TIMEOUT, attempts).await.expect("no read got its read index while the applier was stalled");
    block_in_place(|| follower_runtime.block_on(cluster.stop(follower)));
    follower_runtime.shutdown_background();
}

/// Checks that a read waits for the applier, and returns whether it got its read index in the meantime.
async fn read_with_stalled_applier(cluster: &mut Cluster, leader: u64, follower: u64) -> bool {
    let node = cluster.nodes[&follower].clone();
    let earlier_reads = node.read_index_count();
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
    let lock = format!("acknowledged-{earlier_reads}");
    let token = cluster.acquire(leader, &lock).await;
    let mut read = pin!(node.read_barrier(deadline_after(TIMEOUT)));
    let grants = async {
        for number in 0..CONCURRENT_GRANTS {
            cluster.acquire(leader, &format!("{lock}-{number}")).await;
        }
    };
    tokio::select! {
        result = &mut read => panic!("the read returned too early: {result:?}"),
        () = grants => {}
    }
    let has_read_index = node.read_index_count() > earlier_reads;
    drop(release);
    blocker.join().unwrap();
    read.await.unwrap();
    assert!(is_held_with_token(&node, &lock, token));
    has_read_index
}
