//! Tests of a backup that is restored beside the cluster that it was taken from, on purpose or by mistake.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Backup, RestoreOptions, StopReason, Tuning};
use leasehold_state_machine::FencingToken;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};
use crate::restore::take_backup;

/// Several rounds of a restore, of the notices to a replaced cluster, and of the scan for other clusters. It passes on
/// virtual time.
const SEVERAL_ROUNDS: Duration = Duration::from_secs(6);
const SEEN_SERVING: &str = "was seen serving at";

struct Production {
    cluster: Cluster,
    token: FencingToken,
    backup: Backup,
}

impl Production {
    async fn start() -> Self {
        let mut cluster = Cluster::start(3, Tuning::default()).await;
        let token = cluster.acquire(1, "a").await;
        let backup = take_backup(&cluster, 1).await;
        Self { cluster, token, backup }
    }

    async fn assert_unharmed(&self) {
        tokio::time::sleep(SEVERAL_ROUNDS).await;
        for (id, node) in &self.cluster.nodes {
            self.cluster.wait_until_ready(*id).await;
            assert!(is_held_with_token(node, "a", self.token), "node {id}");
        }
    }
}

async fn start_all(cluster: &mut Cluster) {
    for id in cluster.peers.keys().copied().collect::<Vec<_>>() {
        cluster.restart(id).await;
    }
}

async fn stop_all(cluster: &mut Cluster) {
    for id in cluster.nodes.keys().copied().collect::<Vec<_>>() {
        cluster.stop(id).await;
    }
}

fn set_backup(cluster: &mut Cluster, backup: &Backup, is_rehearsal: bool) {
    let backup = backup.clone();
    cluster.configure = Box::new(move |options| {
        options.bootstrap_from = Some(Ok(backup.clone()));
        options.is_rehearsal = is_rehearsal;
    });
}

async fn end_grace_period(cluster: &Cluster) {
    cluster.wait_for_problem(1, "starts granting locks in 25 h").await;
    cluster.nodes[&1].shorten_grace_period(None, Duration::ZERO, deadline_after(TIMEOUT)).await.unwrap();
    for id in cluster.nodes.keys() {
        cluster.wait_until_ready(*id).await;
    }
}

/// Waits until the node reports `problem`, and asserts that it neither forms nor joins a cluster in the next rounds.
async fn assert_stays_without_cluster(cluster: &Cluster, id: u64, problem: &str) {
    cluster.wait_for_problem(id, problem).await;
    tokio::time::sleep(SEVERAL_ROUNDS).await;
    assert_eq!(cluster.nodes[&id].state().cluster(), None, "node {id} after {problem:?}");
}

async fn is_called_rehearsal(cluster: &Cluster, id: u64) -> bool {
    cluster.nodes[&id].status().await.advice.is_some_and(|advice| advice.contains("this cluster is a rehearsal"))
}

#[tokio::test]
async fn restore_that_has_seen_its_cluster_serving_elsewhere_forms_nothing_until_the_record_is_deleted() {
    for uses_restore_flag in [false, true] {
        let mut production = Production::start().await;
        let mut second = Cluster::new_stopped(3).await;
        if uses_restore_flag {
            let backup = Some(production.backup.clone());
            second.restore_options.insert(1, RestoreOptions { backup, grace_period: None });
        } else {
            set_backup(&mut second, &production.backup, false);
        }
        // The sighting does not wait for the peers.
        second.restart(1).await;
        second.wait_for_problem(1, SEEN_SERVING).await;

        stop_all(&mut production.cluster).await;
        second.stop(1).await;
        start_all(&mut second).await;
        assert_stays_without_cluster(&second, 1, SEEN_SERVING).await;
        start_all(&mut production.cluster).await;
        production.assert_unharmed().await;

        stop_all(&mut production.cluster).await;
        std::fs::remove_file(second.data_dir(1).join("seen-serving")).unwrap();
        end_grace_period(&second).await;
        assert!(!is_called_rehearsal(&second, 1).await);
        production.cluster.restart(1).await;
        assert!(matches!(production.cluster.wait_for_stop(1).await, StopReason::Identity(_)));
    }
}

#[tokio::test]
async fn rehearsal_never_stops_the_original_and_stays_a_rehearsal() {
    let production = Production::start().await;
    let mut rehearsal = Cluster::new_stopped(3).await;
    // The operator first makes the mistake, and then follows the advice.
    set_backup(&mut rehearsal, &production.backup, false);
    rehearsal.restart(1).await;
    rehearsal.wait_for_problem(1, "set rehearse-from").await;
    rehearsal.stop(1).await;
    set_backup(&mut rehearsal, &production.backup, true);
    start_all(&mut rehearsal).await;
    rehearsal.wait_for_problem(2, "starts granting locks").await;
    assert!(is_called_rehearsal(&rehearsal, 2).await, "during the grace period");
    end_grace_period(&rehearsal).await;
    rehearsal.acquire(3, "a").await;
    production.assert_unharmed().await;

    stop_all(&mut rehearsal).await;
    set_backup(&mut rehearsal, &production.backup, false);
    start_all(&mut rehearsal).await;
    rehearsal.wait_until_ready(1).await;
    assert!(is_called_rehearsal(&rehearsal, 1).await && !is_called_rehearsal(&production.cluster, 1).await);
    assert_eq!(rehearsal.nodes[&1].state().replaced_clusters(), []);
    production.assert_unharmed().await;
}

#[tokio::test]
async fn rehearsal_with_the_peers_of_the_original_does_not_join_it() {
    let mut production = Production::start().await;
    production.cluster.wipe([3]).await;
    set_backup(&mut production.cluster, &production.backup, true);
    production.cluster.restart(3).await;
    assert_stays_without_cluster(&production.cluster, 3, "does not belong to this rehearsal").await;

    // On a node that has data, the setting has no effect.
    production.cluster.stop(2).await;
    production.cluster.restart(2).await;
    production.cluster.stop(3).await;
    production.assert_unharmed().await;
    assert!(!is_called_rehearsal(&production.cluster, 2).await);
}

#[tokio::test]
async fn real_restore_does_not_start_with_a_peer_that_is_set_to_rehearse() {
    let Production { mut cluster, backup, .. } = Production::start().await;
    cluster.wipe(1..=3).await;
    for id in 1..=3 {
        set_backup(&mut cluster, &backup, id == 3);
        cluster.restart(id).await;
    }
    assert_stays_without_cluster(&cluster, 1, "that node belongs to a rehearsal").await;
}

#[tokio::test]
async fn no_empty_cluster_forms_while_a_peer_has_a_backup() {
    let Production { mut cluster, backup, token } = Production::start().await;
    cluster.wipe(1..=3).await;
    cluster.restart(1).await;
    cluster.restart(2).await;
    set_backup(&mut cluster, &backup, false);
    cluster.restart(3).await;
    cluster.wait_for_problem(1, "node 3 has a backup to restore").await;
    cluster.stop(1).await;
    cluster.restart(1).await;
    end_grace_period(&cluster).await;
    assert!(cluster.acquire(2, "a").await > token);
}
