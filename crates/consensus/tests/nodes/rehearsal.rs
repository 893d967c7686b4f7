//! Tests of a backup that is restored beside the cluster that it was taken from, on purpose or by mistake.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Backup, InitError, StopReason, Tuning};
use leasehold_state_machine::FencingToken;

use crate::cluster::{Cluster, TIMEOUT, is_held_with_token};
use crate::restore::{restore_options, take_backup};

/// Several rounds of a restore, of the notices to a replaced cluster, and of the scan for other clusters. It passes on
/// virtual time.
const SEVERAL_ROUNDS: Duration = Duration::from_secs(6);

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

fn set_rehearse_from(cluster: &mut Cluster, backup: Option<&Backup>) {
    let backup = backup.cloned();
    cluster.configure = Box::new(move |options| options.rehearse_from = backup.clone().map(Ok));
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
async fn rehearsal_without_bootstrap_starts_with_init() {
    let production = Production::start().await;
    for restore in [None, Some(restore_options(&production.backup, None))] {
        let mut rehearsal = Cluster::new_stopped(2).await;
        set_rehearse_from(&mut rehearsal, Some(&production.backup));
        rehearsal.start_all_for_init().await;
        assert_stays_without_cluster(&rehearsal, 1, "leasehold cluster init").await;
        assert!(rehearsal.init(2, restore).await.unwrap().cluster.is_rehearsal());
        end_grace_period(&rehearsal).await;
        production.assert_unharmed().await;
    }
}

#[tokio::test]
async fn unusable_backup_stops_the_node_instead_of_forming_an_empty_cluster() {
    let mut cluster = Cluster::new_stopped(3).await;
    cluster.configure = Box::new(|options| options.rehearse_from = Some(Err("the file is gone".to_owned())));
    start_all(&mut cluster).await;
    assert_eq!(cluster.wait_for_stop(1).await, StopReason::Fatal("rehearse-from: the file is gone".to_owned()));
    assert_eq!(cluster.nodes[&2].state().cluster(), None);
}

#[tokio::test]
async fn rehearsal_never_stops_the_original_and_stays_a_rehearsal() {
    let production = Production::start().await;
    let mut rehearsal = Cluster::new_stopped(3).await;
    // The operator first makes the mistake, and then follows the advice.
    rehearsal.start_all_for_init().await;
    rehearsal.assert_rejected(3, restore_options(&production.backup, None), "use rehearse-from").await;
    stop_all(&mut rehearsal).await;
    rehearsal.forms_by_itself = true;
    set_rehearse_from(&mut rehearsal, Some(&production.backup));
    start_all(&mut rehearsal).await;
    rehearsal.wait_for_problem(2, "starts granting locks").await;
    assert!(is_called_rehearsal(&rehearsal, 2).await, "during the grace period");
    end_grace_period(&rehearsal).await;
    rehearsal.acquire(3, "a").await;
    production.assert_unharmed().await;

    stop_all(&mut rehearsal).await;
    set_rehearse_from(&mut rehearsal, None);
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
    set_rehearse_from(&mut production.cluster, Some(&production.backup));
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
    cluster.forms_by_itself = false;
    for id in 1..=3 {
        set_rehearse_from(&mut cluster, (id == 3).then_some(&backup));
        cluster.restart(id).await;
    }
    cluster.wait_for_problem(1, "that node belongs to a rehearsal").await;
    let result = cluster.try_init(1, Some(restore_options(&backup, None))).await;
    assert!(
        matches!(&result, Err(InitError::Unavailable(why)) if why.contains("belongs to a rehearsal")),
        "{result:?}"
    );
}
