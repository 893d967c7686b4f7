//! Watch events over HTTP.

use std::time::Duration;

use leasehold_frontend::FrontendOptions;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::client::{OPENAPI_SPEC, call, call_ok, raw_request};
use super::schema::find_violation;
use crate::server::{Server, connect, with_timeout};

/// A server-sent event stream. Dropping it closes the connection.
struct EventStream(BufReader<TcpStream>);

impl EventStream {
    /// Opens a stream and waits for its `started` event.
    async fn open(server: &Server, body: Value) -> Self {
        let mut stream = connect(server.http_addr).await;
        stream.write_all(&raw_request("POST /v1/events", "", body.to_string().as_bytes())).await.unwrap();
        let mut events = Self(BufReader::new(stream));
        assert_eq!(events.next().await["type"], "started");
        events
    }

    async fn next(&mut self) -> Value {
        let mut line = String::new();
        while !line.starts_with("data: ") {
            line.clear();
            assert!(with_timeout(self.0.read_line(&mut line)).await.unwrap() > 0, "the stream has ended");
        }
        let event = serde_json::from_str(line.trim_start_matches("data: ")).unwrap();
        assert_eq!(
            find_violation(&OPENAPI_SPEC, &OPENAPI_SPEC["components"]["schemas"]["Event"], &event, "event"),
            None
        );
        event
    }

    async fn next_skipping_progress(&mut self) -> Value {
        loop {
            let event = self.next().await;
            if event["type"] != "progress" {
                return event;
            }
        }
    }
}

#[tokio::test]
async fn events_stream_live_and_resume_after_revision() {
    let server = Server::start().await;
    let mut events = EventStream::open(&server, json!({"name": "a"})).await;
    server.hold_lock("b").await;
    let (grant, _) = server.hold_lock("a").await;
    let granted = events.next_skipping_progress().await;
    let token = json!(grant.token.to_string());
    assert_eq!((&granted["type"], &granted["name"], &granted["token"]), (&json!("granted"), &json!("a"), &token));
    drop(events);
    server.release("a", grant.token).await;
    let mut events = EventStream::open(&server, json!({"prefix": "a", "after": granted["revision"]})).await;
    assert_eq!(events.next_skipping_progress().await["type"], "released");
    let ahead = call(&server, "events", json!({"after": "999999999"})).await;
    assert_eq!((ahead.status, ahead.reason()), (410, "REVISION_AHEAD"));
}

#[tokio::test]
async fn final_event_reports_end_reason() {
    let mut server = Server::start().await;
    let mut events = EventStream::open(&server, json!({})).await;
    server.stop_frontend().await;
    let last = events.next_skipping_progress().await;
    assert_eq!((&last["type"], &last["reason"]), (&json!("ended"), &json!("STOPPING")));
}

#[tokio::test]
async fn stream_without_events_does_not_time_out() {
    let (idle_timeout, progress_interval) = (Duration::from_millis(100), Duration::from_millis(20));
    let server =
        Server::start_with(FrontendOptions { idle_timeout, progress_interval, ..FrontendOptions::default() }).await;
    let mut events = EventStream::open(&server, json!({"name": "a"})).await;
    // An idle connection would be closed after twice `idle_timeout`.
    for _ in 0..20 {
        assert_eq!(events.next().await["type"], "progress");
    }
}

#[tokio::test]
async fn disconnect_frees_watch_slot() {
    let server = Server::start_with(FrontendOptions { watches_max: 1, ..FrontendOptions::default() }).await;
    let events = EventStream::open(&server, json!({})).await;
    let rejected = call(&server, "events", json!({})).await;
    assert_eq!((rejected.status, rejected.reason()), (503, "LIMIT_REACHED"));
    drop(events);
    let wait_for_free_slot = async {
        loop {
            let mut stream = connect(server.http_addr).await;
            stream.write_all(&raw_request("POST /v1/events", "", b"{}")).await.unwrap();
            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line).await.unwrap();
            if line.contains(" 200 ") {
                return;
            }
        }
    };
    with_timeout(wait_for_free_slot).await;
}

#[tokio::test]
async fn long_lived_requests_cannot_use_all_connections() {
    let server = Server::start_with(FrontendOptions { connections_max: 8, ..FrontendOptions::default() }).await;
    let mut open = Vec::new();
    for _ in 0..6 {
        open.push(EventStream::open(&server, json!({})).await);
    }
    let rejected = call(&server, "events", json!({})).await;
    assert_eq!((rejected.status, rejected.reason()), (503, "LIMIT_REACHED"));
    call_ok(&server, "lock", json!({"name": "a"})).await;
}

#[tokio::test]
async fn long_poll_returns_each_matching_event_once() {
    let server = Server::start().await;
    let poll = |previous: &Value, wait_ms: u64| {
        call_ok(&server, "watch", json!({"name": "a", "after": previous["revision"], "wait_ms": wait_ms}))
    };
    let types = |response: &Value| -> Vec<Value> {
        response["events"].as_array().unwrap().iter().map(|event| event["type"].clone()).collect()
    };
    let started = call_ok(&server, "watch", json!({"name": "a"})).await;
    server.hold_lock("b").await;
    let idle = poll(&started, 0).await;
    assert!(types(&started).is_empty() && types(&idle).is_empty());
    let (granted, (grant, _)) = tokio::join!(poll(&idle, 10_000), server.hold_lock("a"));
    assert_eq!(types(&granted), ["granted"]);
    server.release("a", grant.token).await;
    assert_eq!(types(&poll(&granted, 10_000).await), ["released"]);
    assert_eq!(types(&poll(&started, 10_000).await), ["granted", "released"]);
}
