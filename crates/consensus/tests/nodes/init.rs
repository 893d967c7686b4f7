//! Tests of `Node::init` on nodes that do not form a cluster by themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_consensus::{Backup, InitError, InitOutcome, RestoreOptions, Tuning};
use leasehold_state_machine::{ClusterId, LEVEL_MAX, codec};

use crate::cluster::{Cluster, is_held_with_token};
use crate::restore::{restore_options, take_backup};

const INIT_ADVICE: &str = "run `leasehold cluster init --from BACKUP`. Only for a cluster that has never served";
const DIFFERENT_PEERS: &str = "the nodes have different peers";
/// Many rounds of the bootstrap task. It passes on virtual time.
const MANY_ROUNDS: Duration = Duration::from_secs(5);

async fn waiting_cluster(size: u64) -> Cluster {
    let mut cluster = Cluster::new_stopped(size).await;
    cluster.start_all_for_init().await;
    cluster
}

async fn backup_of_lost_cluster() -> Backup {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let backup = take_backup(&cluster, 1).await;
    cluster.stop(1).await;
    backup
}

#[tokio::test]
async fn nodes_wait_for_init_again_after_all_are_emptied() {
    let mut cluster = waiting_cluster(3).await;
    let formed = cluster.init(3, None).await.unwrap();
    let token = cluster.acquire(2, "a").await;
    assert!(formed.is_changed && !formed.cluster.is_restored());
    for id in 1..=3 {
        cluster.wait_until_ready(id).await;
        assert_eq!(cluster.init(id, None).await, Ok(InitOutcome { is_changed: false, ..formed }));
        assert!(cluster.nodes[&id].awaiting_init_reason().is_none());
    }
    cluster.wait_for_catch_up().await;
    assert!(is_held_with_token(&cluster.nodes[&2], "a", token));

    cluster.wipe(1..=3).await;
    cluster.start_all_for_init().await;
    tokio::time::sleep(MANY_ROUNDS).await;
    for (id, node) in &cluster.nodes {
        cluster.wait_for_unready_reason(*id, INIT_ADVICE).await;
        cluster.wait_for_problem(*id, INIT_ADVICE).await;
        assert!(node.awaiting_init_reason().is_some() && node.state().cluster().is_none());
    }
}

#[tokio::test]
async fn init_needs_every_peer_and_is_not_remembered() {
    let mut cluster = waiting_cluster(3).await;
    cluster.stop(3).await;
    let error = cluster.try_init(2, None).await.unwrap_err();
    assert!(matches!(&error, InitError::Unavailable(why) if why.contains("unreachable: node 3")), "{error:?}");
    cluster.restart(3).await;
    tokio::time::sleep(MANY_ROUNDS).await;
    assert!(cluster.nodes.values().all(|node| node.awaiting_init_reason().is_some()));
    assert!(cluster.init(2, None).await.unwrap().is_changed);
}

/// Restarts the empty node `id` with `peers` in place of the list that the other nodes have.
async fn restart_with_peers(cluster: &mut Cluster, id: u64, peers: BTreeMap<u64, String>) {
    cluster.stop(id).await;
    let common = std::mem::replace(&mut cluster.peers, peers);
    cluster.restart(id).await;
    cluster.peers = common;
}

