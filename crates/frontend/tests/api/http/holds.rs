//! Holds over HTTP, following the client loop in docs/http.md.

use serde_json::{Value, json};

use super::client::{call, call_ok, hold_body, hold_id};
use crate::server::{Server, with_timeout};

/// Builds a hold request that queues for the lock.
fn waiting_hold(number: u64, lock: &str) -> Value {
    json!({"id": hold_id(number), "lock": lock, "ttl_ms": 60_000, "wait_ms": 10_000})
}

#[tokio::test]
async fn same_request_acquires_and_renews_lock() {
    let server = Server::start().await;
    let held = call_ok(&server, "hold", hold_body(1, "orders")).await;
    assert_eq!((&held["state"], &held["locks"][0]["name"]), (&json!("held"), &json!("orders")));
    let token = held["locks"][0]["token"].clone();
    let again = json!({"id": hold_id(1).to_uppercase(), "lock": "orders", "ttl_ms": 60_000, "token": token, "send": 2});
    assert_eq!(call_ok(&server, "hold", again).await["locks"][0]["token"], token, "same token");

    let rejected = call_ok(&server, "hold", hold_body(2, "orders")).await;
    assert_eq!((&rejected["state"], &rejected["reason"]), (&json!("refused"), &json!("held")));
    assert_eq!(rejected["holders"][0]["token"], token);
    let shown = [rejected.to_string(), call_ok(&server, "lock", json!({"name": "orders"})).await.to_string()].concat();
    assert!(!shown.contains(&hold_id(1)), "the secret hold id was leaked: {shown}");

    assert_eq!(call_ok(&server, "release", json!({"id": hold_id(1)})).await, json!({"released": true}));
    let lost = call_ok(&server, "hold", hold_body(1, "orders")).await;
    assert_eq!((&lost["state"], &lost["reason"]), (&json!("lost"), &json!("released")));
}

#[tokio::test]
async fn waiter_is_granted_lock_after_release() {
    let server = Server::start().await;
    call_ok(&server, "hold", hold_body(1, "a")).await;
    let next = async {
        loop {
            let response = call_ok(&server, "hold", waiting_hold(2, "a")).await;
            if response["state"] != "waiting" {
                return response;
            }
        }
    };
    let release = async {
        while server.queue_length("a") == 0 {
            tokio::task::yield_now().await;
        }
        call_ok(&server, "release", json!({"id": hold_id(1)})).await
    };
    let (granted, _) = with_timeout(async { tokio::join!(next, release) }).await;
    assert_eq!(granted["state"], "held");
}

#[tokio::test]
async fn invalid_hold_reports_field() {
    let server = Server::start().await;
    for (body, field) in [
        (json!({"lock": "a"}), "id"),
        (json!({"id": "sesame", "lock": "a"}), "id"),
        (json!({"id": hold_id(1)}), "lock"),
        (json!({"id": hold_id(1), "lock": "a", "ttl_ms": 1}), "ttl_ms"),
        (json!({"id": hold_id(1), "lock": {"name": "a", "mode": "permits"}}), "lock"),
    ] {
        let rejected = call(&server, "hold", body.clone()).await;
        assert_eq!((rejected.status, rejected.reason()), (400, "INVALID_FIELD"), "{body}");
        assert!(rejected.message().starts_with(field) && !rejected.message().contains("sesame"), "{rejected:?}");
    }
}
