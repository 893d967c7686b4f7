//! While a cluster with TLS admits anonymous clients, they may only read and use locks.

use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_platform::net::{PlaintextMode, TlsPolicy};
use leasehold_platform::settings::Secret;
use leasehold_platform::tls::{ClusterSecret, NodeTls};
use leasehold_proto::v1;
use leasehold_proto::v1::operation::Operation as OperationKind;
use leasehold_state_machine::Role;
use serde_json::json;

use super::client::Client;
use super::matrix::find_mismatches;
use super::owner_overrides::{COUNT_HOLDS, DELETE_IF_OWNER};
use super::probes::{STORE_NAME, map_database_request, next_probe_id, redis_move_request};
use crate::http::client::{hold_body, hold_id};
use crate::http::websocket::WebSocketClient;
use crate::server::{
    Server, acquire_request, expect_granted, open_session_request, release_request, renew_request, request_id,
    session_id,
};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

/// The column of the role `use` in the table of permissions.
const USE_COLUMN: usize = 3;
const EXTEND_IF_OWNER: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], 90000) end";
/// Redisson's renewal, which has a path of its own.
const RENEW_HOLD_COUNT: &str =
    "if redis.call('hexists', KEYS[1], 'thread') == 1 then redis.call('pexpire', KEYS[1], 90000) end";

/// The ways to end, renew or use what a client has acquired.
const ACTIONS: [&str; 19] = [
    "release",
    "stream release",
    "renew",
    "renew twice",
    "shorten",
    "convert",
    "cancel",
    "close lease",
    "session renew",
    "session close",
    "session acquire",
    "http release",
    "websocket release",
    "redis delete",
    "redis extend",
    "hold count release",
    "hold count renew",
    "dapr unlock",
    "set value",
];

/// Allows plaintext, as during a conversion, so that the test clients need no TLS.
fn options_with_tls() -> FrontendOptions {
    let tls = NodeTls::from_secrets(&[ClusterSecret::generate().unwrap()], Vec::new()).unwrap();
    let dapr = DaprOptions { stores: vec![DaprStore::with_dev_defaults(STORE_NAME)], ..DaprOptions::default() };
    FrontendOptions { security: Some(TlsPolicy::new(tls, PlaintextMode::Allowed)), dapr, ..FrontendOptions::default() }
}

/// Lets `owner` acquire a lock or open a session, and returns whether `anonymous` is permitted `action` on it.
async fn is_permitted(action: &str, owner: &Client<'_>, anonymous: &Client<'_>) -> bool {
    let number = next_probe_id();
    let name = format!("lock-{number}");
    match action.rsplit_once(' ') {
        Some(("session", action)) => is_permitted_on_session(action, number, owner, anonymous).await,
        Some((api @ ("http" | "websocket"), _)) => {
            owner.call_http("/v1/hold", Some(hold_body(number, &name))).await.unwrap();
            let hold = json!({"id": hold_id(number)});
            if api == "http" {
                return anonymous.call_http("/v1/release", Some(hold)).await.is_some();
            }
            let mut socket = WebSocketClient::open_with_headers(anonymous.server, "").await.unwrap();
            let response = socket.call("release", hold).await;
            assert!(response["released"] == true || response["reason"] == "ACCESS_DENIED", "{response}");
            response["released"] == true
        }
        Some(("hold count", action)) => {
            owner.call_redis(&["EVAL", COUNT_HOLDS, "1", &name, "1"]).await.unwrap();
            let script = if action == "renew" { RENEW_HOLD_COUNT } else { COUNT_HOLDS };
            anonymous.call_redis(&["EVAL", script, "1", &name, "-1"]).await.is_some()
        }
        Some(("dapr", _)) => {
            let body = json!({"resourceId": name, "lockOwner": "tester", "expiryInSeconds": 60});
            owner.call_http(&format!("/v1.0-alpha1/lock/{STORE_NAME}"), Some(body.clone())).await.unwrap();
            anonymous.call_http(&format!("/v1.0-alpha1/unlock/{STORE_NAME}"), Some(body)).await.is_some()
        }
        _ => is_permitted_on_grant(action, number, owner, anonymous).await,
    }
}

async fn is_permitted_on_session(action: &str, number: u64, owner: &Client<'_>, anonymous: &Client<'_>) -> bool {
    owner.call_grpc::<_, ()>("LockService/OpenSession", open_session_request(number)).await.unwrap();
    let lease = session_id(number);
    let operation = match action {
        "renew" => OperationKind::Renew(renew_request(vec![v1::RenewLease { lease, ..Default::default() }])),
        "close" => OperationKind::CloseLease(v1::CloseLeaseRequest { lease }),
        "acquire" => {
            let locks = acquire_request(&format!("lock-{number}"), None).locks;
            let request_id = request_id(number);
            OperationKind::Acquire(v1::AcquireRequest { locks, session: lease, request_id, ..Default::default() })
        }
        _ => unreachable!("{action}"),
    };
    anonymous.call_stream(operation).await.is_some()
}

