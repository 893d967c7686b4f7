//! Tests of pings and of replaced streams. The proxy of the shared suite cannot alter gRPC messages.

use leasehold_client::{Client, Error, LossReason, Wait, WatchTarget};
use tonic::Code;

use crate::support::FakeCluster;

#[tokio::test]
async fn failed_ping_moves_wait_to_another_node() {
    let (mut cluster, client) = FakeCluster::start_with_client(2).await;
    cluster.wait_for_pings(2).await;
    let _waiting = tokio::spawn(client.lock("a").own_lease().acquire());
    let (first, queued) = cluster.next_acquire().await;
    cluster.fail_pings(queued.node, Code::Unavailable, "NOT_READY");
    // A refresh of the wait would go to the same node.
    let (second, call) = cluster.next_acquire().await;
    assert_eq!((second.request_id, call.node), (first.request_id, 1 - queued.node));
}

#[tokio::test]
async fn watch_alone_is_checked_and_moves_to_another_node() {
    for is_silent in [true, false] {
        let (cluster, client) = FakeCluster::start_with_client(2).await;
        cluster.wait_for_pings(2).await;
        let mut watch = client.watch(WatchTarget::Namespace);
        tokio::spawn(async move { while watch.next().await.is_some() {} });
        let first = cluster.next_watch().await;
        if is_silent {
            cluster.mute_node(first.node);
        } else {
            cluster.fail_pings(first.node, Code::Unavailable, "NOT_READY");
        }
        assert_ne!(cluster.next_watch().await.node, first.node);
    }
}

#[tokio::test]
async fn older_node_that_rejects_pings_is_alive() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    cluster.fail_pings(0, Code::InvalidArgument, "INVALID_ARGUMENT");
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire());
    let queued = cluster.next_acquire().await.1;
    cluster.wait_for_pings(4).await;
    queued.reply_granted(7, 30_000, false).await;
    assert!(waiting.await.unwrap().unwrap().is_held());
}

/// If the client abandoned the wait, its outcome would be unknown.
#[tokio::test]
async fn wait_at_node_that_was_never_ready_gets_the_response_of_the_node() {
    let mut cluster = FakeCluster::start(1).await;
    cluster.fail_pings(0, Code::Unavailable, "NOT_READY");
    let client = Client::connect(cluster.options()).await.unwrap();
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Forever));
    let pending = cluster.next_acquire().await.1;
    cluster.wait_for_pings(4).await;
    pending.fail(Code::PermissionDenied, "ACCESS_DENIED").await;
    assert!(matches!(waiting.await.unwrap(), Err(Error::Refused { .. })));
}

#[tokio::test]
async fn failure_opens_a_new_stream_and_pending_responses_are_accepted() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire());
    let queued = cluster.next_acquire().await.1;
    let releasing = tokio::spawn(async move { client.release("b", leasehold_client::Token(1)).await });
    cluster.next_release().await.1.fail(Code::Unavailable, "NO_LEADER").await;
    let retry = cluster.next_release().await.1;
    assert!(!retry.is_on_stream_of(&queued));
    retry.reply_released(true, LossReason::Unspecified).await;
    queued.reply_granted(7, 30_000, false).await;
    assert!(releasing.await.unwrap().unwrap().released && waiting.await.unwrap().unwrap().is_held());
}
