//! Tests of nodes that all have the same settings, as the pods of a StatefulSet do.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{RestoreOptions, Tuning};
use leasehold_state_machine::Outcome;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};
use crate::restore::{restore_options, take_backup};

async fn start_all(cluster: &mut Cluster, ids: impl IntoIterator<Item = u64>) {
    for id in ids {
        cluster.restart(id).await;
    }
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
    cluster.forms_by_itself = false;
    lose_cluster_while_first_node_joins(&mut cluster).await;
    cluster.restore(restore_options(&backup, None)).await;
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

    let without_backup = RestoreOptions { backup: None, grace_period: None };
    for (restore, is_required) in
        [(None, true), (Some(without_backup), true), (Some(restore_options(&backup, None)), false)]
    {
        cluster.wipe(1..=3).await;
        cluster.start_all_for_init().await;
        cluster.init(1, restore).await.unwrap();
        assert_eq!(cluster.nodes[&1].state().is_token_required(), is_required);
    }
}
