//! Tests that fencing tokens follow the clock between elections (M134).

use std::time::Duration;

use leasehold_consensus::{RestoreOptions, Tuning, time_to_counter};
use leasehold_state_machine::{
    Acquire, FencingToken, HeldLock, LeaseRequest, LossReason, Operation, Outcome, Release, Wait,
};

use crate::cluster::{Cluster, SKEW_S, TIMEOUT, applied_index};
use crate::virtual_time;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the token that represents the test's clock.
async fn token_of_now() -> u64 {
    time_to_counter(virtual_time::clock().await.unix_time())
}

/// Acquires a lock, and asserts that its token is at most a second behind the test's clock, and not ahead of it.
async fn acquire_current(cluster: &mut Cluster, via: u64, name: &str) -> FencingToken {
    // A reading of a peer's clock lags by its transit time.
    let lowest = token_of_now().await - time_to_counter(SECOND + Duration::from_millis(50));
    let token = cluster.acquire(via, name).await;
    let highest = token_of_now().await;
    assert!((lowest..=highest).contains(&token.0), "{name}: {token} is outside {lowest}..={highest}");
    token
}

fn acquire_with(cluster: &mut Cluster, name: &str, ttl_ms: u64, wait: Wait) -> Operation {
    let Operation::Acquire(acquire) = cluster.acquire_operation(name) else { unreachable!() };
    Operation::Acquire(Acquire { lease: LeaseRequest::Dedicated { ttl_ms }, wait, ..acquire })
}

#[tokio::test]
async fn tokens_lag_the_clock_by_at_most_a_second() {
    for size in [1, 3] {
        let mut cluster = Cluster::start(size, Tuning::default()).await;
        let mut last = cluster.acquire(size, "first").await;
        let mut raises = 0;
        for (round, pause_ms) in [3_000].into_iter().chain([300; 12]).enumerate() {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            let token = acquire_current(&mut cluster, size, &round.to_string()).await;
            raises += usize::from(token.0 != last.0 + 1);
            last = token;
        }
        assert!((4..=5).contains(&raises), "{raises} raises with {size} nodes");
    }
}

/// The entry that expires the first grant has no client's command.
#[tokio::test]
async fn waiter_gets_a_current_token_at_an_expiry() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_until_ready(1).await;
    let lowest = token_of_now().await + time_to_counter(4 * SECOND);
    for (ttl_ms, wait) in [(5_000, Wait::Try), (60_000, Wait::For { wait_ms: 20_000 })] {
        let acquire = acquire_with(&mut cluster, "a", ttl_ms, wait);
        cluster.submit(1, acquire).await.unwrap();
    }
    let node = &cluster.nodes[&1];
    assert_eq!(node.state().waiter_count("default", "a"), 1);
    let mut changes = node.watch_applied();
    let granted = changes.wait_for(|_| node.state().waiter_count("default", "a") == 0);
    tokio::time::timeout(TIMEOUT, granted).await.expect("the first grant expires").unwrap();
    let token = node.state().get_lock("default", "a").unwrap().holders[0].token;
    assert!(token.0 >= lowest, "{token} is below {lowest}");
}

#[tokio::test]
async fn idle_cluster_raises_nothing() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_until_ready(1).await;
    let index = applied_index(&cluster.nodes[&1]);
    tokio::time::sleep(3 * SECOND).await;
    assert_eq!(applied_index(&cluster.nodes[&1]), index, "nothing can expire");

    let token = acquire_current(&mut cluster, 1, "held").await;
    tokio::time::sleep(3 * SECOND).await;
    assert!(applied_index(&cluster.nodes[&1]) > index + 1, "entries advance log time");
    assert_eq!(cluster.nodes[&1].state().next_token().0, token.0 + 1);
}

#[tokio::test]
async fn raise_keeps_lease_ids_and_their_records() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_until_ready(1).await;
    let mut grants = Vec::new();
    for _ in 0..2 {
        let acquire = cluster.acquire_operation("a");
        let Ok(Outcome::Granted(granted)) = cluster.submit(1, acquire).await else { panic!("not granted") };
        let locks = vec![HeldLock { name: "a".into(), token: granted.grants[0].token }];
        let release = Release { namespace: "default".into(), locks, all_or_nothing: false, exit_status: None };
        cluster.submit(1, Operation::Release(release)).await.unwrap();
        grants.push(granted);
        tokio::time::sleep(2 * SECOND).await;
    }
    assert!(grants[1].grants[0].token.0 > grants[0].grants[0].token.0 + time_to_counter(SECOND));
    assert_eq!(grants[1].lease.0, grants[0].lease.0 + 1);
    assert_eq!(cluster.nodes[&1].state().lease_end_reason(grants[0].lease), Some(LossReason::Released));
}

#[tokio::test]
async fn tokens_ignore_one_wrong_clock_of_three() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "first").await;
    cluster.wait_for_clock_samples().await;
    let leader = cluster.wait_for_leader().await;
    for wrong in [leader % 3 + 1, leader] {
        for skew_s in [SKEW_S, -SKEW_S, 0] {
            cluster.skew_clock(wrong, skew_s);
            for round in 0..4 {
                tokio::time::sleep(SECOND * 3 / 5).await;
                cluster.acquire_and_check_clock(leader, &format!("{wrong} {skew_s} {round}")).await;
            }
            tokio::time::sleep(2 * SECOND).await;
            acquire_current(&mut cluster, leader, &format!("{wrong} {skew_s}")).await;
        }
    }
}

/// The step invalidates the last reading of the stopped node, so only two clocks remain.
#[tokio::test]
async fn tokens_ignore_a_follower_whose_clock_steps_while_a_node_is_down() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "first").await;
    cluster.transfer_leader(1).await;
    cluster.acquire(1, "second").await;
    cluster.wait_for_clock_samples().await;
    cluster.stop(3).await;
    cluster.skew_clock(2, SKEW_S);
    tokio::time::sleep(3 * SECOND).await;
    acquire_current(&mut cluster, 1, "after").await;
}

/// The node that restores has only its own clock until the others have joined.
#[tokio::test]
async fn tokens_are_not_raised_during_a_grace_period() {
    let mut cluster = Cluster::new_stopped(1).await;
    cluster.restore(RestoreOptions { backup: None, grace_period: None }).await;
    cluster.wait_for_unready_reason(1, "starts granting locks").await;
    let provisional = cluster.nodes[&1].state().next_token();
    assert!(provisional.0 + time_to_counter(SECOND) < token_of_now().await);
    cluster.submit(1, Operation::Tick).await.unwrap();
    assert_eq!(cluster.nodes[&1].state().next_token(), provisional);
}

/// The bound that docs/reference/redis.md gives for double locking.
#[tokio::test]
async fn two_clusters_overtake_each_other_after_a_second_plus_their_skew() {
    let mut clusters = [Cluster::start(1, Tuning::default()).await, Cluster::start(1, Tuning::default()).await];
    clusters[1].skew_clock(1, 2);
    let mut last = FencingToken(0);
    for round in 0..4 {
        let token = clusters[round % 2].acquire(1, &round.to_string()).await;
        assert!(token > last, "round {round}: {token} after {last}");
        last = token;
        tokio::time::sleep(3 * SECOND).await;
    }
}