#[tokio::test]
async fn init_and_restore_need_the_same_peers_on_every_node() {
    let backup = backup_of_lost_cluster().await;
    let mut cluster = waiting_cluster(3).await;
    let common = cluster.peers.clone();
    let shorter: BTreeMap<_, _> = common.clone().into_iter().take(2).collect();
    let mut renamed = common.clone();
    renamed.insert(3, common[&3].replace("127.0.0.1", "[::ffff:127.0.0.1]"));
    // With the shorter list, node 1 would form a cluster without node 3.
    for peers in [shorter, renamed] {
        restart_with_peers(&mut cluster, 1, peers).await;
        for via in 1..=3 {
            let result = cluster.init(via, None).await;
            assert!(matches!(&result, Err(InitError::Rejected(why)) if why.contains(DIFFERENT_PEERS)), "{result:?}");
            cluster.assert_rejected(via, restore_options(&backup, None), DIFFERENT_PEERS).await;
        }
    }
    restart_with_peers(&mut cluster, 1, common.clone()).await;
    let formed = cluster.init(3, None).await.unwrap();
    assert!(formed.is_changed);

    cluster.acquire(3, "a").await;
    restart_with_peers(&mut cluster, 3, common.into_iter().skip(1).collect()).await;
    for via in 1..=3 {
        assert_eq!(cluster.init(via, None).await, Ok(InitOutcome { is_changed: false, ..formed }));
    }
}

#[tokio::test]
async fn bootstrap_waits_for_the_same_peers_on_every_node() {
    let mut cluster = waiting_cluster(3).await;
    let common = cluster.peers.clone();
    cluster.forms_by_itself = true;
    restart_with_peers(&mut cluster, 1, common.clone().into_iter().take(2).collect()).await;
    cluster.wait_for_problem(1, DIFFERENT_PEERS).await;
    restart_with_peers(&mut cluster, 1, common).await;
    cluster.wait_until_ready(3).await;
}

/// Node 1 would form the cluster, and node 2 would forward the request to it.
#[tokio::test]
async fn one_survivor_prevents_a_new_cluster() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.wait_until_ready(3).await;
    let backup = take_backup(&cluster, 3).await;
    cluster.wipe([1, 2]).await;
    cluster.start_all_for_init().await;
    for via in 1..=3 {
        assert_eq!(cluster.init(via, None).await, Ok(InitOutcome { cluster: backup.cluster, is_changed: false }));
        cluster.assert_rejected(via, restore_options(&backup, None), "node 3 at").await;
        let without_backup = RestoreOptions { backup: None, grace_period: None };
        cluster.assert_rejected(via, without_backup, "already belongs to cluster").await;
    }
    assert_eq!(cluster.nodes[&1].state().cluster(), None);
}

#[tokio::test]
async fn concurrent_inits_through_different_nodes_form_one_cluster() {
    let cluster = waiting_cluster(3).await;
    let outcomes = join_all([1, 2, 3, 1].map(|via| cluster.init(via, None))).await;
    let outcomes: Vec<InitOutcome> = outcomes.into_iter().map(Result::unwrap).collect();
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_changed).count(), 1, "{outcomes:?}");
    for (id, node) in &cluster.nodes {
        cluster.wait_until_ready(*id).await;
        assert!(outcomes.iter().all(|outcome| Some(outcome.cluster) == node.state().cluster()), "{outcomes:?}");
    }
}

#[tokio::test]
async fn only_one_of_different_concurrent_restores_succeeds_and_can_be_repeated() {
    let original = backup_of_lost_cluster().await;
    let restore = |via: u64| {
        let mut backup = original.clone();
        backup.limits.leases_max = 100 + via;
        restore_options(&backup, Some(Duration::ZERO))
    };
    let cluster = waiting_cluster(3).await;
    let outcomes = join_all([3, 2, 1].map(|via| cluster.init(via, Some(restore(via))))).await;
    let winners: Vec<_> = [3, 2, 1].into_iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok()).collect();
    let [(winner, Ok(outcome))] = winners[..] else { panic!("{outcomes:?}") };
    for via in 1..=3 {
        cluster.wait_until_ready(via).await;
        assert_eq!(cluster.nodes[&via].state().cluster_limits().leases_max, 100 + winner);
        assert_eq!(cluster.init(via, Some(restore(winner))).await, Ok(InitOutcome { is_changed: false, ..*outcome }));
        cluster.assert_rejected(via, restore(winner % 3 + 1), "already belongs to cluster").await;
    }
    assert!(!cluster.data_dir(1).join("init").exists(), "the copy of the backup is deleted");
}

