//! Tests of leadership transfer. The requested node becomes the leader, and client requests are delayed but do not
//! fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{LeaderChange, TransferLeaderError, Tuning};

use crate::cluster::{Cluster, TIMEOUT, open_session};

async fn transfer_leader(cluster: &Cluster, via: u64, to: Option<u64>) -> Result<LeaderChange, TransferLeaderError> {
    cluster.nodes[&via].transfer_leader(to, deadline_after(TIMEOUT)).await
}

/// A command that the old leader accepted but did not replicate to the new one would have an unknown outcome.
#[tokio::test]
async fn transfer_loses_no_commands() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let clients: Vec<_> = (0..30)
        .map(|client| {
            let node = cluster.nodes[&(client % 3 + 1)].clone();
            let (stop, done) = (Arc::clone(&stop), Arc::clone(&done));
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    node.submit(open_session(), deadline_after(TIMEOUT)).await?;
                    done.fetch_add(1, Ordering::Relaxed);
                }
                Ok::<_, leasehold_consensus::SubmitError>(())
            })
        })
        .collect();
    let mut leader = cluster.wait_for_leader().await;
    for via in [1, 2, 3, 1, 2, 3] {
        let next = leader % 3 + 1;
        let transferred = transfer_leader(&cluster, via, Some(next)).await;
        assert_eq!(transferred, Ok(LeaderChange { leader: next, previous_leader: leader }));
        leader = next;
        let before = done.load(Ordering::Relaxed);
        while done.load(Ordering::Relaxed) < before + 100 {
            tokio::task::yield_now().await;
        }
    }
    stop.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn transfer_to_stopped_node_is_rejected() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    let leader = cluster.wait_for_leader().await;
    let (down, up) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.stop(down).await;
    assert_eq!(transfer_leader(&cluster, up, Some(down)).await, Err(TransferLeaderError::Unreachable { node: down }));
    let same = LeaderChange { leader, previous_leader: leader };
    assert_eq!(transfer_leader(&cluster, up, Some(leader)).await, Ok(same), "already the leader");
    let best = transfer_leader(&cluster, leader, None).await;
    assert_eq!(best, Ok(LeaderChange { leader: up, previous_leader: leader }), "the other node is down");
}

#[tokio::test]
async fn transfer_to_rejoined_node_uses_its_node_number() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    cluster.stop(3).await;
    drop(cluster.replace_data_dir(3));
    cluster.restart(3).await;
    cluster.wait_until_ready(3).await;
    let previous_leader = cluster.wait_for_leader().await;
    let transferred = transfer_leader(&cluster, 3, Some(3)).await;
    assert_eq!(transferred, Ok(LeaderChange { leader: 3, previous_leader }));
    cluster.acquire(1, "it leads").await;
    cluster.wait_for_catch_up().await;
    let all_reachable = async {
        while cluster.nodes[&3].metrics().await.failures_tolerated != Some(1) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, all_reachable).await.expect("both peers should follow");
    let metrics = cluster.nodes[&3].metrics().await;
    assert!(metrics.is_leader && metrics.has_leader);
    assert_eq!((metrics.voter_count, metrics.heartbeat_latency.into_keys().collect::<Vec<_>>()), (3, vec![1, 2]));
    let back = transfer_leader(&cluster, 1, Some(previous_leader)).await;
    assert_eq!(back, Ok(LeaderChange { leader: previous_leader, previous_leader: 3 }));
    let peers: Vec<u64> = cluster.nodes[&previous_leader].metrics().await.heartbeat_latency.into_keys().collect();
    assert!(peers.contains(&3) && peers.iter().all(|peer| *peer <= 3), "{peers:?}");
}
