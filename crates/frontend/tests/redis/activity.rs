//! `Top`, `Trends`, failed tries and rate limits, with Redis and native clients on the same locks.

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::hold_response::State;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_state_machine::{Role, Setting, TrackedPattern};
use tonic::{Code, Request, Status};

use crate::hold_counts::LOCK;
use crate::resp::{RespClient, Value, ok};
use crate::server::{
    Server, acquire_request, code_and_reason, eventually, expect_granted, release_request, renew_request, request_id,
    spawn_waiter, with_timeout,
};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

const RELEASE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

fn sent_by<T>(principal: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer lht_{principal}").parse().unwrap());
    request
}

async fn top(server: &Server, principal: &str) -> v1::TopResponse {
    let request = sent_by(principal, v1::TopRequest::default());
    ClusterServiceClient::new(server.channel()).top(request).await.unwrap().into_inner()
}

/// Returns the namespace, name, calls and contended calls of each entry.
fn rows(entries: &[v1::TopEntry]) -> Vec<(&str, &str, u64, u64)> {
    entries.iter().map(|entry| (&*entry.namespace, &*entry.name, entry.calls, entry.contended)).collect()
}

async fn hold(server: &Server, number: u64, name: &str, wait_ms: Option<u64>) -> Result<State, Status> {
    let locks = acquire_request(name, None).locks;
    let request = v1::HoldRequest {
        id: format!("9f86d081884c7d65{number:016x}"),
        locks,
        ttl_ms: 60_000,
        wait_ms,
        ..Default::default()
    };
    Ok(HoldServiceClient::new(server.channel()).hold(sent_by("app", request)).await?.into_inner().state.unwrap())
}

#[tokio::test]
async fn each_call_is_counted_once_across_apis_and_nodes() {
    let cluster = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&cluster.leader.server, &cluster.follower.server);
    leader.grant_access("app", "lht_app", Role::Use, &["*"]).await;
    let pattern = TrackedPattern { namespace: "default".into(), pattern: "k".into(), ..Default::default() };
    follower.set(Setting::Tracked(pattern)).await;
    let mut redis = RespClient::connect_to(follower).await;
    assert_eq!(redis.call("SET k me NX PX 60000").await, ok());
    // Neither a read nor a failed release is contended.
    redis.call("GET k").await;
    assert_eq!(redis.eval(RELEASE, &["k"], &["you"]).await, Value::Integer(0));
    // Five failed tries. The second attempt of a request goes through the log.
    assert_eq!(redis.call("SET k you NX PX 60000").await, Value::Nil);
    assert_eq!(redis.eval(LOCK, &["k"], &["you"]).await, Value::Integer(0));
    for attempt in [1, 2] {
        let request = v1::AcquireRequest { request_id: request_id(1), attempt, ..acquire_request("k", None) };
        leader.lock_client().acquire(request).await.unwrap();
    }
    assert!(matches!(hold(leader, 1, "k", None).await, Ok(State::Refused(_))));
    // Two waiters.
    let _waiter = spawn_waiter(leader, acquire_request("k", Some(30_000))).await;
    for wait_ms in [1, 0, 1] {
        assert!(matches!(hold(leader, 2, "k", Some(wait_ms)).await, Ok(State::Waiting(_))));
        eventually("queued", || leader.queue_length("k") == 2).await;
    }

    let top = top(leader, "app").await;
    assert_eq!(rows(&top.busiest_locks), [("default", "k", 12, 7)]);
    assert_eq!((rows(&top.contended_locks), top.contended_locks[0].waiters), (rows(&top.busiest_locks), 2));
    assert_eq!(rows(&top.namespaces), [("default", "", 12, 7)]);
    assert_eq!(rows(&top.principals), [("", "(anonymous)", 8, 5), ("", "app", 4, 2)]);
    let history = leader.lock_client().history(v1::HistoryRequest { name: "k".into(), ..Default::default() }).await;
    assert_eq!(history.unwrap().into_inner().failed_tries, 5);
    let trends = ClusterServiceClient::new(leader.channel()).trends(v1::TrendsRequest {}).await.unwrap().into_inner();
    assert!(trends.points.iter().any(|point| point.calls_per_second > 0.0 && point.latency_p99_ms.is_some()));
    assert_eq!((trends.points.last().unwrap().waiters, trends.missing_nodes), (2, vec![]));
}

#[tokio::test]
async fn top_omits_denied_calls_and_unreadable_namespaces() {
    let server = Server::start().await;
    server.grant_access("app", "lht_app", Role::Use, &["*"]).await;
    server.grant_access("viewer", "lht_viewer", Role::Read, &["default"]).await;
    let mut locks = server.lock_client();
    for namespace in ["default", "hidden", "hidden"] {
        let request = v1::AcquireRequest { namespace: namespace.into(), ..acquire_request("k", None) };
        locks.acquire(sent_by("app", request)).await.unwrap();
    }
    locks.get(sent_by("viewer", v1::GetRequest { name: "k".into(), ..Default::default() })).await.unwrap();
    for principal in ["viewer", "unknown"] {
        locks.acquire(sent_by(principal, acquire_request("denied", None))).await.unwrap_err();
        locks.release(sent_by(principal, release_request("denied", 1))).await.unwrap_err();
    }
    assert_eq!(rows(&top(&server, "app").await.busiest_locks), [("default", "k", 2, 0), ("hidden", "k", 2, 1)]);
    let visible = top(&server, "viewer").await;
    assert_eq!((rows(&visible.busiest_locks), visible.contended_locks.len()), (vec![("default", "k", 2, 0)], 0));
    assert_eq!(rows(&visible.namespaces), [("default", "", 2, 0)]);
    assert_eq!(rows(&visible.principals), [("", "app", 1, 0), ("", "viewer", 1, 0)]);
}

