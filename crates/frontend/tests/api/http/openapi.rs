//! The OpenAPI spec that a node serves.

use std::collections::BTreeSet;

use leasehold_frontend::FrontendOptions;
use leasehold_platform::settings::Secret;
use serde_json::{Value, json};

use super::client::{OPENAPI_SPEC, call_with_token, fetch_json, hold_body, hold_id, raw_request, resolve_ref};
use super::schema::find_violation;
use crate::history::track_all_locks;
use crate::server::{Server, open_session_request, session_id};

#[tokio::test]
async fn node_serves_openapi_spec_listing_all_endpoints() {
    let server = Server::start().await;
    let spec = fetch_json(server.http_addr, &raw_request("GET /v1/openapi.json", "", b"")).await;
    assert_eq!((spec.status, &spec.json), (200, &*OPENAPI_SPEC));
    let unknown = fetch_json(server.http_addr, &raw_request("POST /v1/", "", b"{}")).await;
    let described: BTreeSet<&str> = OPENAPI_SPEC["paths"].as_object().unwrap().keys().map(String::as_str).collect();
    let known = unknown.message().split([' ', ',']).filter(|word| word.starts_with("/v1/"));
    assert_eq!(known.collect::<BTreeSet<_>>(), described);
}

/// Sends bodies like those of a generated client. Each request and response must match its schema.
#[tokio::test]
async fn requests_and_responses_match_openapi_spec() {
    let console_password = Some(Secret::from("sesame"));
    let server = Server::start_with(FrontendOptions { console_password, ..FrontendOptions::default() }).await;
    track_all_locks(&server).await;
    let (grant, _) = server.hold_lock("forced").await;
    server.lock_client().open_session(open_session_request(1)).await.unwrap();
    let full = json!({
        "id": hold_id(2), "locks": ["b", {"name": "c", "mode": "permits", "permits": 1, "limit": 5}], "ttl_ms": 60_000, "wait_ms": 100,
        "send": 1, "namespace": "default", "owner": "me", "metadata": "host-3", "client": "c1", "actor": "main", "lock_delay_ms": 10,
        "min_hold_ms": 60_000, "value": "10.0.0.7"
    });
    let handle = call_with_token(&server, "sesame", "mutex/lock", &json!({"name": "m"})).await.json["handle"].take();
    let mutex = json!({
        "name": "n", "ttl_ms": 60_000, "try_lock": false, "wait_ms": 100, "namespace": "default", "owner": "me", "shared": false, "limit": 2
    });
    let calls: Vec<(&str, Value)> = vec![
        ("mutex/lock", mutex),
        ("mutex/renew", json!({"handle": handle})),
        ("mutex/unlock", json!({"handle": handle})),
        ("hold", hold_body(1, "a")),
        ("hold", full),
        ("hold", hold_body(3, "a")),
        ("locks", json!({"namespace": "default", "prefix": "", "longest_wait_first": false, "page_size": 10})),
        ("lock", json!({"name": "a"})),
        ("locks", json!({"longest_wait_first": true, "all_namespaces": true})),
        ("sessions", json!({"page_size": 10})),
        ("cluster", json!({})),
        ("force-release", json!({"name": "forced", "token": grant.token.to_string(), "reason": "test"})),
        ("cancel", json!({"name": "a", "owner": "nobody"})),
        ("history", json!({"name": "a"})),
        ("history", json!({"namespace": "default", "name": "forced", "limit": 10})),
        ("tracked", json!({"namespace": "default", "runs": 10})),
        ("top", json!({"namespace": "default", "limit": 5})),
        ("trends", json!({})),
        ("locks", json!({"all_namespaces": true})),
        ("session/close", json!({"session": session_id(1)})),
        ("release", json!({"id": hold_id(1)})),
        ("release", json!({"id": hold_id(1)})),
        ("await-loss", json!({"id": hold_id(1), "token": "1"})),
        ("release", json!({"id": hold_id(2)})),
        ("lock", json!({"name": "c"})),
        ("hold", hold_body(4, "b")),
        ("watch", json!({"namespace": "default", "prefix": "", "wait_ms": 1})),
    ];
    for (name, body) in &calls {
        let post = &OPENAPI_SPEC["paths"][format!("/v1/{name}")]["post"];
        let schema = &resolve_ref(&post["requestBody"])["content"]["application/json"]["schema"];
        assert_eq!(find_violation(&OPENAPI_SPEC, schema, body, name), None, "{body}");
        let response = call_with_token(&server, "sesame", name, body).await;
        assert_eq!(response.status, 200, "{name}: {response:?}");
    }
    // The events endpoint is validated by its own tests.
    let called: BTreeSet<String> = calls.iter().map(|(name, _)| format!("/v1/{name}")).collect();
    let described = OPENAPI_SPEC["paths"].as_object().unwrap().keys().filter(|path| !path.ends_with("events"));
    assert_eq!(called, described.cloned().collect());
}
