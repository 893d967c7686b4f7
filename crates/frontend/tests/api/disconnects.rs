//! A release that has arrived whole is executed, even if its client does not wait for the response.

use std::net::SocketAddr;
use std::time::Duration;

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::operation::Operation;
use leasehold_state_machine::Role;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;

use crate::http::client::{call_ok, call_with_token, hold_body, hold_id, raw_request};
use crate::http::websocket::WebSocketClient;
use crate::server::{Server, connect, eventually, release_request};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

const APIS: [&str; 5] = ["http", "websocket", "release", "end_hold", "stream"];
const TOKEN: &str = "lht_of_an_admin";
/// Several releases arrive together.
const LOCKS: usize = 3;

/// A proxy for one connection. Once it is armed, it collects the client's bytes, sends them at once, and disconnects.
struct Cutter {
    address: SocketAddr,
    arm: oneshot::Sender<()>,
}

impl Cutter {
    async fn start(target: SocketAddr, resets: bool) -> Self {
        let (listener, (arm, armed)) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), oneshot::channel());
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut client, mut node) = (listener.accept().await.unwrap().0, connect(target).await);
            client.set_nodelay(true).and(node.set_nodelay(true)).unwrap();
            tokio::select! {
                biased;
                _ = armed => {}
                _ = tokio::io::copy_bidirectional(&mut client, &mut node) => panic!("the connection ended early"),
            }
            let mut bytes = Vec::new();
            // On virtual time, the client has sent everything by then.
            let _elapsed = tokio::time::timeout(Duration::from_millis(50), client.read_to_end(&mut bytes)).await;
            node.write_all(&bytes).await.unwrap();
            if resets {
                node.set_zero_linger().unwrap();
            }
        });
        Self { address, arm }
    }
}

fn with_token<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {TOKEN}").parse().unwrap());
    request
}

