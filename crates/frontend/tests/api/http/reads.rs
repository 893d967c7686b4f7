//! Reading locks, sessions and cluster status over HTTP.

use serde_json::json;

use super::client::{call_ok, call_with_token};
use crate::server::{Server, acquire_request, open_session_request, session_acquire_request, session_id, spawn_waiter};

#[tokio::test]
async fn lock_and_session_json_matches_cli_format() {
    let server = Server::start().await;
    let (grant, lease) = server.hold_lock("orders").await;
    let waiting = spawn_waiter(&server, acquire_request("orders", Some(30_000))).await;
    let lock = call_ok(&server, "lock", json!({"name": "orders"})).await;
    let holder = &lock["holders"][0];
    assert_eq!((&holder["token"], &holder["lease"]), (&json!(grant.token.to_string()), &json!(lease)));
    assert_eq!((&holder["mode"], &holder["owner"]), (&json!("exclusive"), &json!("tester")));
    assert_eq!((&lock["waiters"][0]["position"], &lock["waiter_count"]), (&json!(1), &json!(1)));
    let free = call_ok(&server, "lock", json!({"name": "free"})).await;
    assert_eq!((&free["holders"], &free["last_lost"]), (&json!([]), &json!(null)));

    server.lock_client().open_session(open_session_request(1)).await.unwrap();
    server.acquire_now(session_acquire_request(1, "shared", leasehold_proto::v1::Mode::Shared, None)).await;
    let sessions = call_ok(&server, "sessions", json!({})).await;
    let session = &sessions["sessions"][0];
    assert_eq!((&session["session"], &session["grants"][0]["mode"]), (&json!(session_id(1)), &json!("shared")));
    waiting.abort();
}

#[tokio::test]
async fn list_supports_pagination_prefix_and_longest_wait_order() {
    let server = Server::start().await;
    for name in ["a", "b", "c", "other"] {
        server.hold_lock(name).await;
    }
    let waiting = spawn_waiter(&server, acquire_request("b", Some(30_000))).await;
    let names = |page: &serde_json::Value| {
        let locks = page["locks"].as_array().unwrap().iter();
        locks.map(|lock| lock["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let first = call_ok(&server, "locks", json!({"page_size": 3})).await;
    assert_eq!(names(&first), ["a", "b", "c"]);
    let last = call_ok(&server, "locks", json!({"page_size": 3, "page_token": first["next_page_token"]})).await;
    assert_eq!((names(&last), &last["next_page_token"]), (vec!["other".to_owned()], &json!(null)));
    assert_eq!(names(&call_ok(&server, "locks", json!({"prefix": "o"})).await), ["other"]);
    assert_eq!(names(&call_ok(&server, "locks", json!({"longest_wait_first": true})).await), ["b"]);
    waiting.abort();
}

#[tokio::test]
async fn cluster_endpoint_lists_nodes() {
    let server = Server::start().await;
    let cluster = call_ok(&server, "cluster", json!({})).await;
    assert_eq!((&cluster["leader"], &cluster["nodes"][0]["up"]), (&json!(1), &json!(true)));
    assert_eq!(cluster["nodes"][0]["address"], server.grpc_addr.to_string());
}

#[tokio::test]
async fn read_without_valid_token_returns_401_or_403() {
    let server = Server::start().await;
    server.grant_access("viewer", "lht_viewer", leasehold_state_machine::Role::Read, &["default"]).await;
    server.change_access(leasehold_state_machine::ChangeAccess::RequireToken { enabled: true }).await;
    let (body, elsewhere) = (json!({"name": "a"}), json!({"name": "a", "namespace": "other"}));
    for (token, body, status, reason) in [
        ("", &body, 401, "TOKEN_NEEDED"),
        ("lht_other", &body, 401, "TOKEN_UNKNOWN"),
        ("lht_viewer", &elsewhere, 403, "ACCESS_DENIED"),
    ] {
        let rejected = call_with_token(&server, token, "lock", body).await;
        assert_eq!((rejected.status, rejected.reason()), (status, reason), "{token}");
        assert_eq!(rejected.head.contains("www-authenticate: bearer"), status == 401);
    }
    assert_eq!(call_with_token(&server, "lht_viewer", "lock", &body).await.status, 200);
}