async fn is_permitted_on_grant(action: &str, number: u64, owner: &Client<'_>, anonymous: &Client<'_>) -> bool {
    let name = format!("lock-{number}");
    let acquire = v1::AcquireRequest { request_id: request_id(number), ..acquire_request(&name, None) };
    let granted = expect_granted(owner.call_grpc("LockService/Acquire", acquire).await.unwrap());
    let (token, lease) = (granted.grants[0].token, granted.lease);
    let renewal = v1::RenewLease { lease: lease.clone(), ..Default::default() };
    let operation = match action {
        "release" => {
            return anonymous.call_grpc::<_, ()>("LockService/Release", release_request(&name, token)).await.is_some();
        }
        "redis delete" => {
            return anonymous.call_redis(&["EVAL", DELETE_IF_OWNER, "1", &name, "tester"]).await.is_some();
        }
        "redis extend" => {
            return anonymous.call_redis(&["EVAL", EXTEND_IF_OWNER, "1", &name, "tester"]).await.is_some();
        }
        "stream release" => OperationKind::Release(release_request(&name, token)),
        "renew" => OperationKind::Renew(renew_request(vec![renewal])),
        "renew twice" => {
            OperationKind::Renew(v1::RenewRequest { all_or_nothing: true, ..renew_request(vec![renewal; 2]) })
        }
        "shorten" => {
            OperationKind::Renew(renew_request(vec![v1::RenewLease { lease, ttl_ms: 30_000, exact_for_token: token }]))
        }
        "convert" => {
            let locks = vec![v1::LockRequest { name, mode: v1::Mode::Shared.into(), ..Default::default() }];
            OperationKind::Acquire(v1::AcquireRequest { locks, replaces: token, ..Default::default() })
        }
        "cancel" => {
            OperationKind::Cancel(v1::CancelAcquireRequest { request_id: request_id(number), ..Default::default() })
        }
        "close lease" => OperationKind::CloseLease(v1::CloseLeaseRequest { lease }),
        "set value" => OperationKind::SetValue(v1::SetValueRequest { name, token, ..Default::default() }),
        _ => unreachable!("{action}"),
    };
    anonymous.call_stream(operation).await.is_some()
}

#[tokio::test]
async fn anonymous_client_has_the_permissions_of_the_role_use() {
    let server = Server::start_with(options_with_tls()).await;
    let other = Client::with_new_token(&server, "other", Role::Use, "default").await;
    // The probes of `ListSettings` and `ListRedisMoves` need something to find.
    let root = Client::with_new_token(&server, "root", Role::Admin, "*").await;
    root.call_grpc::<_, ()>("ClusterService/ChangeSetting", map_database_request()).await.unwrap();
    root.call_grpc::<_, ()>("ClusterService/SetRedisMove", redis_move_request()).await.unwrap();
    let found = find_mismatches(&Client::anonymous(&server), USE_COLUMN, &other).await;
    // Like the console's other actions, this one always needs credentials.
    assert!(matches!(found.as_slice(), [only] if only.contains("/v1/cancel")), "{}", found.join("\n"));
}

/// The follower receives each call before it has applied the grant or the session that the call names.
#[tokio::test]
async fn anonymous_client_acts_only_on_anonymous_locks_even_through_a_lagging_node() {
    let nodes = ThreeNodeCluster::start(options_with_tls()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    nodes.follower.link.send_replace(LinkState::Slow);
    let team = Client::with_new_token(leader, "team", Role::Use, "default").await;
    for (node, anonymous) in [("follower", Client::anonymous(follower)), ("leader", Client::anonymous(leader))] {
        for action in ACTIONS {
            assert!(!is_permitted(action, &team, &anonymous).await, "{action} of a principal's, at the {node}");
            let owner = Client::anonymous(leader);
            assert!(is_permitted(action, &owner, &anonymous).await, "{action} of its own, at the {node}");
        }
    }
}

#[tokio::test]
async fn anonymous_client_cannot_name_the_next_token_but_can_name_an_ended_one() {
    let server = Server::start_with(options_with_tls()).await;
    let anonymous = Client::anonymous(&server);
    let (grant, _) = server.hold_lock("a").await;
    server.release("a", grant.token).await;
    let release = |token| anonymous.call_grpc::<_, ()>("LockService/Release", release_request("a", token));
    assert!(release(grant.token).await.is_some());
    assert!(release(grant.token + 1).await.is_none());
}

#[tokio::test]
async fn console_password_ends_the_locks_and_sessions_of_a_principal() {
    let password = Secret::generate();
    let token = password.raw.clone();
    let server = Server::start_with(FrontendOptions { console_password: Some(password), ..options_with_tls() }).await;
    let team = Client::with_new_token(&server, "team", Role::Use, "default").await;
    let granted = expect_granted(team.call_grpc("LockService/Acquire", acquire_request("a", None)).await.unwrap());
    team.call_grpc::<_, ()>("LockService/OpenSession", open_session_request(1)).await.unwrap();
    let operator = Client { token, ..Client::anonymous(&server) };
    let force = json!({"name": "a", "token": granted.grants[0].token, "reason": "stuck"});
    for (path, body, expected) in [
        ("/v1/force-release", force, r#""released":true"#),
        ("/v1/session/close", json!({"session": session_id(1)}), r#""closed":true"#),
    ] {
        let response = operator.call_http(path, Some(body)).await.unwrap();
        assert!(response.contains(expected), "{response}");
    }
}
