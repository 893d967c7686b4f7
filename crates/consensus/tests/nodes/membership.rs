//! Tests of membership changes. Nodes that lost their data rejoin, and their old data directories are rejected.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Readiness, RemoveError, StopReason, SubmitError, Tuning};
use leasehold_state_machine::LEVEL_SERVING_MIN;
use tokio::net::TcpListener;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};
use crate::slow_disk::SlowDisks;

/// Returns the number and Raft id of each node, as reported by node `via`.
async fn member_ids(cluster: &Cluster, via: u64) -> Vec<(u64, u64)> {
    let status = cluster.nodes[&via].status().await;
    status.nodes.iter().map(|node| (node.id, node.raft_id.0)).collect()
}

#[tokio::test]
async fn wiped_node_rejoins_with_new_raft_id() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let token = cluster.acquire(2, "held").await;
    cluster.wait_for_catch_up().await;
    let mut ids = BTreeSet::from([3]);
    for _ in 0..2 {
        cluster.stop(3).await;
        drop(cluster.replace_data_dir(3));
        cluster.restart(3).await;
        cluster.wait_until_ready(3).await;
        assert!(is_held_with_token(&cluster.nodes[&3], "held", token));
        let nodes = member_ids(&cluster, 1).await;
        assert_eq!(nodes.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [1, 2, 3]);
        assert!(ids.insert(nodes[2].1), "{nodes:?}: Raft ids must be unique");
    }
    // The rejoined node is a voter: without it, there would be no majority.
    cluster.stop(2).await;
    cluster.acquire(3, "through the new folder").await;
    // The node keeps its Raft id across a restart.
    cluster.stop(3).await;
    cluster.restart(3).await;
    cluster.wait_until_ready(3).await;
    cluster.acquire(1, "after its restart").await;
    assert!(ids.contains(&member_ids(&cluster, 3).await[2].1));
}

/// Failing fast lets the client try other nodes, which may have a leader.
#[tokio::test]
async fn joining_node_rejects_requests_immediately() {
    let mut cluster = Cluster::start(3, Tuning { leader_wait_max: 2 * TIMEOUT, ..Tuning::default() }).await;
    cluster.acquire(1, "founded").await;
    cluster.stop(1).await;
    cluster.stop(3).await;
    drop(cluster.replace_data_dir(3));
    cluster.restart(3).await;
    // Without a majority, the node cannot be admitted.
    cluster.wait_for_unready_reason(3, "listed peers belong to cluster").await;
    let operation = cluster.acquire_operation("a");
    let rejected = cluster.submit(3, operation).await.unwrap_err();
    assert!(
        matches!(&rejected, SubmitError::NotReady { reason } if reason.contains("belong to cluster")),
        "{rejected:?}"
    );
    assert!(matches!(cluster.nodes[&3].readiness(), Readiness::Unavailable(_)));
}

#[tokio::test]
async fn cluster_survives_rolling_wipe_of_all_nodes() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let token = cluster.acquire(1, "held").await;
    for id in 1..=3 {
        cluster.wait_for_catch_up().await;
        cluster.stop(id).await;
        drop(cluster.replace_data_dir(id));
        cluster.restart(id).await;
        cluster.wait_until_ready(id).await;
    }
    cluster.acquire(2, "they go on").await;
    assert!(is_held_with_token(&cluster.nodes[&1], "held", token));
    assert!(member_ids(&cluster, 2).await.iter().all(|(id, member)| id != member));
}

#[tokio::test]
async fn replaced_data_dir_is_rejected() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    // The first round replaces the directory of an initial member, and the second replaces one that joined later.
    for round in ["first", "second"] {
        cluster.stop(3).await;
        let old = cluster.replace_data_dir(3);
        cluster.restart(3).await;
        cluster.wait_until_ready(3).await;
        cluster.stop(3).await;
        let new = cluster.temp_dirs.insert(3, old).unwrap();
        cluster.restart(3).await;
        match cluster.wait_for_stop(3).await {
            StopReason::Identity(reason) => {
                assert!(
                    reason.contains("was replaced on 20") && reason.contains("move this directory aside"),
                    "{reason}"
                )
            }
            other => panic!("{other:?}"),
        }
        cluster.acquire(2, round).await;
        cluster.temp_dirs.insert(3, new);
        cluster.restart(3).await;
        cluster.wait_until_ready(3).await;
    }
}

