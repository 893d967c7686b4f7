//! The endpoints under `/v1/mutex`, which return 200 only for yes.

use std::time::Duration;

use leasehold_frontend::FrontendOptions;
use serde_json::json;
use tokio::io::AsyncWriteExt;

use super::client::{call, call_ok, raw_request};
use crate::server::{Server, connect, eventually};

#[tokio::test]
async fn only_yes_has_status_200() {
    let server = Server::start().await;
    let locked = call_ok(&server, "mutex/lock", json!({"name": "a"})).await;
    assert_eq!(locked["fencing_token"], server.get_lock("a").await.holders[0].token.to_string());
    let message =
        format!("lock 'a' is busy: held by '127.0.0.1' (token {})", server.get_lock("a").await.holders[0].token);
    for busy in [json!({"try_lock": true}), json!({"wait_ms": 0}), json!({"wait_ms": 1}), json!({"wait_ms": 300})] {
        let mut body = busy;
        body["name"] = "a".into();
        let response = call(&server, "mutex/lock", body).await;
        assert_eq!((response.status, response.reason(), response.message()), (409, "LOCK_BUSY", &*message));
    }
    let handle = json!({"handle": locked["handle"]});
    assert_eq!(call_ok(&server, "mutex/renew", handle.clone()).await["valid_for_ms"], 29_940);
    for _ in 0..2 {
        assert_eq!(call_ok(&server, "mutex/unlock", handle.clone()).await, json!({}));
    }
    let lost = call(&server, "mutex/renew", handle).await;
    assert_eq!((lost.status, lost.reason()), (410, "LOCK_LOST"));
    assert_eq!(call(&server, "mutex/unlock", json!({"handle": null})).await.status, 400);
}

#[tokio::test]
async fn request_id_repeats_and_unlocks_a_request() {
    let server = Server::start().await;
    let id = "6f9619ff-8b86-4011-b42d-00cf4fc964ff";
    let request = json!({"name": "gpu", "request_id": id, "limit": 2, "value": "host:80", "min_hold_ms": 1});
    let locked = call_ok(&server, "mutex/lock", request.clone()).await;
    assert_eq!(call_ok(&server, "mutex/lock", request.clone()).await["handle"], locked["handle"]);
    assert_eq!((&locked["slot"], &*server.get_lock("gpu").await.holders[0].value), (&json!(0), &b"host:80"[..]));
    call_ok(&server, "mutex/unlock", json!({"request_id": id, "exit_status": "3"})).await;
    let lost = call(&server, "mutex/lock", request).await;
    assert_eq!((lost.status, lost.reason()), (410, "LOCK_LOST"));
}

#[tokio::test]
async fn waiting_connection_is_not_idle() {
    let idle_timeout = Duration::from_secs(1);
    let server = Server::start_with(FrontendOptions { idle_timeout, ..FrontendOptions::default() }).await;
    let first = call_ok(&server, "mutex/lock", json!({"name": "a", "ttl_ms": 5_000})).await;
    let second = call_ok(&server, "mutex/lock", json!({"name": "a", "ttl_ms": 1_000})).await;
    assert!(second["valid_for_ms"].as_u64() > Some(5_000), "{second}");
    let lost = call(&server, "mutex/unlock", json!({"handle": first["handle"]})).await;
    assert_eq!((lost.status, lost.reason()), (410, "LOCK_LOST"));
}

#[tokio::test]
async fn disconnected_waiter_leaves_the_queue() {
    let server = Server::start().await;
    call_ok(&server, "mutex/lock", json!({"name": "a", "ttl_ms": 300_000})).await;
    let mut stream = connect(server.http_addr).await;
    stream.write_all(&raw_request("POST /v1/mutex/lock", "", br#"{"name": "a"}"#)).await.unwrap();
    eventually("queued", || server.queue_length("a") == 1).await;
    drop(stream);
    // The position alone would last for 30 s.
    let removed = eventually("removed", || server.queue_length("a") == 0);
    tokio::time::timeout(Duration::from_secs(5), removed).await.unwrap();
}
