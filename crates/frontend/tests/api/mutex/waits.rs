//! `Lock` calls that wait, and what they leave behind. The clock is virtual, so the times are exact enough to compare.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use tonic::{Code, IntoRequest};

use super::{assert_busy, is_held, lock, lock_request, renew, spawn_lock, unlock};
use crate::server::{Server, code_and_reason, eventually, with_timeout};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

/// Longer than `eventually` waits, so a lock that becomes free has not simply expired.
const LONG_TTL_MS: u32 = 300_000;

fn long_lock_request(name: &str) -> v1::MutexLockRequest {
    v1::MutexLockRequest { ttl_ms: LONG_TTL_MS, ..lock_request(name) }
}

/// Gives the node time to clean up, but far too little for a request to expire.
async fn settle(server: &Server) {
    tokio::time::sleep(Duration::from_millis(200)).await;
    server.node.read_barrier(deadline_after(Duration::from_secs(5))).await.unwrap();
}

#[tokio::test]
async fn wait_outlasts_the_ttl_and_call_max_and_keeps_its_position() {
    let (call_max, default_timeout) = (Duration::from_secs(1), Duration::from_secs(1));
    let server = Server::start_with(FrontendOptions { call_max, default_timeout, ..Default::default() }).await;
    let holder = lock(&server, long_lock_request("a")).await.unwrap();
    let sent_at = deadline_after(Duration::ZERO);
    let first = spawn_lock(&server, v1::MutexLockRequest { ttl_ms: 3_000, ..lock_request("a") }).await;
    let second = spawn_lock(&server, long_lock_request("a")).await;
    // The grant comes late in one of the node's polls, which last a third of the TTL.
    tokio::time::sleep_until(sent_at + Duration::from_millis(8_800)).await;
    unlock(&server, &holder.handle).await.unwrap();
    let locked = with_timeout(first).await.unwrap().unwrap();
    assert!(!second.is_finished());

    let stop_at = sent_at + Duration::from_millis(locked.valid_for_ms.into());
    let left = stop_at - deadline_after(Duration::ZERO);
    assert!((2_700..3_000).contains(&left.as_millis()), "{left:?} left of {locked:?}");
    assert!((900..1_000).contains(&locked.renew_after_ms), "{locked:?}");
    with_timeout(second).await.unwrap().unwrap();
    assert!(deadline_after(Duration::ZERO) >= stop_at, "the lock was granted again while it was valid");
}

#[tokio::test]
async fn wait_ends_as_busy_at_the_deadline_and_leaves_the_queue() {
    let server = Server::start().await;
    lock(&server, long_lock_request("a")).await.unwrap();
    // With the short TTL, the wait takes several polls.
    for ttl_ms in [LONG_TTL_MS, 1_000] {
        let mut request = v1::MutexLockRequest { ttl_ms, ..lock_request("a") }.into_request();
        request.set_timeout(Duration::from_secs(2));
        let earliest_end = deadline_after(Duration::from_millis(1_900));
        assert_busy(lock(&server, request).await);
        assert!(deadline_after(Duration::ZERO) >= earliest_end);
        settle(&server).await;
        assert_eq!(server.queue_length("a"), 0);
    }
}

#[tokio::test]
async fn cancelled_call_leaves_the_queue() {
    let server = Server::start().await;
    lock(&server, long_lock_request("a")).await.unwrap();
    spawn_lock(&server, long_lock_request("a")).await.abort();
    settle(&server).await;
    assert_eq!(server.queue_length("a"), 0);
}

#[tokio::test]
async fn grant_that_the_call_did_not_return_is_cancelled() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    let holder = lock(leader, long_lock_request("a")).await.unwrap();
    let call = spawn_lock(follower, long_lock_request("a")).await;
    nodes.follower.link.send_replace(LinkState::Stalled);
    unlock(leader, &holder.handle).await.unwrap();
    assert!(leader.get_lock("a").await.holders[0].token > holder.fencing_token);
    call.abort();
    settle(leader).await;
    let lock = leader.get_lock("a").await;
    assert_eq!((lock.holders.len(), lock.last_lost()), (0, v1::LossReason::Cancelled));
}

#[tokio::test]
async fn unlock_near_the_deadline_of_a_waiter_never_orphans_the_lock() {
    let server = Server::start().await;
    let mut grants = 0;
    let unlock_times_ms = (860..1_020).step_by(4);
    for unlock_ms in unlock_times_ms.clone() {
        let holder = lock(&server, long_lock_request("a")).await.unwrap();
        let mut request = long_lock_request("a").into_request();
        request.set_timeout(Duration::from_secs(1));
        let (locked, ()) = tokio::join!(lock(&server, request), async {
            tokio::time::sleep(Duration::from_millis(unlock_ms)).await;
            unlock(&server, &holder.handle).await.unwrap();
        });
        settle(&server).await;
        assert_eq!(is_held(&server, "a"), locked.is_ok(), "unlocked after {unlock_ms} ms: {locked:?}");
        if let Ok(locked) = locked {
            grants += 1;
            renew(&server, &locked.handle).await.unwrap();
            unlock(&server, &locked.handle).await.unwrap();
        }
    }
    assert!((1..unlock_times_ms.count()).contains(&grants), "both results should occur, but {grants} were granted");
}

#[tokio::test]
async fn stopping_node_removes_its_waiters() {
    let mut server = Server::start().await;
    lock(&server, long_lock_request("a")).await.unwrap();
    let call = spawn_lock(&server, long_lock_request("a")).await;
    server.stop_frontend().await;
    assert_eq!(code_and_reason(call.await.unwrap()), (Code::Unavailable, "STOPPING".into()));
    settle(&server).await;
    assert_eq!(server.queue_length("a"), 0);
}

#[tokio::test]
async fn node_without_leader_ends_the_wait_and_removes_it_later() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    lock(leader, long_lock_request("a")).await.unwrap();
    let call = spawn_lock(follower, long_lock_request("a")).await;
    nodes.follower.link.send_replace(LinkState::Stalled);
    assert_eq!(with_timeout(call).await.unwrap().unwrap_err().code(), Code::Unavailable);
    let rejected = lock(follower, lock_request("b")).await;
    assert_eq!(code_and_reason(rejected), (Code::Unavailable, "NOT_READY".into()));
    nodes.follower.link.send_replace(LinkState::Healthy);
    // The position alone would last for at least 20 s.
    let expires_at = deadline_after(Duration::from_secs(10));
    eventually("the waiter is removed", || leader.queue_length("a") == 0).await;
    assert!(deadline_after(Duration::ZERO) < expires_at);
}