#[tokio::test]
async fn duplicate_node_number_does_not_replace_live_member() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    let first = cluster.nodes.remove(&3).unwrap();
    let dir = cluster.replace_data_dir(3);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    cluster.peers.insert(3, listener.local_addr().unwrap().to_string());
    cluster.launch(3, listener).await.unwrap();
    cluster.wait_for_unready_reason(3, "two nodes have the ID 3").await;
    // A brief outage of the first node does not cause a replacement either.
    first.shutdown().await;
    cluster.wait_for_unready_reason(3, "will replace the old member").await;
    assert_eq!(member_ids(&cluster, 1).await[2], (3, 3));
    drop((first, dir));
}

#[tokio::test]
async fn outdated_build_cannot_join() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    cluster.stop(3).await;
    drop(cluster.replace_data_dir(3));
    cluster.level_max.insert(3, LEVEL_SERVING_MIN);
    cluster.restart(3).await;
    match cluster.wait_for_stop(3).await {
        StopReason::UnsupportedLevel(reason) => {
            assert!(reason.contains("Install the same build as on the other nodes"), "{reason}")
        }
        other => panic!("{other:?}"),
    }
    cluster.level_max.clear();
    cluster.restart(3).await;
    cluster.wait_until_ready(3).await;
}

/// Stops a node and assigns it a new port. Only nodes started afterwards have the new port in their configuration.
async fn move_node(cluster: &mut Cluster, id: u64) -> TcpListener {
    cluster.stop(id).await;
    cluster.assign_new_address(id).await
}

#[tokio::test]
async fn cluster_survives_simultaneous_address_change() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let token = cluster.acquire(1, "held").await;
    cluster.wait_for_catch_up().await;
    cluster.restart_all_at_new_addresses().await;
    cluster.acquire(3, "they go on").await;
    assert!(is_held_with_token(&cluster.nodes[&2], "held", token));
}

#[tokio::test]
async fn peers_discover_new_address_of_moved_node() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    for id in 1..=3 {
        cluster.wait_for_catch_up().await;
        let listener = move_node(&mut cluster, id).await;
        cluster.launch(id, listener).await.unwrap();
        cluster.wait_until_ready(id).await;
        cluster.acquire(id, &format!("through node {id}")).await;
    }
    // The new addresses also work for a node that rejoins with an empty data directory.
    cluster.stop(2).await;
    drop(cluster.replace_data_dir(2));
    cluster.restart(2).await;
    cluster.wait_until_ready(2).await;
    // Node 1 searches for the new member in the background, starting with the old address in its configuration.
    let is_found = async || {
        let status = cluster.nodes[&1].status().await;
        status.nodes.iter().map(|node| &node.peer_address).eq(cluster.peers.values())
    };
    let found = async { while !is_found().await {} };
    tokio::time::timeout(TIMEOUT, found).await.expect("the status has the new addresses");
}

async fn remove_node(cluster: &Cluster, via: u64, node: u64) -> Result<(), RemoveError> {
    cluster.nodes[&via].remove(node, false, deadline_after(TIMEOUT)).await
}

/// Asserts that the node stops and reports that it was removed.
async fn assert_stops_as_removed(cluster: &mut Cluster, id: u64) {
    match cluster.wait_for_stop(id).await {
        StopReason::Identity(reason) => assert!(reason.contains("was removed"), "{reason}"),
        other => panic!("{other:?}"),
    }
    cluster.peers.remove(&id);
}

