//! Holds over `/v1/connect`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use leasehold_frontend::FrontendOptions;
use leasehold_state_machine::{ChangeAccess, Role};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role as Side;

use super::client::{call_ok, fetch_json, hold_body, hold_id, raw_request};
use crate::server::{Server, connect, eventually, with_timeout};

pub(crate) struct WebSocketClient(WebSocketStream<TcpStream>);

impl WebSocketClient {
    /// Opens a WebSocket with extra headers. Returns the HTTP status if the upgrade is rejected.
    pub(crate) async fn open_with_headers(server: &Server, headers: &str) -> Result<Self, u16> {
        Self::open_at(server.http_addr, server, headers).await
    }

    /// `address` leads to `server`.
    pub(crate) async fn open_at(address: SocketAddr, server: &Server, headers: &str) -> Result<Self, u16> {
        let mut stream = connect(address).await;
        // The key and its hash are the example from RFC 6455.
        let upgrade = format!(
            "GET /v1/connect HTTP/1.1\r\nhost: test\r\nconnection: keep-alive, Upgrade\r\nupgrade: WebSocket\r\n\
             sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
        );
        stream.write_all(upgrade.as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(with_timeout(stream.read_u8()).await.unwrap().into());
        }
        match head[9..12].parse().unwrap() {
            101 => assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}"),
            status => return Err(status),
        }
        assert_eq!(head.contains("protocol: leasehold.v1\r\n"), headers.contains("leasehold.v1"), "{head}");
        let mut socket = Self(WebSocketStream::from_raw_socket(stream, Side::Client, None).await);
        let is_leader = *server.node.watch_leader().borrow() == Some(server.node.id());
        assert_eq!(socket.read_message().await, json!({"leader": is_leader, "responses": []}));
        Ok(socket)
    }

    pub(crate) async fn open(server: &Server) -> Self {
        Self::open_with_headers(server, "").await.unwrap()
    }

    pub(crate) async fn send(&mut self, requests: impl IntoIterator<Item = (u64, &str, Value)>) {
        let requests = requests.into_iter().map(|(n, call, body)| json!({"n": n, "call": call, "body": body}));
        self.0.send(Message::text(Value::from_iter(requests).to_string())).await.unwrap();
    }

    async fn read_message(&mut self) -> Value {
        serde_json::from_str(with_timeout(self.0.next()).await.unwrap().unwrap().to_text().unwrap()).unwrap()
    }

    /// Reads at least `count` responses and returns them by request number.
    pub(crate) async fn read_responses(&mut self, count: usize) -> BTreeMap<u64, Value> {
        let mut responses = BTreeMap::new();
        while responses.len() < count {
            let message = self.read_message().await;
            let list = message["responses"].as_array().unwrap();
            responses.extend(list.iter().map(|response| (response["n"].as_u64().unwrap(), response.clone())));
        }
        responses
    }

    pub(crate) async fn call(&mut self, call: &str, body: Value) -> Value {
        self.send([(0, call, body)]).await;
        self.read_responses(1).await[&0]["body"].clone()
    }

    async fn read_close_code(&mut self) -> u16 {
        match with_timeout(self.0.next()).await {
            Some(Ok(Message::Close(Some(frame)))) => frame.code.into(),
            other => panic!("expected a close frame, got {other:?}"),
        }
    }
}

fn long_poll_body(number: u64, lock: &str) -> Value {
    json!({"id": hold_id(number), "lock": lock, "ttl_ms": 60_000, "wait_ms": 10_000})
}

