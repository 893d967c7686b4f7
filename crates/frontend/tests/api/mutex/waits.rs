//! `Lock` calls that wait, and what they leave behind. The clock is virtual, so the times are exact enough to compare.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use tonic::{Code, IntoRequest, Response};

use super::repeats::ID;
use super::{assert_busy, is_held, lock, lock_request, renew, spawn_lock, unlock};
use crate::server::{Server, code_and_reason, eventually, with_timeout};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

/// Longer than `eventually` waits, so a lock that becomes free has not simply expired.
const LONG_TTL_MS: u32 = 300_000;

pub(super) fn long_lock_request(name: &str) -> v1::MutexLockRequest {
    v1::MutexLockRequest { ttl_ms: LONG_TTL_MS, ..lock_request(name) }
}

/// Gives the node time to clean up, but far too little for a request to expire.
pub(super) async fn settle(server: &Server) {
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
    // The grant comes late between two of the node's requests, long after a TTL has passed.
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
    // The client may really wait 4 % less than it states, and the response needs time to reach it.
    for (timeout_ms, expected_ms, request_id) in [(2_000, 1_600..1_720, ""), (25_000, 23_300..23_600, ID)] {
        let mut request = v1::MutexLockRequest { request_id: request_id.into(), ..lock_request("a") }.into_request();
        request.set_timeout(Duration::from_millis(timeout_ms));
        let sent_at = deadline_after(Duration::ZERO);
        assert_busy(MutexServiceClient::new(server.channel()).lock(request).await.map(Response::into_inner));
        let waited = deadline_after(Duration::ZERO) - sent_at;
        assert!(expected_ms.contains(&waited.as_millis()), "{waited:?} of {timeout_ms} ms");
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
    let unlock_times_ms = (760..1_020).step_by(4);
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

#[tokio::test]
async fn waiters_at_the_limit_do_not_keep_a_caller_from_a_free_lock() {
    let server = Server::start_with(FrontendOptions { waits_max: 1, ..Default::default() }).await;
    lock(&server, long_lock_request("a")).await.unwrap();
    let _waiter = spawn_lock(&server, long_lock_request("a")).await;
    let rejected = lock(&server, lock_request("a")).await;
    assert_eq!(code_and_reason(rejected), (Code::ResourceExhausted, "LIMIT_REACHED".into()));
    lock(&server, lock_request("b")).await.unwrap();
    assert_eq!(server.queue_length("a"), 1);
}

#[tokio::test]
async fn waiters_of_a_silent_node_block_a_lock_only_briefly() {
    for is_shared in [false, true] {
        let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
        let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
        let live_request = v1::MutexLockRequest { shared: is_shared, ..long_lock_request("a") };
        let holder = lock(leader, live_request.clone()).await.unwrap();
        for request_id in ["", ID, "", ""] {
            spawn_lock(follower, v1::MutexLockRequest { request_id: request_id.into(), ..long_lock_request("a") })
                .await;
        }
        let live = spawn_lock(leader, live_request).await;
        nodes.follower.link.send_replace(LinkState::Stalled);
        // The leader needs an election timeout to notice, which is longer here than the default of 0.4 s.
        let latest = deadline_after(leader.node.election_timeout() + Duration::from_millis(3_600));
        // A reader is blocked by the writers ahead of it, even if none of them is ever granted.
        if !is_shared {
            unlock(leader, &holder.handle).await.unwrap();
        }
        with_timeout(live).await.unwrap().unwrap();
        assert!(deadline_after(Duration::ZERO) <= latest);
    }
}

#[tokio::test]
async fn busy_names_the_holder_even_if_the_last_command_gets_no_outcome() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    lock(leader, v1::MutexLockRequest { owner: "host-1".into(), ..long_lock_request("a") }).await.unwrap();
    let mut request = lock_request("a").into_request();
    request.set_timeout(Duration::from_secs(2));
    let (locked, ()) = tokio::join!(lock(follower, request), async {
        eventually("queued", || follower.queue_length("a") == 1).await;
        settle(leader).await;
        nodes.leader.link.send_replace(LinkState::DropsOutcomes);
    });
    assert!(locked.as_ref().unwrap_err().message().contains("held by 'host-1'"), "{locked:?}");
    assert_busy(locked);
}