#[tokio::test]
async fn cluster_grows_from_one_node_to_five_and_shrinks_to_three() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let token = cluster.acquire(1, "held").await;
    cluster.add_node(2).await;
    cluster.wait_for_unready_reason(2, "start this node with --join").await;
    cluster.stop(2).await;
    cluster.allow_join = true;
    cluster.restart(2).await;
    cluster.wait_for_unready_reason(2, "node 1 lists no other node").await;
    // Restart node 1 with node 2 in its configuration.
    cluster.stop(1).await;
    cluster.restart(1).await;
    cluster.wait_until_ready(2).await;
    for id in 3..=5 {
        cluster.add_node(id).await;
        cluster.wait_until_ready(id).await;
        cluster.acquire(id, &format!("through node {id}")).await;
    }
    let status = cluster.nodes[&4].status().await;
    assert_eq!((status.nodes.len(), status.advice), (5, None));
    cluster.wait_for_tolerance(4, 2).await;
    // The leader transfers leadership before it is removed.
    let leader = cluster.wait_for_leader().await;
    let other = (1..=5).find(|id| *id != leader).unwrap();
    remove_node(&cluster, leader, leader).await.unwrap();
    assert_stops_as_removed(&mut cluster, leader).await;
    remove_node(&cluster, other, other).await.unwrap();
    assert_stops_as_removed(&mut cluster, other).await;
    let left: Vec<u64> = cluster.nodes.keys().copied().collect();
    assert_eq!(member_ids(&cluster, left[0]).await.into_iter().map(|(id, _)| id).collect::<Vec<_>>(), left);
    cluster.acquire(left[2], "three are left").await;
    assert!(is_held_with_token(&cluster.nodes[&left[2]], "held", token));
    let unknown = remove_node(&cluster, left[1], 9).await.unwrap_err().to_string();
    assert!(unknown.contains("has no node 9"), "{unknown}");
}

/// The first attempt finds no leader. The retry must not assume that the first attempt succeeded and its response was
/// lost.
#[tokio::test]
async fn removing_unknown_node_fails_even_after_retry() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    let leader = cluster.wait_for_leader().await;
    let [survivor, other] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else { panic!() };
    cluster.stop(other).await;
    cluster.stop(leader).await;
    let node = cluster.nodes[&survivor].clone();
    let (removed, ()) = tokio::join!(node.remove(9, false, deadline_after(TIMEOUT)), cluster.restart(other));
    let unknown = removed.unwrap_err().to_string();
    assert!(unknown.contains("has no node 9"), "{unknown}");
}