#[tokio::test]
async fn each_request_in_batch_gets_own_response() {
    let server = Server::start().await;
    let mut socket = WebSocketClient::open(&server).await;
    call_ok(&server, "hold", hold_body(9, "taken")).await;
    socket
        .send([
            (1, "hold", hold_body(1, "a")),
            (2, "hold", hold_body(2, "taken")),
            (3, "hold", json!({"id": hold_id(3), "lock": "b", "ttl": 5})),
            (4, "convert", json!({})),
            (5, "release", json!([])),
            (6, "release", json!({"id": hold_id(9)})),
        ])
        .await;
    let responses = socket.read_responses(6).await;
    assert_eq!(
        Value::from_iter(responses.values().map(|one| one["status"].clone())),
        json!([200, 200, 400, 404, 400, 200])
    );
    assert_eq!(responses[&1]["body"]["locks"], call_ok(&server, "hold", hold_body(1, "a")).await["locks"]);
    assert!(responses[&3]["body"]["message"].as_str().unwrap().contains("did you mean ttl_ms?"));
    assert_eq!(responses[&6]["body"], json!({"released": true}));
    assert_eq!(socket.call("hold", hold_body(7, "a")).await["state"], "refused");
    socket.0.send(Message::text(r#"[{"n":8,"call":"hold","body":{"lock":"\ud800"}}]"#)).await.unwrap();
    assert_eq!(socket.read_responses(1).await[&8]["body"]["reason"], "NOT_JSON");
}

/// A process that exits sends its last release and closes the connection without waiting for the response.
#[tokio::test]
async fn release_outlives_the_connection() {
    let server = Server::start().await;
    let mut socket = WebSocketClient::open(&server).await;
    assert_eq!(socket.call("hold", hold_body(1, "a")).await["state"], "held");
    socket.send([(2, "release", json!({"id": hold_id(1)}))]).await;
    drop(socket);
    assert_eq!(call_ok(&server, "hold", long_poll_body(2, "a")).await["state"], "held");
}

#[tokio::test]
async fn locks_and_queue_positions_outlive_the_connection() {
    let server = Server::start().await;
    let mut first = WebSocketClient::open(&server).await;
    let token = first.call("hold", hold_body(1, "a")).await["locks"][0]["token"].clone();
    first.send([(2, "hold", long_poll_body(2, "a"))]).await;
    eventually("queued", || server.queue_length("a") == 1).await;
    drop(first);

    let mut second = WebSocketClient::open(&server).await;
    let mut renewal = long_poll_body(1, "a");
    renewal["token"] = token;
    second.send([(3, "hold", long_poll_body(3, "a"))]).await;
    eventually("queued behind", || server.queue_length("a") == 2).await;
    second.send([(1, "hold", renewal), (2, "hold", long_poll_body(2, "a"))]).await;
    assert_eq!(second.call("hold", hold_body(4, "b")).await["state"], "held", "long polls do not block");
    call_ok(&server, "release", json!({"id": hold_id(1)})).await;
    let pushed = second.read_responses(2).await;
    assert_eq!((&pushed[&1]["body"]["state"], &pushed[&2]["body"]["state"]), (&json!("lost"), &json!("held")));
}

#[tokio::test]
async fn limits_reject_waiters_but_never_a_renewal() {
    let options = FrontendOptions { stream_waits_max: 1, stream_operations_max: 2, ..FrontendOptions::default() };
    let server = Server::start_with(options).await;
    let mut socket = WebSocketClient::open(&server).await;
    let mut renewal = long_poll_body(1, "a");
    renewal["token"] = socket.call("hold", hold_body(1, "a")).await["locks"][0]["token"].clone();
    socket.send((2..5).map(|n| (n, "hold", long_poll_body(n, "a")))).await;
    assert_eq!(socket.read_responses(1).await[&4]["status"], 503);
    assert_eq!(socket.call("hold", renewal).await["state"], "held");
    assert_eq!(socket.call("hold", long_poll_body(5, "free")).await["state"], "held");
    socket.send((10..30).map(|n| (n, "hold", hold_body(n, &n.to_string())))).await;
    assert!(socket.read_responses(20).await.values().all(|response| response["body"]["state"] == "held"));
}

#[tokio::test]
async fn upgrade_requires_valid_token_and_listed_origin() {
    let server = Server::start().await;
    server.grant_access("app", "lht_app", Role::Use, &["default"]).await;
    let mut anonymous = WebSocketClient::open(&server).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    anonymous.send([(1, "hold", hold_body(1, "a"))]).await;
    assert_eq!(anonymous.read_close_code().await, 1008);

    let bearer = "authorization: Bearer lht_app\r\n";
    for (headers, status) in [
        (String::new(), 401),
        ("authorization: Bearer lht_other\r\n".to_owned(), 401),
        (format!("{bearer}origin: https://other.example\r\n"), 403),
    ] {
        assert_eq!(WebSocketClient::open_with_headers(&server, &headers).await.err(), Some(status), "{headers}");
    }
    let plain = fetch_json(server.http_addr, &raw_request("GET /v1/connect", bearer, b"")).await;
    assert_eq!((plain.status, plain.reason()), (426, "NOT_WEBSOCKET"));

    let mut sockets = Vec::new();
    for headers in [bearer, "sec-websocket-protocol: leasehold.v1, leasehold.bearer.lht_app\r\n"] {
        let mut socket = WebSocketClient::open_with_headers(&server, headers).await.unwrap();
        assert_eq!(socket.call("hold", hold_body(2, "a")).await["state"], "held");
        socket.send([(3, "hold", json!({"id": hold_id(3), "lock": "a", "namespace": "other"}))]).await;
        assert_eq!(socket.read_responses(1).await[&3]["status"], 403);
        sockets.push(socket);
    }
    server.change_access(ChangeAccess::Revoke { name: "app".into() }).await;
    for mut socket in sockets {
        socket.send([(4, "release", json!({"id": hold_id(2)}))]).await;
        assert_eq!(socket.read_close_code().await, 1008);
    }
}

#[tokio::test]
async fn malformed_message_closes_connection() {
    let server = Server::start().await;
    for (text, code) in
        [("{}".to_owned(), 1007), (r#"[{"call":"hold"}]"#.to_owned(), 1007), (" ".repeat(262_145), 1009)]
    {
        let mut socket = WebSocketClient::open(&server).await;
        let _closed_early = socket.0.send(Message::text(text)).await;
        assert_eq!(socket.read_close_code().await, code);
    }
    let mut unmasked = WebSocketClient::open(&server).await;
    unmasked.0.get_mut().write_all(b"\x81\x02[]").await.unwrap();
    assert_eq!(unmasked.read_close_code().await, 1002);
}

#[tokio::test]
async fn client_that_does_not_read_is_disconnected() {
    let server = Server::start_with(FrontendOptions { stream_unread_bytes_max: 1, ..FrontendOptions::default() }).await;
    let mut socket = WebSocketClient::open(&server).await;
    let requests = Value::from_iter((0..5_000).map(|n| json!({"n": n, "call": "other"}))).to_string();
    with_timeout(async { while socket.0.send(Message::text(&requests)).await.is_ok() {} }).await;
}

#[tokio::test]
async fn only_idle_connection_times_out() {
    let idle_timeout = Duration::from_secs(2);
    let server = Server::start_with(FrontendOptions { idle_timeout, ..FrontendOptions::default() }).await;
    let (mut idle, mut busy) = (WebSocketClient::open(&server).await, WebSocketClient::open(&server).await);
    let working = async {
        loop {
            assert_eq!(busy.call("hold", hold_body(1, "a")).await["state"], "held");
        }
    };
    tokio::select! {
        ended = with_timeout(idle.0.next()) => assert!(!matches!(ended, Some(Ok(Message::Text(_))))),
        () = working => {}
    }
}

#[tokio::test]
async fn shutdown_completes_long_polls_before_closing() {
    let mut server = Server::start().await;
    let mut socket = WebSocketClient::open(&server).await;
    socket.call("hold", hold_body(1, "a")).await;
    socket.send([(2, "hold", long_poll_body(2, "a"))]).await;
    eventually("queued", || server.queue_length("a") == 1).await;
    server.stop_frontend().await;
    assert_eq!(socket.read_responses(1).await[&2]["body"]["state"], "waiting");
    assert_eq!(socket.read_close_code().await, 1001);
}
