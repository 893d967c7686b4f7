//! Tests of what a client sends while it only holds a lock, and of the node that it uses.

use std::time::Duration;

use leasehold_client::{Client, ClientOptions, Guard, LossReason, Token};
use tonic::Code;

use crate::support::FakeCluster;

/// Its quarter is longer than the silence after which a stream with a call or an ordinary watch is pinged.
const TTL_MS: u64 = 4_800;
const TTL: Duration = Duration::from_millis(TTL_MS);

/// Returns a client with one lock, and the node that granted it.
async fn start_holder(cluster: &mut FakeCluster, has_own_lease: bool) -> (Client, Guard, usize) {
    let client = Client::connect(ClientOptions { session_ttl: TTL, ..cluster.options() }).await.unwrap();
    cluster.wait_for_pings(cluster.endpoints.len()).await;
    let lock = client.lock("a");
    let acquiring =
        if has_own_lease { tokio::spawn(lock.own_lease().ttl(TTL).acquire()) } else { tokio::spawn(lock.acquire()) };
    let call = cluster.next_acquire().await.1;
    let node = call.node;
    call.reply_granted(1, TTL_MS, false).await;
    (client, acquiring.await.unwrap().unwrap(), node)
}

/// Acknowledges the next renewal, and returns its node.
async fn renew(cluster: &mut FakeCluster) -> usize {
    let call = cluster.next_renew().await.1;
    let node = call.node;
    call.reply_renewed(TTL_MS).await;
    node
}

#[tokio::test]
async fn idle_holder_sends_only_renewals() {
    let count_operations = async |has_own_lease| {
        let mut cluster = FakeCluster::start(3).await;
        let _holder = start_holder(&mut cluster, has_own_lease).await;
        renew(&mut cluster).await;
        let before = cluster.operation_count();
        renew(&mut cluster).await;
        renew(&mut cluster).await;
        cluster.operation_count() - before
    };
    assert_eq!(tokio::join!(count_operations(false), count_operations(true)), (2, 2));
}

#[tokio::test]
async fn renewal_leaves_a_frozen_node_and_the_session_watch_follows() {
    let mut cluster = FakeCluster::start(2).await;
    let (_client, guard, frozen) = start_holder(&mut cluster, false).await;
    assert_eq!(cluster.next_watch().await.node, frozen);
    cluster.mute_node(frozen);
    assert_eq!(renew(&mut cluster).await, 1 - frozen);
    assert_eq!(cluster.next_watch().await.node, 1 - frozen);
    assert!(guard.is_held());
}

#[tokio::test]
async fn error_of_the_session_watch_does_not_replace_the_stream() {
    let mut cluster = FakeCluster::start(2).await;
    let (_client, _guard, node) = start_holder(&mut cluster, false).await;
    let first = cluster.next_renew().await.1;
    let stream = first.stream();
    first.reply_renewed(TTL_MS).await;
    cluster.next_watch().await.fail(Code::Unavailable, "WATCH_ADRIFT").await;
    assert_eq!(cluster.next_watch().await.node, node);
    assert!(cluster.next_renew().await.1.stream().same_channel(&stream));
}

#[tokio::test]
async fn client_moves_to_the_leader_only_after_a_release() {
    const LEADER: usize = 0;
    // A client starts at a random node.
    for _ in 0..40 {
        let mut cluster = FakeCluster::start(2).await;
        cluster.set_leader(LEADER);
        let (client, _guard, node) = start_holder(&mut cluster, false).await;
        if node == LEADER {
            continue;
        }
        assert_eq!([renew(&mut cluster).await, renew(&mut cluster).await], [node; 2]);
        assert_eq!(cluster.next_watch().await.node, node);
        let _releasing = tokio::spawn(async move { client.release("b", Token(2)).await.map(|_| client) });
        cluster.next_release().await.1.reply_released(true, LossReason::Unspecified).await;
        assert_eq!(cluster.next_watch().await.node, LEADER);
        return;
    }
    panic!("every client went to the leader");
}
