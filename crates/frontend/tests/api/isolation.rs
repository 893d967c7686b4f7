//! Limits on the connections, buffers, watches and waits that one client can use.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, Stream, StreamExt};
use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_state_machine::{ChangeAccess, Role};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::{Code, Request};

use crate::server::{Server, acquire_request, connect, eventually, wait_until_ready, with_timeout};

/// Starts a node that requires tokens. `lht_a` and `lht_b` are valid for the default namespace, and `lht_other` is not.
async fn start_with_tokens(options: FrontendOptions) -> Server {
    let dapr = DaprOptions { stores: vec![DaprStore::with_dev_defaults("store")], ..DaprOptions::default() };
    let server = Server::start_with(FrontendOptions { dapr, ..options }).await;
    for (name, namespace) in [("a", "default"), ("b", "default"), ("other", "other")] {
        server.grant_access(name, &format!("lht_{name}"), Role::Use, &[namespace]).await;
    }
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    server
}

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    request
}

fn post_request(path: &str, token: &str, body: &str) -> String {
    let length = body.len();
    format!("POST {path} HTTP/1.1\r\nauthorization: Bearer {token}\r\ncontent-length: {length}\r\n\r\n{body}")
}

fn with_connection_close(request: &str) -> String {
    request.replacen("\r\n", "\r\nconnection: close\r\n", 1)
}

/// Sends the whole request before reading, as simple clients do.
async fn connect_and_send(to: SocketAddr, request: &str) -> TcpStream {
    let mut stream = connect(to).await;
    with_timeout(stream.write_all(request.as_bytes())).await.unwrap();
    stream
}

async fn read_status(stream: &mut TcpStream) -> String {
    let mut line = [0; "HTTP/1.1 200".len()];
    with_timeout(stream.read_exact(&mut line)).await.unwrap();
    String::from_utf8_lossy(&line[line.len() - 3..]).into_owned()
}

