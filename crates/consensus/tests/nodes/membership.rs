//! Nodes that lost their data join again, and what they left behind does not take part.

use std::collections::BTreeSet;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Readiness, RemoveError, StopReason, SubmitError, Tuning};
use leasehold_state_machine::LEVEL_FIRST;
use tokio::net::TcpListener;

use crate::cluster::{Cluster, SOON, holds};

/// The Raft ids of all nodes, as one of them tells them.
async fn member_ids(cluster: &Cluster, through: u64) -> Vec<(u64, u64)> {
    let status = cluster.running[&through].status().await;
    status.nodes.iter().map(|node| (node.id, node.member_id)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_comes_back_under_another_raft_id() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let token = cluster.grant(2, "held").await;
    cluster.agree().await;
    let mut ids = BTreeSet::from([3]);
    for _ in 0..2 {
        cluster.stop(3).await;
        drop(cluster.take_folder(3));
        cluster.restart(3).await;
        cluster.ready(3).await;
        assert!(holds(&cluster.running[&3], "held", token));
        let nodes = member_ids(&cluster, 1).await;
        assert_eq!(nodes.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [1, 2, 3]);
        assert!(ids.insert(nodes[2].1), "{nodes:?}: no folder has the Raft id of another");
    }
    // Its vote counts: without it there is no majority.
    cluster.stop(2).await;
    cluster.grant(3, "through the new folder").await;
    // It is the same member after a restart.
    cluster.stop(3).await;
    cluster.restart(3).await;
    cluster.ready(3).await;
    cluster.grant(1, "after its restart").await;
    assert!(ids.contains(&member_ids(&cluster, 3).await[2].1));
}

/// Other nodes may have a leader, and its client could ask them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_joins_refuses_calls_at_once() {
    let mut cluster = Cluster::start(3, Tuning { leader_wait_max: 2 * SOON, ..Tuning::default() }).await;
    cluster.grant(1, "founded").await;
    cluster.stop(1).await;
    cluster.stop(3).await;
    drop(cluster.take_folder(3));
    cluster.restart(3).await;
    // Without a majority nobody takes it in.
    cluster.hindered(3, "listed peers belong to cluster").await;
    let operation = cluster.acquire("a");
    let refused = cluster.submit(3, operation).await.unwrap_err();
    assert!(matches!(&refused, SubmitError::NotReady { why } if why.contains("belong to cluster")), "{refused:?}");
    assert!(matches!(cluster.running[&3].readiness(), Readiness::Closed(_)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_lose_their_data_one_after_the_other() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let token = cluster.grant(1, "held").await;
    for id in 1..=3 {
        cluster.agree().await;
        cluster.stop(id).await;
        drop(cluster.take_folder(id));
        cluster.restart(id).await;
        cluster.ready(id).await;
    }
    cluster.grant(2, "they go on").await;
    assert!(holds(&cluster.running[&1], "held", token));
    assert!(member_ids(&cluster, 2).await.iter().all(|(id, member)| id != member));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_that_was_replaced_is_refused() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.grant(1, "founded").await;
    cluster.agree().await;
    // At first a folder that founded the cluster, then one that has joined.
    for round in ["first", "second"] {
        cluster.stop(3).await;
        let old = cluster.take_folder(3);
        cluster.restart(3).await;
        cluster.ready(3).await;
        cluster.stop(3).await;
        let new = cluster.folders.insert(3, old).unwrap();
        cluster.restart(3).await;
        match cluster.ended(3).await {
            StopReason::Identity(why) => {
                assert!(why.contains("was replaced on 20") && why.contains("move this directory aside"), "{why}")
            }
            other => panic!("{other:?}"),
        }
        cluster.grant(2, round).await;
        cluster.folders.insert(3, new);
        cluster.restart(3).await;
        cluster.ready(3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_node_of_one_number_does_not_replace_the_first() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.grant(1, "founded").await;
    cluster.agree().await;
    let first = cluster.running.remove(&3).unwrap();
    let folder = cluster.take_folder(3);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    cluster.peers.insert(3, listener.local_addr().unwrap().to_string());
    cluster.launch(3, listener).await.unwrap();
    cluster.hindered(3, "two nodes have the ID 3").await;
    // Nor does it when the first is away for a moment.
    first.shutdown().await;
    cluster.hindered(3, "will replace the old member").await;
    assert_eq!(member_ids(&cluster, 1).await[2], (3, 3));
    drop((first, folder));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_build_that_is_too_old_does_not_join() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.grant(1, "founded").await;
    cluster.agree().await;
    cluster.stop(3).await;
    drop(cluster.take_folder(3));
    cluster.level_max.insert(3, LEVEL_FIRST);
    cluster.restart(3).await;
    match cluster.ended(3).await {
        StopReason::Level(why) => assert!(why.contains("Install the same build as on the other nodes"), "{why}"),
        other => panic!("{other:?}"),
    }
    cluster.level_max.clear();
    cluster.restart(3).await;
    cluster.ready(3).await;
}

/// Stops a node and gives it another port. Only the nodes that are started from now on have that in their settings.
async fn move_node(cluster: &mut Cluster, id: u64) -> TcpListener {
    cluster.stop(id).await;
    cluster.readdress(id).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_move_at_once() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let token = cluster.grant(1, "held").await;
    cluster.agree().await;
    cluster.move_all().await;
    cluster.grant(3, "they go on").await;
    assert!(holds(&cluster.running[&2], "held", token));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_moves_is_found_by_the_others() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.grant(1, "founded").await;
    for id in 1..=3 {
        cluster.agree().await;
        let listener = move_node(&mut cluster, id).await;
        cluster.launch(id, listener).await.unwrap();
        cluster.ready(id).await;
        cluster.grant(id, &format!("through node {id}")).await;
    }
    // The new addresses count from now on, also for a folder that is emptied.
    cluster.stop(2).await;
    drop(cluster.take_folder(2));
    cluster.restart(2).await;
    cluster.ready(2).await;
    // Node 1 searches for the new member in the background, and first tries the old address in its settings.
    let is_found = async || {
        let status = cluster.running[&1].status().await;
        status.nodes.iter().map(|node| &node.peer_address).eq(cluster.peers.values())
    };
    let found = async { while !is_found().await {} };
    tokio::time::timeout(SOON, found).await.expect("the status has the new addresses");
}

async fn remove(cluster: &Cluster, through: u64, node: u64) -> Result<(), RemoveError> {
    cluster.running[&through].remove(node, deadline_after(SOON)).await
}

/// A node that was removed stops, and says so.
async fn leaves(cluster: &mut Cluster, id: u64) {
    match cluster.ended(id).await {
        StopReason::Identity(why) => assert!(why.contains("was removed"), "{why}"),
        other => panic!("{other:?}"),
    }
    cluster.peers.remove(&id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_from_one_node_to_five_and_shrinks_to_three() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let token = cluster.grant(1, "held").await;
    cluster.add(2).await;
    cluster.hindered(2, "start this node with --join").await;
    cluster.stop(2).await;
    cluster.joins = true;
    cluster.restart(2).await;
    cluster.hindered(2, "node 1 lists no other node").await;
    // Now it has node 2 in its settings.
    cluster.stop(1).await;
    cluster.restart(1).await;
    cluster.ready(2).await;
    for id in 3..=5 {
        cluster.add(id).await;
        cluster.ready(id).await;
        cluster.grant(id, &format!("through node {id}")).await;
    }
    let status = cluster.running[&4].status().await;
    assert_eq!((status.nodes.len(), status.failures_tolerated, status.advice), (5, Some(2), None));
    // The leader hands over before it goes.
    let leader = cluster.leader().await;
    let other = (1..=5).find(|id| *id != leader).unwrap();
    remove(&cluster, leader, leader).await.unwrap();
    leaves(&mut cluster, leader).await;
    remove(&cluster, other, other).await.unwrap();
    leaves(&mut cluster, other).await;
    let left: Vec<u64> = cluster.running.keys().copied().collect();
    assert_eq!(member_ids(&cluster, left[0]).await.into_iter().map(|(id, _)| id).collect::<Vec<_>>(), left);
    cluster.grant(left[2], "three are left").await;
    assert!(holds(&cluster.running[&left[2]], "held", token));
    let unknown = remove(&cluster, left[1], 9).await.unwrap_err().to_string();
    assert!(unknown.contains("has no node 9"), "{unknown}");
}

/// The first question meets no leader. The next one must not take that for the loss of an answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_never_was_is_not_said_to_be_removed() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.grant(1, "founded").await;
    cluster.agree().await;
    let leader = cluster.leader().await;
    let [asked, other] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else { panic!() };
    cluster.stop(other).await;
    cluster.stop(leader).await;
    let node = cluster.running[&asked].clone();
    let (removed, ()) = tokio::join!(node.remove(9, deadline_after(SOON)), cluster.restart(other));
    let unknown = removed.unwrap_err().to_string();
    assert!(unknown.contains("has no node 9"), "{unknown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_is_removed_without_which_there_is_no_majority() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.grant(1, "founded").await;
    cluster.agree().await;
    cluster.stop(3).await;
    for node in [1, 2] {
        let refused = remove(&cluster, 1, node).await.unwrap_err().to_string();
        assert!(refused.contains("no majority") && refused.contains("unreachable: 3"), "{refused}");
    }
    remove(&cluster, 2, 3).await.unwrap();
    cluster.grant(1, "two are left").await;
    let advice = cluster.running[&1].status().await.advice.unwrap();
    assert!(advice.contains("an odd number"), "{advice}");
}
