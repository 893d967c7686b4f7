//! Tests of nodes that all have the same settings, as the pods of a StatefulSet do.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Backup, StopReason, Tuning};
use leasehold_state_machine::Outcome;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};
use crate::restore::take_backup;

async fn start_all(cluster: &mut Cluster, ids: impl IntoIterator<Item = u64>) {
    for id in ids {
        cluster.restart(id).await;
    }
}

fn set_backup(cluster: &mut Cluster, backup: Result<Backup, String>) {
    cluster.configure = Box::new(move |options| options.bootstrap_from = Some(backup.clone()));
}

async fn end_grace_period(cluster: &Cluster) {
    cluster.wait_for_unready_reason(3, "starts granting locks in 25 h").await;
    let shortened = cluster.nodes[&3].shorten_grace_period(None, Duration::ZERO, deadline_after(TIMEOUT)).await;
    assert_eq!(shortened.unwrap(), Outcome::Done);
    for id in 1..=3 {
        cluster.wait_until_ready(id).await;
    }
}

/// Leaves node 1 with the Raft id of a joining node, although no leader has contacted it, and then wipes the others.
async fn lose_cluster_while_first_node_joins(cluster: &mut Cluster) {
    cluster.wait_for_tolerance(2, 1).await;
    cluster.nodes[&2].remove(1, false, deadline_after(TIMEOUT)).await.unwrap();
    cluster.wait_for_stop(1).await;
    cluster.replace_data_dir(1);
    cluster.restart(1).await;
    cluster.wait_for_unready_reason(1, "the cluster has no node 1").await;
    cluster.wipe([2, 3]).await;
}

#[tokio::test]
async fn backup_on_all_nodes_restores_one_cluster_once_all_peers_are_new() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let before = cluster.acquire(1, "a").await;
    let backup = take_backup(&cluster, 1).await;
    cluster.wipe(1..=3).await;
    set_backup(&mut cluster, Ok(backup.clone()));
    start_all(&mut cluster, [1, 2]).await;
    cluster.wait_for_problem(1, "are new; unreachable: node 3").await;
    cluster.restart(3).await;
    end_grace_period(&cluster).await;
    assert_eq!(cluster.nodes[&2].state().replaced_clusters(), backup.clusters_to_replace());
    let token = cluster.acquire(2, "a").await;
    assert!(token > before);

    // The setting stays, and the node that would restore loses its data.
    for backup in [Ok(backup.clone()), Err("the file is gone".to_owned())] {
        set_backup(&mut cluster, backup);
        cluster.wipe([1]).await;
        cluster.restart(1).await;
        cluster.wait_until_ready(1).await;
        cluster.wait_for_catch_up().await;
        assert!(is_held_with_token(&cluster.nodes[&1], "a", token));
    }

    // A later restore has the full grace period again.
    cluster.wipe(1..=3).await;
    set_backup(&mut cluster, Ok(backup));
    start_all(&mut cluster, 1..=3).await;
    end_grace_period(&cluster).await;
}

#[tokio::test]
async fn unusable_backup_stops_the_node_instead_of_forming_an_empty_cluster() {
    let mut cluster = Cluster::new_stopped(3).await;
    set_backup(&mut cluster, Err("the file is gone".to_owned()));
    start_all(&mut cluster, 1..=3).await;
    assert_eq!(cluster.wait_for_stop(1).await, StopReason::Fatal("bootstrap-from: the file is gone".to_owned()));
    assert_eq!(cluster.nodes[&2].state().cluster(), None);
}

#[tokio::test]
async fn node_that_was_about_to_join_a_lost_cluster_forms_the_next() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    lose_cluster_while_first_node_joins(&mut cluster).await;
    cluster.restart(2).await;
    cluster.wait_for_unready_reason(1, "no reachable node in --peers belongs to a cluster").await;
    cluster.restart(3).await;
    cluster.wait_for_tolerance(1, 1).await;
    let token = cluster.acquire(1, "a").await;
    cluster.stop(1).await;
    cluster.restart(1).await;
    cluster.wait_until_ready(1).await;
    assert!(is_held_with_token(&cluster.nodes[&1], "a", token));
}

#[tokio::test]
async fn node_that_was_about_to_join_a_lost_cluster_restores_it() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let backup = take_backup(&cluster, 1).await;
    set_backup(&mut cluster, Ok(backup));
    lose_cluster_while_first_node_joins(&mut cluster).await;
    start_all(&mut cluster, [2, 3]).await;
    end_grace_period(&cluster).await;
    cluster.acquire(1, "a").await;
}

#[tokio::test]
async fn tokens_are_required_from_the_first_entry_of_a_new_cluster_only() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let backup = take_backup(&cluster, 1).await;
    cluster.configure = Box::new(|options| options.bootstrap_requires_tokens = true);
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    start_all(&mut cluster, 1..=3).await;
    cluster.acquire(1, "a").await;

    for backup in [None, Some(Ok(backup))] {
        cluster.wipe(1..=3).await;
        cluster.configure = Box::new(move |options| {
            (options.bootstrap_requires_tokens, options.bootstrap_from) = (true, backup.clone());
        });
        start_all(&mut cluster, 1..=3).await;
        let node = &cluster.nodes[&1];
        let mut applied = node.watch_applied();
        tokio::time::timeout(TIMEOUT, applied.wait_for(|_| node.state().cluster().is_some())).await.unwrap().unwrap();
        assert!(node.state().is_token_required());
    }
}