/// Reads until the node closes or resets the connection.
async fn read_until_closed(mut stream: TcpStream) -> String {
    let mut bytes = Vec::new();
    let _reset = with_timeout(stream.read_to_end(&mut bytes)).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

#[tokio::test]
async fn slowly_sent_headers_time_out() {
    let idle_timeout = Duration::from_millis(300);
    let server = Server::start_with(FrontendOptions { idle_timeout, ..FrontendOptions::default() }).await;
    for before in ["", "GET /livez HTTP/1.1\r\n\r\n"] {
        let mut stream = connect_and_send(server.http_addr, &format!("{before}GET /livez HTTP/1.1\r\nx: ")).await;
        let trickle = async {
            while stream.write_all(b"x").await.is_ok() {
                tokio::time::sleep(idle_timeout / 10).await;
            }
        };
        with_timeout(trickle).await;
    }
}

#[tokio::test]
async fn oversized_headers_return_431() {
    let server = Server::start().await;
    for (bytes, expected) in [(30_000, "200"), (100_000, "431")] {
        let request = format!("GET /livez HTTP/1.1\r\ncookie: {}\r\n\r\n", "x".repeat(bytes));
        assert_eq!(read_status(&mut connect_and_send(server.http_addr, &request).await).await, expected);
    }
}

#[tokio::test]
async fn oversized_body_always_gets_error_response() {
    let server = start_with_tokens(FrontendOptions::default()).await;
    // More than the socket buffers hold, so the client is still sending when the node responds.
    let body = " ".repeat(16 << 20);
    let head = "POST /v1/lock HTTP/1.1\r\nauthorization: Bearer lht_a\r\n";
    for (request, expected) in [
        (post_request("/v1/lock", "lht_a", &body), "413"),
        (format!("{head}transfer-encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len()), "413"),
        (format!("{head}expect: 100-continue\r\ncontent-length: {}\r\n\r\n", body.len()), "413"),
        // Dapr reports it as a malformed request.
        (post_request("/v1.0-alpha1/lock/store", "lht_a", &body), "400"),
    ] {
        assert_eq!(
            read_status(&mut connect_and_send(server.http_addr, &request).await).await,
            expected,
            "{:.100}",
            request
        );
    }
}

#[tokio::test]
async fn unauthenticated_connections_are_evicted_at_limit() {
    let server = start_with_tokens(FrontendOptions { connections_max: 2, ..FrontendOptions::default() }).await;
    let get = |token| post_request("/v1/lock", token, r#"{"name": "a"}"#);
    let (mut first, mut denied) = (
        connect_and_send(server.http_addr, &get("lht_a")).await,
        connect_and_send(server.http_addr, &get("lht_no")).await,
    );
    assert_eq!([read_status(&mut first).await, read_status(&mut denied).await], ["200", "401"]);
    assert_eq!(read_status(&mut connect_and_send(server.http_addr, &get("lht_b")).await).await, "200");
    read_until_closed(denied).await;
    first.write_all(with_connection_close(&get("lht_a")).as_bytes()).await.unwrap();
    assert!(
        read_until_closed(first).await.contains("HTTP/1.1 200"),
        "the oldest connection is authenticated, and stays open"
    );

    let _silent = [connect_and_send(server.grpc_addr, "").await, connect_and_send(server.grpc_addr, "PRI * ").await];
    server.lock_client().acquire(with_token("lht_a", acquire_request("a", None))).await.unwrap();
}

async fn wait_for_connection_limit_metric(server: &Server, value: u8) {
    let sample = format!("leasehold_node_problem{{problem=\"connection_limit\"}} {value}");
    let request = "GET /metrics HTTP/1.1\r\nconnection: close\r\n\r\n";
    let scrape = async || read_until_closed(connect_and_send(server.http_addr, request).await).await;
    with_timeout(async { while !scrape().await.contains(&sample) {} }).await;
}

#[tokio::test]
async fn full_node_rejects_clients_on_every_port_and_is_unhealthy() {
    const CAUSE: &str = "memory for only 1 connections";
    let server = start_with_tokens(FrontendOptions { connections_max: 1, ..FrontendOptions::default() }).await;
    let get = post_request("/v1/lock", "lht_a", r#"{"name": "a"}"#);
    let mut admitted = connect_and_send(server.http_addr, &get).await;
    assert_eq!(read_status(&mut admitted).await, "200");

    let response = read_until_closed(connect_and_send(server.http_addr, &with_connection_close(&get)).await).await;
    assert!(response.starts_with("HTTP/1.1 503") && response.contains(CAUSE), "{response}");
    let rejected = server.lock_client().acquire(with_token("lht_a", acquire_request("b", None))).await.unwrap_err();
    assert!(rejected.code() == Code::Unavailable && rejected.message().contains(CAUSE), "{rejected:?}");

    wait_for_connection_limit_metric(&server, 1).await;
    let status =
        ClusterServiceClient::new(server.channel()).status(with_token("lht_a", v1::StatusRequest::default())).await;
    let problem = format!("{:?}", status.unwrap().into_inner());
    assert!(problem.contains("has no room for more connections"), "{problem}");

    admitted.write_all(b"GET /readyz HTTP/1.1\r\nconnection: close\r\n\r\n").await.unwrap();
    let response = read_until_closed(admitted).await;
    assert!(response.contains("HTTP/1.1 503") && response.contains(CAUSE), "{response}");
    wait_for_connection_limit_metric(&server, 0).await;
    server.lock_client().acquire(with_token("lht_a", acquire_request("b", None))).await.unwrap();
}

#[tokio::test]
async fn connections_over_fair_share_are_evicted_for_other_principals() {
    let server = start_with_tokens(FrontendOptions { connections_max: 4, ..FrontendOptions::default() }).await;
    let mut open = Vec::new();
    for token in ["lht_a", "lht_a", "lht_a", "lht_a", "lht_b"] {
        let mut stream = connect_and_send(server.http_addr, &post_request("/v1/lock", token, r#"{"name": "a"}"#)).await;
        assert_eq!(read_status(&mut stream).await, "200");
        open.push(stream);
    }
    read_until_closed(open.remove(3)).await;
}

#[tokio::test]
async fn unauthenticated_connection_has_low_stream_limit() {
    let server = start_with_tokens(FrontendOptions::default()).await;
    for (token, fits) in [("lht_a", true), ("lht_no", false)] {
        let (mut locks, mut open) = (server.lock_client(), Vec::new());
        while open.len() < 40
            && let Ok(stream) = with_timeout(locks.connect(with_token(token, tokio_stream::pending()))).await
        {
            open.push(stream);
        }
        assert_eq!(open.len() == 40, fits, "{token}");
    }
}

#[tokio::test]
async fn watches_are_limited_per_principal() {
    let server = start_with_tokens(FrontendOptions { watches_max: 4, ..FrontendOptions::default() }).await;
    let watch = async |token| server.lock_client().watch(with_token(token, v1::WatchRequest::default())).await;
    let _open = [watch("lht_a").await.unwrap(), watch("lht_a").await.unwrap(), watch("lht_a").await.unwrap()];
    let rejected = watch("lht_a").await.map(drop).unwrap_err();
    assert!(rejected.code() == Code::ResourceExhausted && rejected.message().contains("principal_watches_max"));
    assert_eq!(
        read_status(&mut connect_and_send(server.http_addr, &post_request("/v1/events", "lht_a", "{}")).await).await,
        "503"
    );
    watch("lht_b").await.unwrap();
}

#[tokio::test]
async fn long_lived_http_requests_are_limited_per_principal() {
    let server = start_with_tokens(FrontendOptions { connections_max: 8, ..FrontendOptions::default() }).await;
    let mut open = Vec::new();
    for (token, expected) in [[("lht_a", "200"); 5].as_slice(), &[("lht_a", "503"), ("lht_b", "200")]].concat() {
        let mut stream = connect_and_send(server.http_addr, &post_request("/v1/events", token, "{}")).await;
        assert_eq!(read_status(&mut stream).await, expected);
        open.push(stream);
    }
}

#[tokio::test]
async fn waits_are_limited_per_principal() {
    let server = start_with_tokens(FrontendOptions { waits_max: 4, ..FrontendOptions::default() }).await;
    server.lock_client().acquire(with_token("lht_b", acquire_request("hot", None))).await.unwrap();
    let wait = |token| {
        let (mut locks, request) = (server.lock_client(), with_token(token, acquire_request("hot", Some(30_000))));
        tokio::spawn(async move { locks.acquire(request).await })
    };
    let mut waits: FuturesUnordered<_> = ["lht_a"; 4].into_iter().map(wait).collect();
    let rejected = with_timeout(waits.next()).await.unwrap().unwrap().unwrap_err();
    assert!(rejected.message().contains("principal_waits_max"), "{rejected:?}");
    let hold = r#"{"id": "9f86d081884c7d650000000000000001", "lock": "hot", "ttl_ms": 60000, "wait_ms": 9000}"#;
    assert!(
        read_until_closed(
            connect_and_send(server.http_addr, &with_connection_close(&post_request("/v1/hold", "lht_a", hold))).await
        )
        .await
        .contains("principal_waits_max")
    );
    let _other = wait("lht_b");
    eventually("the other principal is queued", || server.queue_length("hot") == 4).await;
}

#[tokio::test]
async fn denied_dapr_unlock_does_not_reveal_owner() {
    let server = start_with_tokens(FrontendOptions::default()).await;
    let call = async |path, token, owner| {
        let body = format!(r#"{{"resourceId":"r","lockOwner":"{owner}","expiryInSeconds":600}}"#);
        let response = read_until_closed(
            connect_and_send(server.http_addr, &with_connection_close(&post_request(path, token, &body))).await,
        )
        .await;
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    };
    assert!(call("/v1.0-alpha1/lock/store", "lht_a", "me").await.contains("true"));
    let unlock = "/v1.0-alpha1/unlock/store";
    for token in ["lht_other", "lht_no", ""] {
        assert_eq!(call(unlock, token, "me").await, call(unlock, token, "you").await, "{token}");
    }
}

#[tokio::test]
async fn watch_events_are_throttled_per_principal() {
    let mut server =
        start_with_tokens(FrontendOptions { watch_events_per_second: 1, ..FrontendOptions::default() }).await;
    let watch = async |token, prefix: &str| {
        let target = Some(v1::watch_request::Target::Prefix(prefix.into()));
        let request = with_token(token, v1::WatchRequest { target, ..Default::default() });
        server.lock_client().watch(request).await.unwrap().into_inner()
    };
    let (mut broad, mut narrow) = (watch("lht_a", "").await, watch("lht_b", "last").await);
    for number in 0..8 {
        let lock = |part| v1::LockRequest { name: format!("{number}/{part}"), ..Default::default() };
        let request = v1::AcquireRequest { locks: (0..64).map(lock).collect(), ..acquire_request("", None) };
        server.lock_client().acquire(with_token("lht_b", request)).await.unwrap();
    }
    server.lock_client().acquire(with_token("lht_b", acquire_request("last", None))).await.unwrap();
    while with_timeout(narrow.message()).await.unwrap().unwrap().events.is_empty() {}
    server.stop_frontend().await;
    let mut events = 0;
    while let Ok(Some(message)) = with_timeout(broad.message()).await {
        events += message.events.len();
    }
    assert!(events < 8 * 64, "{events} events: should be throttled after the first batch");
}

/// Number of operations in a test batch. Without an access token, this many are throttled for more than a minute.
const OPERATION_COUNT: usize = 16_000;

fn empty_operations() -> impl Stream<Item = v1::ConnectRequest> {
    let operations = (0..OPERATION_COUNT as u64).map(|id| v1::Operation { id, ..Default::default() }).collect();
    tokio_stream::once(v1::ConnectRequest { operations }).chain(tokio_stream::pending())
}

#[tokio::test]
async fn large_unauthenticated_body_is_throttled_before_being_read() {
    let server = start_with_tokens(FrontendOptions {
        default_timeout: Duration::from_millis(200),
        ..FrontendOptions::default()
    })
    .await;
    let _queued = server.lock_client().connect(empty_operations()).await.unwrap();
    let request = post_request("/v1/lock", "lht_no", &" ".repeat(30_000));
    with_timeout(async {
        while read_status(&mut connect_and_send(server.http_addr, &request).await).await != "408" {}
    })
    .await;
}

#[tokio::test]
async fn streams_are_limited_per_principal() {
    let server = start_with_tokens(FrontendOptions { connections_max: 2, ..FrontendOptions::default() }).await;
    let (mut locks, mut opened) = (server.lock_client(), Vec::new());
    for token in ["lht_a", "lht_a", "lht_a", "lht_a", "lht_b"] {
        opened.push(with_timeout(locks.connect(with_token(token, tokio_stream::pending()))).await);
    }
    assert!(opened.remove(3).is_err_and(|rejected| rejected.message().contains("principal_streams_max")));
    assert!(opened.iter().all(Result::is_ok));
}

#[tokio::test]
async fn unauthenticated_requests_are_throttled_but_probes_are_not() {
    let server = start_with_tokens(FrontendOptions::default()).await;
    wait_until_ready(&server).await;
    let mut queued = server.lock_client().connect(empty_operations()).await.unwrap().into_inner();
    let mut served = server.lock_client().connect(with_token("lht_a", empty_operations())).await.unwrap().into_inner();
    let mut response_count = 0;
    while response_count < OPERATION_COUNT {
        response_count += with_timeout(served.message()).await.unwrap().unwrap().answers.len();
    }
    assert_eq!(read_status(&mut connect_and_send(server.http_addr, "GET /readyz HTTP/1.1\r\n\r\n").await).await, "200");
    assert!(queued.message().now_or_never().is_none());
}