/// Node 3 has missed a change. For all it can tell, node 6 had joined, and a request without a response has removed it.
#[tokio::test]
async fn removal_of_a_member_that_the_forwarding_node_never_saw_is_not_reported_as_rejected() {
    let mut cluster = Cluster::start(5, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_tolerance(1, 2).await;
    cluster.transfer_leader(1).await;
    cluster.acquire(3, "under node 1").await;
    cluster.wait_for_catch_up().await;
    cluster.stop(3).await;
    remove_node(&cluster, 1, 5).await.unwrap();
    assert_stops_as_removed(&mut cluster, 5).await;
    for id in [2, 4, 1] {
        cluster.stop(id).await;
    }
    cluster.restart(3).await;
    let node = cluster.nodes[&3].clone();
    let restart_others = async {
        cluster.restart(2).await;
        cluster.restart(4).await;
    };
    let (removed, ()) = tokio::join!(node.remove(6, false, deadline_after(TIMEOUT)), restart_others);
    assert_eq!(removed, Err(RemoveError::OutcomeUnknown));
    let repeated = remove_node(&cluster, 3, 6).await.unwrap_err().to_string();
    assert!(repeated.contains("has no node 6"), "{repeated}");
}

/// openraft rejects a membership change from such a leader, and logs an error for every attempt. The test has one
/// thread, so that it captures the logs of its own nodes only.
#[tokio::test]
async fn removal_waits_without_errors_until_new_leader_has_committed() {
    let disks = SlowDisks::default();
    let mut cluster = Cluster::start_with_slow_disks(3, Tuning::default(), &disks).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_tolerance(1, 1).await;
    let log_file = tempfile::NamedTempFile::new().unwrap();
    let read_log = || std::fs::read_to_string(log_file.path()).unwrap();
    // With only one subscriber, tracing disables a log line for all threads if another test reaches it first.
    let _second_subscriber = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let subscriber = tracing_subscriber::fmt().with_writer(log_file.reopen().unwrap()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);

    let old_leader = cluster.wait_for_leader().await;
    let new_leader = old_leader % 3 + 1;
    disks.pause_after_election((1..=3).filter(|id| *id != new_leader));
    cluster.transfer_leader(new_leader).await;
    let resume_after_retry = async {
        while read_log().matches("removing a node from the cluster").count() < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        disks.pause([]);
    };
    let removal = async { tokio::join!(remove_node(&cluster, new_leader, old_leader), resume_after_retry).0 };
    tokio::time::timeout(TIMEOUT, removal).await.unwrap_or_else(|_| panic!("no retry in:\n{}", read_log())).unwrap();
    assert!(!read_log().contains("ERROR"), "{}", read_log());
}

#[tokio::test]
async fn removal_that_would_lose_quorum_is_rejected() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    cluster.stop(3).await;
    for node in [1, 2] {
        let rejected = remove_node(&cluster, 1, node).await.unwrap_err().to_string();
        assert!(rejected.contains("no majority") && rejected.contains("unreachable: 3"), "{rejected}");
    }
    remove_node(&cluster, 2, 3).await.unwrap();
    cluster.acquire(1, "two are left").await;
    let advice = cluster.nodes[&1].status().await.advice.unwrap();
    assert!(advice.contains("an odd number"), "{advice}");
}

#[tokio::test]
async fn leader_without_quorum_appends_no_removal() {
    let mut cluster = Cluster::start(4, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_tolerance(1, 1).await;
    let leader = cluster.wait_for_leader().await;
    // The two running nodes would be a majority after the removal.
    let stopped = [leader % 4 + 1, (leader + 1) % 4 + 1];
    for id in stopped {
        cluster.stop(id).await;
    }
    cluster.wait_for_unready_reason(leader, "").await;
    let rejected = remove_node(&cluster, leader, stopped[0]).await.unwrap_err().to_string();
    assert!(rejected.contains("the cluster has no majority"), "{rejected}");
    cluster.restart(stopped[1]).await;
    cluster.acquire(leader, "with a quorum again").await;
    assert_eq!(member_ids(&cluster, leader).await.len(), 4, "the failed removal took effect later");
}

#[tokio::test]
async fn lost_node_is_replaced_by_following_the_new_nodes_advice() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "before").await;
    cluster.wait_for_catch_up().await;
    cluster.stop(3).await;
    cluster.allow_join = true;
    cluster.add_node(4).await;
    cluster.wait_for_unready_reason(4, "run `leasehold cluster remove 3`").await;
    remove_node(&cluster, 1, 3).await.unwrap();
    cluster.wait_until_ready(4).await;
    cluster.acquire(4, "after").await;
}

/// Clients wait on this notification to learn the addresses of new members.
#[tokio::test]
async fn every_member_reports_the_address_of_a_node_that_joins() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "before").await;
    cluster.wait_for_catch_up().await;
    let changes = [1, 2, 3].map(|id| (id, cluster.nodes[&id].watch_addresses()));
    cluster.allow_join = true;
    cluster.add_node(4).await;
    cluster.wait_until_ready(4).await;
    for (id, mut changes) in changes {
        let node = &cluster.nodes[&id];
        let is_reported = async { while changes.changed().await.is_ok() && node.client_addresses().len() < 3 {} };
        tokio::time::timeout(TIMEOUT, is_reported).await.expect("the new member is reported");
        assert_eq!(node.client_addresses().len(), 3, "node {id}");
    }
}