#[tokio::test]
async fn top_lists_a_lock_with_waiters_but_no_recent_calls() {
    let cluster = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let follower = &cluster.follower.server;
    follower.grant_access("app", "lht_app", Role::Use, &["*"]).await;
    for number in [1, 2] {
        hold(follower, number, "k", Some(0)).await.unwrap();
    }
    // The counts are lost with the node that served the calls.
    let stopped = follower.node.id();
    cluster.follower.server.shut_down().await;
    let top = top(&cluster.leader.server, "app").await;
    assert_eq!((rows(&top.contended_locks), top.contended_locks[0].waiters), (vec![("default", "k", 0, 0)], 1));
    assert_eq!((top.busiest_locks, top.missing_nodes), (vec![], vec![stopped]));
}

#[tokio::test]
async fn rate_limit_rejects_only_new_acquires() {
    let server = Server::start().await;
    server.grant_access("app", "lht_app", Role::Use, &["*"]).await;
    let mut locks = server.lock_client();
    let acquire = |attempt| v1::AcquireRequest { request_id: request_id(1), attempt, ..acquire_request("k", None) };
    let granted = expect_granted(locks.acquire(sent_by("app", acquire(1))).await.unwrap().into_inner());
    hold(&server, 1, "held", None).await.unwrap();
    hold(&server, 2, "held", Some(0)).await.unwrap();
    server.set(Setting::RateLimit { principal: "app".into(), per_second: 1 }).await;

    with_timeout(async { while hold(&server, 3, "held", None).await.is_ok() {} }).await;
    let rejected = with_timeout(async {
        loop {
            if let error @ Err(_) = locks.acquire(sent_by("app", acquire_request("k", None))).await {
                return error;
            }
        }
    });
    assert_eq!(code_and_reason(rejected.await), (Code::Unavailable, "RATE_LIMITED".into()));
    expect_granted(locks.acquire(sent_by("app", acquire(2))).await.unwrap().into_inner());
    assert!(matches!(hold(&server, 1, "held", None).await, Ok(State::Held(_))));
    assert!(matches!(hold(&server, 2, "held", Some(0)).await, Ok(State::Waiting(_))));
    let renew = renew_request(vec![v1::RenewLease { lease: granted.lease, ..Default::default() }]);
    locks.renew(sent_by("app", renew)).await.unwrap();
    locks.release(sent_by("app", release_request("k", granted.grants[0].token))).await.unwrap();
    server.hold_lock("another principal").await;
    assert_eq!(top(&server, "app").await.principals[0].rate_limited, 2);
}

#[tokio::test]
async fn rate_limit_rejects_redis_polling_but_not_reentry_on_a_lagging_node() {
    let cluster = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&cluster.leader.server, &cluster.follower.server);
    leader.grant_access("app", "lht_app", Role::Use, &["default"]).await;
    follower.set(Setting::RateLimit { principal: "app".into(), per_second: 1 }).await;
    let (mut first, mut redis) = (RespClient::connect_to(leader).await, RespClient::connect_to(follower).await);
    for client in [&mut first, &mut redis] {
        assert_eq!(client.call("AUTH lht_app").await, ok());
    }
    assert_eq!(redis.call("SET k me NX PX 60000").await, ok());
    let mut reply = Value::Nil;
    with_timeout(async {
        while reply == Value::Nil {
            reply = redis.call("SET k you NX PX 60000").await;
        }
    })
    .await;
    assert!(reply.expect_error().starts_with("LEASEHOLD 'app' has reached its rate limit"), "{reply:?}");

    cluster.follower.link.send_replace(LinkState::Slow);
    assert_eq!(first.eval(LOCK, &["nested"], &["me"]).await, Value::Integer(1));
    assert_eq!(redis.eval(LOCK, &["nested"], &["me"]).await, Value::Integer(2));
    assert_eq!(redis.call("PEXPIRE k 90000").await, Value::Integer(1));
    assert_eq!(redis.eval(RELEASE, &["k"], &["me"]).await, Value::Integer(1));
}

#[tokio::test]
async fn client_ping_is_not_counted_as_a_lock() {
    let server = Server::start().await;
    server.grant_access("app", "lht_app", Role::Use, &["*"]).await;
    for name in ["-", "orders"] {
        let read = v1::GetRequest { name: name.into(), stale: true, ..Default::default() };
        v1::lock_service_client::LockServiceClient::new(server.channel()).get(read).await.unwrap();
    }
    assert_eq!(rows(&top(&server, "app").await.busiest_locks), [("default", "orders", 1, 0)]);
}
