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
    for busy in [json!({"try_lock": true}), json!({"wait_ms": 0}), json!({"wait_ms": 1}), json!({"wait_ms": 300})] {
        let mut body = busy;
        body["name"] = "a".into();
        let response = call(&server, "mutex/lock", body).await;
        assert_eq!((response.status, response.reason(), response.message()), (409, "LOCK_BUSY", "lock 'a' is busy"));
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
