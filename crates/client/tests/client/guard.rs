//! Tests of how a guard is renewed, lost and released, as seen by the nodes.

use std::time::Duration;

use leasehold_client::{Client, Error, Guard, Loss, LossReason, Token, TryAcquire};
use leasehold_proto::v1;
use leasehold_proto::v1::operation::Operation;
use tonic::Code;

use crate::support::FakeCluster;

async fn acquire_with_own_lease(cluster: &mut FakeCluster, client: &Client, token: u64, ttl: Duration) -> Guard {
    let acquiring = tokio::spawn(client.lock("a").own_lease().ttl(ttl).acquire());
    let (request, call) = cluster.next_acquire().await;
    call.reply_granted(token, request.ttl_ms, false).await;
    acquiring.await.unwrap().unwrap()
}

async fn setup_guard(nodes: usize, ttl: Duration) -> (FakeCluster, Client, Guard) {
    let mut cluster = FakeCluster::start(nodes).await;
    let client = Client::connect(cluster.options()).await.unwrap();
    let guard = acquire_with_own_lease(&mut cluster, &client, 7, ttl).await;
    (cluster, client, guard)
}

#[tokio::test]
async fn renewals_due_at_same_time_are_batched() {
    let mut cluster = FakeCluster::start(1).await;
    let client = Client::connect(cluster.options()).await.unwrap();
    let ttl = Duration::from_secs(6);
    let mut guards = Vec::new();
    for token in 1..=5 {
        guards.push(acquire_with_own_lease(&mut cluster, &client, token, ttl).await);
    }
    let mut messages = 0;
    let mut renewed = 0;
    while renewed < 5 {
        let (renewal, call) = cluster.next_renew().await;
        messages += 1;
        renewed += renewal.leases.len();
        call.reply_renewed(6_000).await;
    }
    assert!(messages < 5, "{messages} messages for 5 leases");
    assert!(guards.iter().all(Guard::is_held));
}

#[tokio::test]
async fn failed_renewal_is_retried_on_another_node() {
    let (mut cluster, _client, guard) = setup_guard(2, Duration::from_secs(3)).await;
    let (_, call) = cluster.next_renew().await;
    let first_node = call.node;
    call.fail(Code::Unavailable, "NO_LEADER").await;
    let (_, call) = cluster.next_renew().await;
    assert_ne!(call.node, first_node);
    let second_node = call.node;
    call.break_stream().await;
    let (_, call) = cluster.next_renew().await;
    assert_ne!(call.node, second_node);
    call.reply_renewed(3_000).await;
    assert!(guard.is_held());
}

#[tokio::test]
async fn guard_is_lost_when_renewal_reports_lease_ended() {
    let (mut cluster, _client, guard) = setup_guard(1, Duration::from_secs(2)).await;
    let token = guard.cancellation_token();
    cluster.next_renew().await.1.reply_lease_ended(LossReason::Forced).await;
    assert_eq!(guard.lost().await, Loss::Ended { reason: Some(LossReason::Forced), note: String::new() });
    assert!(token.is_cancelled());
    assert!(!guard.is_held());
    assert_eq!(guard.deadline_left(), Duration::ZERO);
}

#[tokio::test]
async fn guard_expires_at_local_deadline_when_node_is_unresponsive() {
    let (cluster, client, guard) = setup_guard(1, Duration::from_millis(400)).await;
    cluster.mute_node(0);
    let clock = &client.options().clock;
    let start = clock.now();
    assert_eq!(guard.lost().await, Loss::Expired);
    // The bound is loose: the TTL started before the grant arrived, and a timer may fire 100 ms late.
    assert!(clock.now().since(start) < Duration::from_secs(5));
    assert!(!guard.is_held());
}

#[tokio::test]
async fn left_at_most_returns_once_margin_is_reached() {
    let (cluster, _client, guard) = setup_guard(1, Duration::from_secs(2)).await;
    cluster.mute_node(0);
    guard.left_at_most(Duration::from_secs(1)).await;
    assert!(guard.deadline_left() <= Duration::from_secs(1));
}

#[tokio::test]
async fn retried_release_succeeds_if_first_attempt_was_applied() {
    let (mut cluster, _client, guard) = setup_guard(2, Duration::from_secs(30)).await;
    let releasing = tokio::spawn(guard.release());
    cluster.next_release().await.1.break_stream().await;
    cluster.next_release().await.1.reply_released(false, LossReason::Released).await;
    assert!(releasing.await.unwrap().unwrap().released);
}

#[tokio::test]
async fn release_after_expiry_returns_expired() {
    let (mut cluster, _client, guard) = setup_guard(1, Duration::from_secs(30)).await;
    let releasing = tokio::spawn(guard.release());
    cluster.next_release().await.1.reply_released(false, LossReason::Expired).await;
    let released = releasing.await.unwrap().unwrap();
    assert_eq!((released.released, released.reason), (false, Some(LossReason::Expired)));
}

#[tokio::test]
async fn oversized_request_is_rejected_locally_and_lock_stays_held() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let guard = cluster.acquire_guard(&client, "a", 7).await;
    let rejected = guard.set_value(0, vec![0; 2 << 20]).await;
    assert!(matches!(&rejected, Err(Error::InvalidArgument { field, .. }) if field == "request"), "{rejected:?}");
    assert!(guard.is_held());
}

#[tokio::test]
async fn release_continues_after_future_is_dropped() {
    let (mut cluster, client, guard) = setup_guard(1, Duration::from_secs(30)).await;
    let releasing = tokio::spawn(guard.release());
    let (_, call) = cluster.next_release().await;
    releasing.abort();
    call.break_stream().await;
    cluster.next_release().await.1.reply_released(true, LossReason::Unspecified).await;
    assert!(client.settle(Duration::from_secs(20)).await);
}

#[tokio::test]
async fn guard_is_still_renewed_after_client_is_dropped() {
    let (mut cluster, client, guard) = setup_guard(1, Duration::from_secs(2)).await;
    drop(client);
    let call = cluster.next_call().await;
    assert!(matches!(call.operation, Operation::Renew(_)));
    call.reply_renewed(2_000).await;
    assert!(guard.is_held());
}

/// The release of a guard that was just dropped may arrive after the try-lock.
#[tokio::test]
async fn try_lock_waits_for_release_of_own_dropped_guard() {
    let (mut cluster, client, guard) = setup_guard(1, Duration::from_secs(30)).await;
    drop(guard);
    let acquiring = tokio::spawn(client.lock("a").own_lease().try_acquire());
    let mut release = None;
    for _ in 0..2 {
        let call = cluster.next_skipping_renewals().await;
        if matches!(call.operation, Operation::Release(_)) {
            release = Some(call);
        } else {
            let holders = vec![v1::Holder { token: 7, ..Default::default() }];
            let busy = v1::Busy { name: "a".to_owned(), holders, ..Default::default() };
            call.reply_acquire_result(v1::acquire_response::Result::Busy(busy)).await;
        }
    }
    release.expect("expected a release").reply_released(true, LossReason::Unspecified).await;
    let (_, call) = cluster.next_acquire().await;
    call.reply_granted(8, 30_000, false).await;
    assert!(matches!(acquiring.await.unwrap().unwrap(), TryAcquire::Acquired(guard) if guard.token() == Token(8)));
}
