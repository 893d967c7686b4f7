//! Tests of when a new node may join, and of how the status reports one that may not.

use std::path::PathBuf;
use std::time::Duration;

use leasehold_consensus::Tuning;
use leasehold_consensus::clock::deadline_after;
use tempfile::TempDir;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};

async fn advice(cluster: &Cluster, via: u64) -> String {
    cluster.nodes[&via].status().await.advice.unwrap_or_default()
}

async fn wait_for_advice(cluster: &Cluster, via: u64, is_expected: impl Fn(&str) -> bool) {
    let deadline = deadline_after(TIMEOUT);
    loop {
        let advice = advice(cluster, via).await;
        if is_expected(&advice) {
            return;
        }
        assert!(deadline_after(Duration::ZERO) < deadline, "node {via} reports: {advice}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Stops and removes a node. Only nodes that are started afterwards no longer list it.
async fn retire(cluster: &mut Cluster, id: u64, via: u64) {
    cluster.wait_for_tolerance(via, 1).await;
    cluster.stop(id).await;
    cluster.nodes[&via].remove(id, false, deadline_after(TIMEOUT)).await.unwrap();
    cluster.peers.remove(&id);
}

async fn join(cluster: &mut Cluster, id: u64) {
    cluster.allow_join = true;
    cluster.add_node(id).await;
    cluster.wait_until_ready(id).await;
}

/// The test has one thread, so that it captures the logs of its own nodes only.
#[tokio::test]
async fn second_replacement_joins_without_a_restart_and_stale_peers_are_reported() {
    let log_file = tempfile::NamedTempFile::new().unwrap();
    // With only one subscriber, tracing disables a log line for all threads if another test reaches it first.
    let _second_subscriber = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let subscriber = tracing_subscriber::fmt().with_writer(log_file.reopen().unwrap()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);

    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let token = cluster.acquire(1, "held").await;
    retire(&mut cluster, 3, 1).await;
    join(&mut cluster, 4).await;
    assert_eq!(advice(&cluster, 4).await, "");
    retire(&mut cluster, 2, 1).await;
    join(&mut cluster, 5).await;
    assert!(is_held_with_token(&cluster.nodes[&5], "held", token));

    let warning = "node 1 was started with --peers that list only removed nodes (2, 3)";
    for via in [1, 4, 5] {
        wait_for_advice(&cluster, via, |advice| advice.starts_with(warning)).await;
    }
    let log = std::fs::read_to_string(log_file.path()).unwrap();
    assert_eq!((log.matches(warning).count(), log.matches("only removed nodes").count()), (1, 1), "{log}");
    cluster.stop(1).await;
    cluster.restart(1).await;
    cluster.wait_until_ready(1).await;
    assert_eq!(advice(&cluster, 1).await, "");
}

#[tokio::test]
async fn cluster_moves_to_new_nodes_without_a_restart() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let token = cluster.acquire(1, "held").await;
    for (new, old) in [(4, 1), (5, 2), (6, 3)] {
        join(&mut cluster, new).await;
        retire(&mut cluster, old, new).await;
    }
    cluster.acquire(4, "moved").await;
    assert!(is_held_with_token(&cluster.nodes[&6], "held", token));
}

#[tokio::test]
async fn every_member_shows_a_waiting_node_until_it_stops_or_joins() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    // Node 3 receives no report itself.
    cluster.configure = Box::new(|options| drop(options.peers.remove(&3)));
    cluster.add_node(4).await;
    let waiting = format!("node 4 at {} is waiting to join, and reports: the cluster has no node 4", cluster.peers[&4]);
    for via in 1..=3 {
        wait_for_advice(&cluster, via, |advice| advice.starts_with(&waiting)).await;
    }
    cluster.stop(4).await;
    for via in 1..=3 {
        wait_for_advice(&cluster, via, str::is_empty).await;
    }

    cluster.restart(4).await;
    wait_for_advice(&cluster, 3, |advice| advice.starts_with(&waiting)).await;
    cluster.stop(4).await;
    cluster.allow_join = true;
    cluster.restart(4).await;
    cluster.wait_until_ready(4).await;
    cluster.wait_for_catch_up().await;
    for via in 1..=4 {
        let advice = advice(&cluster, via).await;
        assert!(!advice.contains("waiting"), "node {via} reports: {advice}");
    }
}

#[tokio::test]
async fn status_shows_a_node_that_delays_its_own_join_request() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.stop(3).await;
    cluster.configure = Box::new(|options| drop(options.peers.remove(&2)));
    cluster.add_node(4).await;
    wait_for_advice(&cluster, 2, |advice| advice.contains("waiting to join, and reports: 1 of 2 listed peers")).await;
}

