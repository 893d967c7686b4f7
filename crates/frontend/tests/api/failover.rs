//! What the calls of every API see when their node loses its leader or stops.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use serde_json::json;
use tonic::Code;

use crate::admission::clients::{Class, Client, Request};
use crate::admission::{all_clients, new_request, options};
use crate::http::client::{call, call_ok};
use crate::http::websocket::WebSocketClient;
use crate::resp::{RespClient, Value};
use crate::server::{Server, acquire_request, code_and_reason, eventually, http_get, spawn_waiter, with_timeout};
use crate::stream::ConnectStream;
use crate::three_nodes::{LinkState, ThreeNodeCluster};

/// `no_leader_timeout` is out of reach, so only the duration of an election can end a call.
async fn start_cluster() -> ThreeNodeCluster {
    let never = Duration::from_secs(3_600);
    ThreeNodeCluster::start(FrontendOptions { no_leader_timeout: never, progress_interval: never, ..options() }).await
}

/// The loss of the leader must outlast an election.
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
                Err(error) => return (Request { attempt: request.attempt + 1, ..request }, error),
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
    assert!(!without_id.is_finished(), "an error would cost this wait its position");
    for (&(client, _), (retry, error)) in waits.iter().zip(errors) {
        assert!(error.contains("the request stays queued"), "{client:?}: {error}");
        assert!(client != Client::Http || error.starts_with("http/1.1 503"), "{error}");
        let name = retry.name();
        let later = spawn_waiter(leader, acquire_request(&name, Some(30_000))).await;
        leader.release(&name, retry.holder(leader).unwrap().token.0).await;
        let reply = client.send(leader, Class::Repeated, retry).await.unwrap();
        assert!(reply.contains(&retry.holder(leader).unwrap().token.0.to_string()), "{client:?}: {reply}");
        assert_eq!(leader.queue_length(&name), 1, "{client:?}: the later request still waits");
        later.abort();
    }
}

/// The loss of the leader must outlast an election.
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

/// The follower must lose its leader, and find it again.
#[tokio::test]
async fn ping_fails_while_node_has_no_leader() {
    let cluster = start_cluster().await;
    let mut socket = WebSocketClient::open(&cluster.follower.server).await;
    assert_eq!(socket.call("ping", json!({})).await, json!({}));
    for (link, reason) in [(LinkState::Stalled, json!("NOT_READY")), (LinkState::Healthy, json!(null))] {
        cluster.follower.link.send_replace(link);
        with_timeout(async { while socket.call("ping", json!({})).await["reason"] != reason {} }).await;
    }
}

/// The follower must lose its leader, and find it again.
#[tokio::test]
async fn stream_ping_fails_while_node_has_no_leader() {
    let cluster = start_cluster().await;
    let mut stream = ConnectStream::open(&cluster.follower.server).await;
    let mut ping = async || match stream.ping().await {
        None => None,
        Some(Answer::Error(error)) => Some((Code::from(error.code), error.reason)),
        other => panic!("not a response to a ping: {other:?}"),
    };
    assert_eq!(ping().await, None);
    let not_ready = Some((Code::Unavailable, "NOT_READY".to_owned()));
    for (link, error) in [(LinkState::Stalled, not_ready), (LinkState::Healthy, None)] {
        cluster.follower.link.send_replace(link);
        with_timeout(async { while ping().await != error {} }).await;
    }
}

async fn wait_until_stopping(server: &Server) {
    while !http_get(server.http_addr, "/readyz").await.body.contains("stopping") {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn draining_node_fails_health_check_and_serves_every_api() {
    let cluster = start_cluster().await;
    let server = &cluster.leader.server;
    let mut redis = RespClient::connect_to(server).await;
    // Lettuce gets the longest time to move.
    redis.call("CLIENT SETINFO LIB-NAME Lettuce").await;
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

#[tokio::test]
async fn stopping_node_no_longer_counts_as_healthy() {
    let cluster = start_cluster().await;
    let (observer, stopping) = (&cluster.leader.server.node, &cluster.follower.server.node);
    with_timeout(Box::pin(async { while observer.status().await.failures_tolerated != Some(1) {} })).await;
    stopping.transfer_before_shutdown().await;
    let status = observer.status().await;
    assert_eq!(status.failures_tolerated, Some(0));
    for node in status.nodes {
        let is_stopping = node.id == stopping.id();
        assert_eq!(node.failures_tolerated_after_stop.is_some(), is_stopping, "{node:?}");
        assert_eq!(node.problem.as_ref().is_some_and(|text| text.contains("is stopping")), is_stopping, "{node:?}");
    }
}
