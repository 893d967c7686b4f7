//! Holds over HTTP, following the client loop in docs/reference/http.md.

use leasehold_state_machine::{ChangeAccess, Role};
use serde_json::{Value, json};

use super::client::{call, call_ok, call_with_token, hold_body, hold_id};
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
async fn any_exit_status_releases_the_lock() {
    let server = Server::start().await;
    for (number, (sent, recorded)) in (1..).zip([
        (json!(0), json!(0)),
        (json!(""), Value::Null),
        (json!(3), json!(3)),
        (json!(2.0), json!(2)),
        (json!(" -9 "), json!(-9)),
        (json!(0xc000_0005_u32), json!(-1_073_741_819)),
        (json!("failed"), json!(-1)),
        (json!(1_u64 << 32), json!(-1)),
    ]) {
        call_ok(&server, "hold", hold_body(number, "job")).await;
        let released = call_ok(&server, "release", json!({"id": hold_id(number), "exit_status": sent})).await;
        assert_eq!(released, json!({"released": true}), "{sent}");
        let history = call_ok(&server, "history", json!({"name": "job"})).await;
        assert_eq!(history["entries"][0]["exit_status"], recorded, "{sent}");
    }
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

#[tokio::test]
async fn without_a_required_token_only_an_anonymous_hold_can_be_used() {
    let server = Server::start().await;
    server.grant_access("app", "lht_app", Role::Admin, &["default"]).await;
    let token = call_ok(&server, "hold", hold_body(1, "anonymous")).await["locks"][0]["token"].clone();
    assert_eq!(call_with_token(&server, "lht_app", "hold", &hold_body(2, "owned")).await.status, 200);
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    for (name, body) in [
        ("hold", hold_body(1, "another name")),
        ("hold", hold_body(2, "owned")),
        ("hold", json!({"id": hold_id(3), "lock": "anonymous", "token": token})),
        ("release", json!({"id": hold_id(2)})),
        ("release", json!({"id": hold_id(3)})),
    ] {
        assert_eq!(call_with_token(&server, "", name, &body).await.status, 401, "{name} {body}");
    }
    let renewal = json!({"id": hold_id(1), "lock": "anonymous", "token": token});
    assert_eq!(call_with_token(&server, "lht_app", "hold", &renewal).await.json["state"], "held");
    let force = json!({"name": "anonymous", "token": token, "reason": "stuck"});
    assert_eq!(call_with_token(&server, "lht_app", "force-release", &force).await.status, 200);
    assert_eq!(call_ok(&server, "hold", renewal).await, json!({"state": "lost", "reason": "forced", "note": ""}));
}
