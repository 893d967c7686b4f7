//! What the calls of every API see when their node loses its leader or stops.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use serde_json::json;

use crate::admission::clients::{Class, Client, Request};
use crate::admission::{all_clients, new_request, options};
use crate::http::client::{call, call_ok};
use crate::resp::{RespClient, Value};
use crate::server::{Server, acquire_request, code_and_reason, eventually, http_get, with_timeout};
use crate::stream::ConnectStream;
use crate::three_nodes::{LinkState, ThreeNodeCluster};

/// `no_leader_timeout` is out of reach, so only the duration of an election can end a call.
async fn start_cluster() -> ThreeNodeCluster {
    let never = Duration::from_secs(3_600);
    ThreeNodeCluster::start(FrontendOptions { no_leader_timeout: never, progress_interval: never, ..options() }).await
}

/// Takes longer than 5 s: the loss of the leader must outlast an election.
#[tokio::test]
async fn waits_on_node_without_leader_fail_and_keep_their_position() {
    let cluster = start_cluster().await;
    let (leader, follower) = (&cluster.leader.server, &cluster.follower.server);
    let native = all_clients().filter(|client| client.is_native());
    let waits: Vec<_> = native.map(|client| (client, Request { wait_ms: Some(30_000), ..new_request() })).collect();
    for (_, request) in &waits {
        leader.hold_lock(&request.name()).await;
    }
    leader.hold_lock("no-id").await;
    let mut locks = follower.lock_client();
    let without_id = tokio::spawn(async move { locks.acquire(acquire_request("no-id", Some(30_000))).await });
    let replies = join_all(waits.iter().map(async |&(client, mut request)| {
        loop {
            // A long poll may time out first.
            match client.send(follower, Class::New, request).await {
                Ok(_) => request.attempt += 1,
                Err(error) => return error,
            }
        }
    }));
    let isolate = async {
        let is_queued = |name: &str| follower.queue_length(name) == 1;
        eventually("all are queued", || is_queued("no-id") && waits.iter().all(|(_, wait)| is_queued(&wait.name())))
            .await;
        cluster.follower.link.send_replace(LinkState::Stalled);
    };
    let (errors, ()) = with_timeout(Box::pin(async { tokio::join!(replies, isolate) })).await;
    for ((client, request), error) in waits.iter().zip(errors) {
        assert!(error.contains("the request stays queued"), "{client:?}: {error}");
        assert!(*client != Client::Http || error.starts_with("http/1.1 503"), "{error}");
        assert_eq!(leader.queue_length(&request.name()), 1, "{client:?}");
    }
    assert!(!without_id.is_finished(), "an error would cost this wait its position");
}

/// Takes longer than 5 s: the loss of the leader must outlast an election.
#[tokio::test]
async fn watches_on_node_without_leader_end() {
    let cluster = start_cluster().await;
    let follower = &cluster.follower.server;
    let mut grpc = follower.lock_client().watch(v1::WatchRequest::default()).await.unwrap().into_inner();
    grpc.message().await.unwrap();
    let mut stream = ConnectStream::open(follower).await;
    stream.send(vec![(1, Operation::Watch(v1::WatchRequest::default()))]).await;
    assert!(matches!(stream.next_response(1).await, Answer::Watch(_)));
    let mut redis = RespClient::connect_to(follower).await;
    assert!(matches!(redis.call("SUBSCRIBE a-channel:a").await, Value::Array(_)));
    let revision = call_ok(follower, "watch", json!({})).await["revision"].clone();

    cluster.follower.link.send_replace(LinkState::Stalled);
    assert_eq!(code_and_reason(with_timeout(grpc.message()).await).1, "WATCH_ADRIFT");
    assert_eq!(stream.next_error(1).await.reason, "WATCH_ADRIFT");
    assert!(redis.is_closed().await);
    let resumed = call(follower, "watch", json!({"after": revision, "wait_ms": 10_000})).await;
    assert_eq!(resumed.reason(), "WATCH_ADRIFT");
}

async fn wait_until_stopping(server: &Server) {
    while !http_get(server.http_addr, "/readyz").await.contains("stopping") {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn draining_node_fails_health_check_and_serves_every_api() {
    let cluster = start_cluster().await;
    let server = &cluster.leader.server;
    let mut redis = RespClient::connect_to(server).await;
    redis.call("SET held me NX PX 60000").await;
    server.stop.cancel();
    with_timeout(wait_until_stopping(server)).await;
    // The Redis port accepts no new connections.
    let clients = all_clients().filter(|client| !matches!(client, Client::RedisString | Client::RedisHash));
    join_all(clients.map(async |client| {
        let request = new_request();
        let reply = client.send(server, Class::New, request).await;
        assert!(reply.is_ok() && request.holder(server).is_some(), "{client:?}: {reply:?}");
    }))
    .await;
    assert_eq!(redis.call("DELEX held IFEQ me").await, Value::Integer(1));
}
