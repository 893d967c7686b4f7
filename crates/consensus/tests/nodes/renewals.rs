//! Tests that routine renewals share their log entries, and that nothing waits for them (M141). Time is virtual.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_consensus::Tuning;
use leasehold_consensus::clock::deadline_after;
use leasehold_state_machine::{LeaseId, LeaseRequest, Operation, Outcome, Renew, RenewLease, RenewOutcome};
use tokio::time::sleep;

use crate::cluster::{Cluster, applied_index};

const TTL_MS: u64 = 30_000;
const PATIENCE: Duration = Duration::from_millis(300);
/// More than a commit takes.
const COMMIT: Duration = Duration::from_millis(50);

async fn acquire(cluster: &mut Cluster, name: &str, ttl_ms: u64) -> LeaseId {
    let Operation::Acquire(mut acquire) = cluster.acquire_operation(name) else { unreachable!() };
    acquire.lease = LeaseRequest::Dedicated { ttl_ms };
    match cluster.submit(1, Operation::Acquire(acquire)).await {
        Ok(Outcome::Granted(granted)) => granted.lease,
        other => panic!("{other:?}"),
    }
}

/// Returns three nodes, their leader, and leases with three quarters of their TTL left.
async fn start(lease_count: usize) -> (Cluster, u64, Vec<LeaseId>) {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "ready").await;
    cluster.wait_for_catch_up().await;
    let mut leases = Vec::new();
    for number in 0..lease_count {
        leases.push(acquire(&mut cluster, &number.to_string(), TTL_MS).await);
    }
    sleep(Duration::from_millis(TTL_MS / 4)).await;
    let leader = cluster.wait_for_leader().await;
    (cluster, leader, leases)
}

/// Returns how long the renewal took.
async fn renew(cluster: &Cluster, via: u64, lease: LeaseId, timeout: Duration) -> Duration {
    let leases = vec![RenewLease { lease, ttl_ms: None, exact_for_token: None }];
    let (renew, started) = (Operation::Renew(Renew { leases, all_or_nothing: false }), deadline_after(Duration::ZERO));
    let outcome = cluster.nodes[&via].submit(renew, started + timeout).await;
    assert!(matches!(&outcome, Ok(Outcome::Renewed(all)) if matches!(all[..], [RenewOutcome::Alive { .. }])));
    deadline_after(Duration::ZERO) - started
}

#[tokio::test]
async fn renewals_through_all_nodes_share_entries_and_wait_for_a_hundredth_of_their_ttl() {
    let (cluster, leader, leases) = start(90).await;
    let before = applied_index(&cluster.nodes[&leader]);
    let renewals = (0..).zip(leases).map(async |(number, lease)| {
        sleep(Duration::from_millis(10 * number)).await;
        renew(&cluster, number % 3 + 1, lease, 10 * PATIENCE).await
    });
    let longest = join_all(renewals).await.into_iter().max().unwrap();
    let entries = applied_index(&cluster.nodes[&leader]) - before;
    assert!(entries <= 6 && longest <= PATIENCE + COMMIT, "{entries} entries, and up to {longest:?}");
}

#[tokio::test]
async fn deadlines_that_renewals_have_replaced_cause_no_entries() {
    let (cluster, leader, leases) = start(90).await;
    for round in 1..=4 {
        let before = applied_index(&cluster.nodes[&leader]);
        let renewals = join_all(leases.iter().map(|lease| renew(&cluster, leader, *lease, 10 * PATIENCE)));
        tokio::join!(renewals, sleep(Duration::from_millis(TTL_MS * 3 / 10)));
        // The leader writes an entry every 750 ms anyway. The leases' first deadlines pass in the third round.
        let entries = applied_index(&cluster.nodes[&leader]) - before;
        assert!(entries <= 15, "{entries} entries in round {round}");
    }
}

#[tokio::test]
async fn acquire_and_expiry_take_waiting_renewals_along() {
    let (mut cluster, leader, leases) = start(3).await;
    for (via, lease) in [leader, leader % 3 + 1].into_iter().zip(&leases) {
        let acquire = cluster.acquire_operation(&format!("via {via}"));
        let acquire_later = async {
            sleep(Duration::from_millis(1)).await;
            cluster.submit(via, acquire).await.unwrap()
        };
        let (took, _) = tokio::join!(renew(&cluster, via, *lease, 10 * PATIENCE), acquire_later);
        assert!(took < COMMIT, "through node {via}: {took:?}");
    }
    acquire(&mut cluster, "brief", 100).await;
    let took = renew(&cluster, leader, leases[2], 10 * PATIENCE).await;
    assert!(took < Duration::from_millis(100) + COMMIT, "{took:?}");
}

#[tokio::test]
async fn renewal_does_not_wait_if_its_deadline_is_near_or_it_is_repeated() {
    let (cluster, leader, leases) = start(1).await;
    for timeout in [PATIENCE / 2, 10 * PATIENCE] {
        let took = renew(&cluster, leader, leases[0], timeout).await;
        assert!(took < COMMIT, "{took:?}");
    }
}

#[tokio::test]
async fn renewal_after_an_outage_does_not_wait() {
    let (mut cluster, leader, leases) = start(2).await;
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for follower in followers {
        cluster.stop(follower).await;
    }
    sleep(Duration::from_secs(10)).await;
    for follower in followers {
        cluster.restart(follower).await;
    }
    cluster.acquire(leader, "back").await;
    let leader = cluster.wait_for_leader().await;
    for lease in leases {
        let took = renew(&cluster, leader, lease, 10 * PATIENCE).await;
        assert!(took < COMMIT, "{took:?}");
    }
}
