//! How a rate limit delays the calls that may wait, and rejects the others.

use futures_util::future::join_all;
use leasehold_proto::v1;

use super::clients::{Class, Client, Request};
use super::{acquire_until_not_granted, all_clients, limit_rate, new_request, options};
use crate::server::{Server, request_id, with_timeout};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

async fn start_limited(per_second: u32) -> Server {
    let server = Server::start_with(options()).await;
    limit_rate(&server, per_second).await;
    server
}

#[tokio::test]
async fn throttled_blocking_acquires_are_granted_within_their_call() {
    let server = start_limited(10).await;
    let clients = all_clients().filter(|client| client.is_native()).flat_map(|client| [client; 4]);
    join_all(clients.map(async |client| {
        let request = Request { wait_ms: Some(20_000), ..new_request() };
        let reply = client.send(&server, Class::New, request).await;
        assert!(reply.is_ok() && request.holder(&server).is_some(), "{client:?}: {reply:?}");
    }))
    .await;
}

#[tokio::test]
async fn wait_that_ends_while_throttled_is_no_error() {
    let server = start_limited(1).await;
    for client in all_clients().filter(|client| client.is_native()) {
        let request = Request { wait_ms: Some(1), ..new_request() };
        let response = acquire_until_not_granted(&server, client, request).await.1.unwrap().to_lowercase();
        assert!(response.contains("waiting") || response.contains("waitended"), "{client:?}: {response}");
    }
    assert_eq!(server.node.state().table_sizes().waits, 0);
}

#[tokio::test]
async fn http_rejections_have_the_retry_delay() {
    let server = start_limited(1).await;
    for (client, parts) in [
        (Client::Http, &[" 503 ", "retry-after: 1", "retry_after_ms"][..]),
        (Client::WebSocket, &["retry_after_ms"]),
        (Client::DaprHttp, &[" 500 ", "retry-after: 1"]),
    ] {
        let error = acquire_until_not_granted(&server, client, new_request()).await.1.unwrap_err();
        assert!(parts.iter().all(|part| error.contains(part)), "{client:?}: {error}");
    }
}

#[tokio::test]
async fn attempt_after_a_cancellation_is_new() {
    let (server, request) = (start_limited(1).await, new_request());
    with_timeout(Box::pin(async {
        for attempt in 1..u32::MAX {
            if let Err(error) = Client::GrpcAcquire.send(&server, Class::New, Request { attempt, ..request }).await {
                return assert!(error.contains("rate limit"), "{error}");
            }
            let cancel = v1::CancelAcquireRequest { request_id: request_id(request.number), attempt };
            server.lock_client().cancel_acquire(cancel).await.unwrap();
        }
    }))
    .await;
}

#[tokio::test]
async fn lagging_node_does_not_reject_a_repeated_request() {
    for client in [Client::Stream, Client::Http] {
        let nodes = ThreeNodeCluster::start(options()).await;
        let (leader, follower, request) = (&nodes.leader.server, &nodes.follower.server, new_request());
        limit_rate(follower, 1).await;
        client.send(follower, Class::New, new_request()).await.unwrap();
        nodes.follower.link.send_replace(LinkState::Slow);
        client.send(leader, Class::New, request).await.unwrap();
        client.send(follower, Class::Repeated, request).await.unwrap();
    }
}
