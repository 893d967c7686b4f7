//! Tests of how much TTL a lease loses while the cluster is unavailable.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Node, Tuning};
use leasehold_state_machine::{Operation, Outcome};
use tokio::sync::watch;

use crate::cluster::{Cluster, TIMEOUT, applied_index};
use crate::slow_disk::SlowDisks;
use crate::virtual_time;

const OUTAGE_DURATION: Duration = Duration::from_secs(4);
/// The most TTL that a lease may lose during an outage in which the leader keeps running.
const TTL_LOSS_MAX: Duration = Duration::from_millis(500);

fn remaining_ttl(node: &Node, name: &str) -> Duration {
    let lock = node.state().get_lock("default", name).expect("should be held");
    Duration::from_millis(lock.holders[0].left_ms)
}

/// Commits an entry through the current leader, and returns that leader.
async fn commit_tick(cluster: &Cluster) -> u64 {
    loop {
        let leader = cluster.wait_for_leader().await;
        if let Ok(Outcome::Done) = cluster.submit(leader, Operation::Tick).await {
            return leader;
        }
    }
}

/// The leader gets no responses from its followers. The lost TTL is compared with the cluster's uptime. Uptime is
/// measured over a slightly longer interval, so that a busy machine cannot fail the test.
#[tokio::test]
async fn lease_loses_at_most_500_ms_while_leader_is_isolated() {
    let partition = watch::Sender::new(false);
    let mut cluster = Cluster::start_with_slow_links(3, Tuning::default(), Duration::ZERO, partition.subscribe()).await;
    let leader = cluster.wait_for_leader().await;
    cluster.acquire(leader, "held").await;
    let clock = virtual_time::clock().await;
    let started_at = clock.monotonic();
    let leader = commit_tick(&cluster).await;
    let node = cluster.nodes[&leader].clone();
    let before = remaining_ttl(&node, "held");

    partition.send_replace(true);
    // Some responses may already have passed the links. Watch the applied index to find when the last one arrived.
    let mut last = applied_index(&node);
    let partitioned_at = clock.monotonic();
    let mut silent_since = partitioned_at;
    // The outage must take time, because the test measures how much of it counts against the lease.
    while clock.monotonic() < partitioned_at + OUTAGE_DURATION {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let index = applied_index(&node);
        if index != last {
            (silent_since, last) = (clock.monotonic(), index);
        }
    }
    assert!(silent_since < partitioned_at + OUTAGE_DURATION / 2, "it applied entries without a quorum");
    let healed_at = clock.monotonic();
    partition.send_replace(false);

    let leader = commit_tick(&cluster).await;
    let lost = before - remaining_ttl(&cluster.nodes[&leader], "held");
    let uptime = (silent_since - started_at) + (clock.monotonic() - healed_at);
    assert!(lost <= uptime + TTL_LOSS_MAX, "the lease lost {lost:?} in {uptime:?} of uptime");
}

/// How long the disks stall. It is longer than a leader keeps its leadership without responses from its followers.
const STALL_DURATION: Duration = Duration::from_secs(5);

/// The network is healthy, so electing another leader would not help.
#[tokio::test]
async fn leader_stays_and_serves_reads_while_follower_disks_stall() {
    let tuning = Tuning {
        election_min: Duration::from_secs(1),
        election_max: Duration::from_millis(1_500),
        ..Tuning::default()
    };
    let disks = SlowDisks::default();
    let mut cluster = Cluster::start_with_slow_disks(3, tuning, &disks).await;
    let leader = cluster.wait_for_leader().await;
    cluster.acquire(leader, "before").await;
    let node = cluster.nodes[&leader].clone();
    let term = node.status().await.term;
    let mut leader_watch = node.watch_leader();
    leader_watch.mark_unchanged();

    disks.pause((1..=3).filter(|id| *id != leader));
    let operation = cluster.acquire_operation("during");
    let pending_write = tokio::spawn({
        let node = node.clone();
        async move { node.submit(operation, deadline_after(TIMEOUT)).await }
    });
    let clock = virtual_time::clock().await;
    let paused = clock.monotonic();
    while clock.monotonic() < paused + STALL_DURATION {
        node.read_barrier(deadline_after(TIMEOUT)).await.unwrap();
        assert!(!pending_write.is_finished(), "committed without a quorum");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    disks.pause([]);

    let outcome = pending_write.await.unwrap();
    assert!(matches!(outcome, Ok(Outcome::Granted(_))), "{outcome:?}");
    assert!(!leader_watch.has_changed().unwrap(), "the leader changed");
    assert_eq!((cluster.wait_for_leader().await, node.status().await.term), (leader, term));
}