/// Sends the releases of `holds`, each a number, a lock and its token.
async fn release_and_disconnect(server: &Server, api: &str, resets: bool, holds: &[(u64, String, u64)]) {
    let is_grpc = !["http", "websocket"].contains(&api);
    let Cutter { address, arm } =
        Cutter::start(if is_grpc { server.grpc_addr } else { server.http_addr }, resets).await;
    if api == "http" {
        let body = json!({"id": hold_id(holds[0].0)}).to_string();
        let head = format!("authorization: Bearer {TOKEN}\r\nhost: test\r\ncontent-length: {}", body.len());
        arm.send(()).unwrap();
        let mut stream = TcpStream::connect(address).await.unwrap();
        return stream
            .write_all(format!("POST /v1/release HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())
            .await
            .unwrap();
    }
    if api == "websocket" {
        let header = format!("authorization: Bearer {TOKEN}\r\n");
        let mut socket = WebSocketClient::open_at(address, server, &header).await.unwrap();
        arm.send(()).unwrap();
        for (number, ..) in holds {
            // The response to the ping cannot be written.
            socket.send([(0, "ping", json!({})), (*number, "release", json!({"id": hold_id(*number)}))]).await;
        }
        return;
    }
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
    let (operations, requests) = mpsc::channel(holds.len());
    let mut stream = LockServiceClient::new(channel.clone());
    let mut responses = stream.connect(with_token(ReceiverStream::new(requests))).await.unwrap().into_inner();
    arm.send(()).unwrap();
    let calls = holds.iter().map(async |(number, lock, token)| {
        let release = release_request(lock, *token);
        match api {
            "release" => drop(LockServiceClient::new(channel.clone()).release(with_token(release)).await.unwrap_err()),
            "end_hold" => {
                let end = v1::EndHoldRequest { id: hold_id(*number), ..Default::default() };
                HoldServiceClient::new(channel.clone()).end_hold(with_token(end)).await.unwrap_err();
            }
            _ => {
                let operation =
                    v1::Operation { id: *number, operation: Some(Operation::Release(release)), timeout_ms: 0 };
                operations.send(v1::ConnectRequest { operations: vec![operation] }).await.unwrap();
            }
        }
    });
    futures_util::future::join_all(calls).await;
    responses.message().await.unwrap_err();
}

/// An admin's release of a foreign lock waits until the follower has caught up, so it is still running at the
/// disconnect. The release of its own lock takes the path of every other client.
#[tokio::test]
async fn release_is_executed_on_every_api_after_a_close_or_a_reset() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    leader.grant_access("admin", TOKEN, Role::Admin, &["default"]).await;
    follower.get_lock("a").await;
    nodes.follower.link.send_replace(LinkState::Slow);
    let mut numbers = 1..;
    for (server, resets) in [(leader, false), (leader, true), (follower, false), (follower, true)] {
        for (api, holder) in APIS.into_iter().flat_map(|api| [(api, TOKEN), (api, "")]) {
            let mut holds = Vec::new();
            for number in numbers.by_ref().take(if api == "http" { 1 } else { LOCKS }) {
                let (lock, mut body) = (format!("lock {number}"), hold_body(number, &format!("lock {number}")));
                body["ttl_ms"] = 3_600_000.into();
                call_with_token(leader, holder, "hold", &body).await;
                let token = if holder.is_empty() { leader } else { server }.get_lock(&lock).await.holders[0].token;
                holds.push((number, lock, token));
            }
            release_and_disconnect(server, api, resets, &holds).await;
            let is_free = |lock| leader.node.state().get_lock("default", lock).is_none_or(|it| it.holders.is_empty());
            let what = format!("released: {api} on node {}, reset: {resets}", server.node.id());
            eventually(&what, || holds.iter().all(|(_, lock, _)| is_free(lock))).await;
        }
    }
}

/// With room for one call, the releases of a message wait in the queue. Each waits for the slow follower to catch up,
/// so that together they outlast the second for which the node ignores a WebSocket's failed writes.
#[tokio::test]
async fn queued_releases_are_executed_after_a_disconnect() {
    const RELEASES: usize = 200;
    let nodes = ThreeNodeCluster::start(FrontendOptions { stream_operations_max: 1, ..Default::default() }).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    leader.grant_access("admin", TOKEN, Role::Admin, &["default"]).await;
    follower.get_lock("a").await;
    nodes.follower.link.send_replace(LinkState::Slow);
    let holders = |number: u64| leader.node.state().get_lock("default", &number.to_string()).map(|lock| lock.holders);
    let mut next_numbers = 1..;
    for api in ["websocket", "stream"] {
        let numbers: Vec<u64> = next_numbers.by_ref().take(RELEASES).collect();
        for &number in &numbers {
            call_ok(leader, "hold", hold_body(number, &number.to_string())).await;
        }
        // The first response shows that the whole message has arrived.
        if api == "websocket" {
            let header = format!("authorization: Bearer {TOKEN}\r\n");
            let mut socket = WebSocketClient::open_with_headers(follower, &header).await.unwrap();
            socket.send(numbers.iter().map(|&number| (number, "release", json!({"id": hold_id(number)})))).await;
            socket.read_responses(1).await;
        } else {
            let release = |&id: &u64| {
                let release = release_request(&id.to_string(), holders(id).unwrap()[0].token.0);
                v1::Operation { id, operation: Some(Operation::Release(release)), timeout_ms: 0 }
            };
            let requests = tokio_stream::once(v1::ConnectRequest { operations: numbers.iter().map(release).collect() });
            let mut responses = follower.lock_client().connect(with_token(requests)).await.unwrap().into_inner();
            responses.message().await.unwrap();
        }
        let is_free = |&number: &u64| holders(number).is_none_or(|holders| holders.is_empty());
        assert!(!numbers.iter().all(is_free), "{api}: releases are still queued");
        eventually(&format!("released: {api}"), || numbers.iter().all(is_free)).await;
    }
}

#[tokio::test]
async fn acquire_that_arrives_with_the_end_of_its_connection_is_dropped() {
    let server = Server::start().await;
    let mut stream = connect(server.http_addr).await;
    stream.write_all(&raw_request("POST /v1/hold", "", hold_body(1, "a").to_string().as_bytes())).await.unwrap();
    stream.shutdown().await.unwrap();
    assert_eq!(stream.read_to_end(&mut Vec::new()).await.unwrap(), 0);
    assert_eq!(call_ok(&server, "hold", hold_body(2, "a")).await["state"], "held");
}
