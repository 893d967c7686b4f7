//! A limit on waits rejects only the requests that would have to wait.

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use serde_json::json;
use tokio::io::AsyncWriteExt;

use crate::admission::clients::{Class, Client, Request};
use crate::admission::{all_clients, new_request};
use crate::http::client::{call, call_ok, hold_id, raw_request};
use crate::server::{Server, acquire_request, connect, eventually, spawn_waiter, with_timeout};
use crate::three_nodes::ThreeNodeCluster;

const WAITS_MAX: usize = 8;

fn waiting_request() -> Request {
    Request { wait_ms: Some(30_000), ..new_request() }
}

/// Returns a cluster whose follower has no room for another waiting acquire or hold.
async fn start_with_full_follower() -> ThreeNodeCluster {
    let cluster = ThreeNodeCluster::start(FrontendOptions { waits_max: WAITS_MAX, ..FrontendOptions::default() }).await;
    let server = &cluster.follower.server;
    server.hold_lock("hot").await;
    for _ in 0..WAITS_MAX {
        spawn_waiter(server, acquire_request("hot", Some(30_000))).await;
        let mut client = MutexServiceClient::new(server.channel());
        tokio::spawn(
            async move { client.lock(v1::MutexLockRequest { name: "hot".into(), ..Default::default() }).await },
        );
    }
    eventually("all are queued", || server.queue_length("hot") == 2 * WAITS_MAX).await;
    cluster
}

async fn assert_only_busy_lock_is_rejected(server: &Server, client: Client, limit: &str) {
    // Only the first attempt can be denied without a log entry.
    for attempt in [1, 2] {
        let request = Request { attempt, ..waiting_request() };
        let reply = client.send(server, Class::New, request).await;
        assert!(reply.is_ok(), "{client:?}: {reply:?}");
        eventually("the lock is held", || request.holder(server).is_some()).await;
        let error = client.send(server, Class::New, Request { id_offset: 1 << 32, ..request }).await.unwrap_err();
        assert!(error.contains(limit), "{client:?}: {error}");
        assert_eq!(server.queue_length(&request.name()), 0, "{client:?}");
    }
}

#[tokio::test]
async fn limit_of_the_node_rejects_only_a_busy_lock() {
    let cluster = start_with_full_follower().await;
    for client in all_clients().filter(|client| client.is_native()) {
        Box::pin(assert_only_busy_lock_is_rejected(&cluster.follower.server, client, "waits_max")).await;
    }
}

#[tokio::test]
async fn limit_of_the_http_port_rejects_only_a_busy_lock() {
    let server = Server::start_with(FrontendOptions { connections_max: 16, ..FrontendOptions::default() }).await;
    server.hold_lock("hot").await;
    let mut waiters = Vec::new();
    for _ in 0..12 {
        let mut waiter = connect(server.http_addr).await;
        waiter.write_all(&raw_request("POST /v1/mutex/lock", "", br#"{"name": "hot"}"#)).await.unwrap();
        waiters.push(waiter);
    }
    eventually("all are queued", || server.queue_length("hot") == waiters.len()).await;
    Box::pin(assert_only_busy_lock_is_rejected(&server, Client::Http, "http_waits_max")).await;
    call_ok(&server, "mutex/lock", json!({"name": "free"})).await;
}

/// Queues `first`, and checks that `resend` is rejected without removing it.
async fn assert_position_is_kept(
    leader: &Server,
    name: &str,
    first: impl Future<Output = ()>,
    resend: impl Future<Output = String>,
) {
    leader.hold_lock(name).await;
    let check = async {
        eventually("queued", || leader.queue_length(name) == 1).await;
        let last = v1::AcquireRequest { owner: "last".into(), ..acquire_request(name, Some(30_000)) };
        let last = spawn_waiter(leader, last).await;
        let error = resend.await;
        assert!(error.contains("waits_max"), "{error}");
        let waiters = leader.get_lock(name).await.waiters;
        assert!(waiters.len() == 2 && waiters[1].owner == "last", "{waiters:?}");
        last.abort();
    };
    tokio::select! {
        () = first => panic!("the first attempt has ended"),
        () = with_timeout(check) => {}
    }
}

#[tokio::test]
async fn resend_to_a_full_node_keeps_its_position() {
    let cluster = start_with_full_follower().await;
    let (leader, follower) = (&cluster.leader.server, &cluster.follower.server);
    for client in all_clients().filter(|client| client.is_native()) {
        let request = waiting_request();
        let first = Box::pin(async { drop(client.send(leader, Class::New, request).await) });
        let resend = Box::pin(async {
            client.send(follower, Class::Repeated, Request { attempt: 2, ..request }).await.unwrap_err()
        });
        assert_position_is_kept(leader, &request.name(), first, resend).await;
    }
    let lock = || json!({"name": "a", "request_id": hold_id(1 << 40)});
    let first = Box::pin(async { drop(call(leader, "mutex/lock", lock()).await) });
    let resend = Box::pin(async { call(follower, "mutex/lock", lock()).await.message().to_owned() });
    assert_position_is_kept(leader, "a", first, resend).await;
}