/// Its response takes longer than the timeout for a peer on a fast network.
#[tokio::test]
async fn distant_node_of_the_old_cluster_prevents_a_restore() {
    let old = Cluster::start_with_latency(1, Tuning::default(), Duration::from_millis(400)).await;
    let backup = take_backup(&old, 1).await;
    waiting_cluster(2).await.assert_rejected(2, restore_options(&backup, None), "is still running").await;
}

/// Leaves the only node between its decision to restore and its first entry, as a crash would.
async fn interrupt_restore(backup: &Backup) -> Cluster {
    let mut cluster = waiting_cluster(1).await;
    // The bootstrap task checks for a decision once per round, so the request is still waiting when the node stops.
    let (node, record) = (cluster.nodes[&1].clone(), cluster.data_dir(1).join("init"));
    cluster.wait_for_unready_reason(1, INIT_ADVICE).await;
    let is_decided = async {
        while !record.exists() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = is_decided => {}
        outcome = cluster.try_init(1, Some(restore_options(backup, None))) => panic!("not interrupted: {outcome:?}"),
    }
    cluster.stop(1).await;
    assert_eq!(node.state().cluster(), None);
    cluster
}

#[tokio::test]
async fn interrupted_restore_is_finished_after_a_restart() {
    let backup = backup_of_lost_cluster().await;
    let mut cluster = interrupt_restore(&backup).await;
    cluster.forms_by_itself = true;
    cluster.restart(1).await;
    assert!(!cluster.init(1, Some(restore_options(&backup, None))).await.unwrap().is_changed);
    cluster.wait_for_unready_reason(1, "starts granting locks in 25 h").await;
    assert_eq!(cluster.nodes[&1].state().replaced_clusters(), backup.clusters_to_replace());
}

#[tokio::test]
async fn interrupted_restore_that_lost_its_backup_forms_no_empty_cluster() {
    let backup = backup_of_lost_cluster().await;
    let mut cluster = interrupt_restore(&backup).await;
    std::fs::remove_file(cluster.data_dir(1).join("init")).unwrap();
    cluster.forms_by_itself = true;
    cluster.restart(1).await;
    cluster.add_node(2).await;
    let restore = restore_options(&backup, None);
    for (via, restore) in [(1, None), (1, Some(restore.clone())), (2, Some(restore))] {
        let result = cluster.init(via, restore).await;
        assert!(matches!(&result, Err(InitError::Unavailable(why)) if why.contains("directory aside")), "{result:?}");
    }
    assert_eq!(cluster.nodes[&1].state().cluster(), None);
}

#[tokio::test]
async fn restore_is_rejected_if_a_peer_could_not_join_it() {
    let backup = Backup { level: LEVEL_MAX - 1, ..backup_of_lost_cluster().await };
    let mut cluster = Cluster::new_stopped(2).await;
    cluster.level_max.insert(2, LEVEL_MAX - 1);
    cluster.start_all_for_init().await;
    cluster.assert_rejected(1, restore_options(&backup, None), "node 2 is too old").await;
}

#[tokio::test]
async fn backup_that_cannot_be_restored_changes_nothing() {
    let backup = backup_of_lost_cluster().await;
    let cluster = waiting_cluster(2).await;
    let newer = Backup { level: u32::MAX, ..backup.clone() };
    cluster.assert_rejected(2, restore_options(&newer, None), "needs format level").await;
    let mut oversized = Backup { cluster: ClusterId(9), ..backup };
    let overrides = [(leasehold_state_machine::Limit::LeasesMax, 5)].into();
    oversized.limit_overrides.insert("n".repeat(codec::BATCH_BYTES_MAX), overrides);
    cluster.assert_rejected(1, restore_options(&oversized, None), "needs a log entry of").await;
    assert!(cluster.init(2, None).await.unwrap().is_changed);
}