/// One `cluster-size-file` for each node, as each kubelet has its own copy of a ConfigMap.
struct SizeFiles(TempDir);

impl SizeFiles {
    /// Starts a cluster in which all nodes read its size.
    async fn start_cluster(size: u64) -> (Cluster, Self) {
        let (mut cluster, files) = (Cluster::new_stopped(size).await, Self(TempDir::new().unwrap()));
        let dir = files.0.path().to_owned();
        cluster.allow_join = true;
        cluster.configure =
            Box::new(move |options| options.cluster_size_file = Some(dir.join(options.node_id.to_string())));
        files.write(1..=size, size);
        for id in 1..=size {
            cluster.restart(id).await;
        }
        cluster.acquire(1, "founded").await;
        cluster.wait_for_tolerance(1, u32::try_from(size / 2).unwrap()).await;
        (cluster, files)
    }

    fn path(&self, id: u64) -> PathBuf {
        self.0.path().join(id.to_string())
    }

    fn write(&self, ids: impl IntoIterator<Item = u64>, size: u64) {
        ids.into_iter().for_each(|id| std::fs::write(self.path(id), size.to_string()).unwrap());
    }
}

#[tokio::test]
async fn new_nodes_wait_until_every_voter_reads_the_raised_size() {
    for stale_node_leads in [true, false] {
        let (mut cluster, files) = SizeFiles::start_cluster(3).await;
        cluster.transfer_leader(if stale_node_leads { 3 } else { 1 }).await;
        files.write([1, 2, 4, 5], 5);
        for id in [4, 5] {
            cluster.add_node(id).await;
            cluster.wait_for_unready_reason(id, "node 3 reads 3 in its cluster-size-file").await;
        }
        files.write([3], 4);
        cluster.wait_until_ready(4).await;
        cluster.wait_for_unready_reason(5, "node 3 reads 4 in its cluster-size-file").await;
        // A voter that reports no size does not object.
        std::fs::remove_file(files.path(3)).unwrap();
        cluster.wait_until_ready(5).await;
    }
}

#[tokio::test]
async fn scale_up_after_scale_down_waits_for_the_voter_that_reads_the_lowered_size() {
    let (mut cluster, files) = SizeFiles::start_cluster(5).await;
    // Nodes 2 and 3 never read the lowered size.
    files.write([1], 3);
    for id in [5, 4] {
        cluster.wipe([id]).await;
        let removed = async {
            while cluster.nodes[&1].status().await.nodes.iter().any(|node| node.id == id) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, removed).await.expect("a stopped node above the size is removed");
    }
    for id in [4, 5] {
        cluster.restart(id).await;
        cluster.wait_for_unready_reason(id, "node 1 reads 3 in its cluster-size-file").await;
    }
    files.write([1], 5);
    cluster.wait_for_tolerance(1, 2).await;
}

#[tokio::test]
async fn member_above_a_voters_size_still_rejoins_with_an_empty_data_directory() {
    let (mut cluster, files) = SizeFiles::start_cluster(3).await;
    // Node 2 removes nobody, because it is above this size itself.
    files.write([2], 1);
    // A running node may not read the file until after node 3 has rejoined. A starting node reads it at once.
    cluster.stop(2).await;
    cluster.restart(2).await;
    cluster.wait_until_ready(2).await;
    cluster.wipe([3]).await;
    cluster.restart(3).await;
    cluster.wait_until_ready(3).await;
}
