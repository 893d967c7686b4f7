//! Connection limits, timeouts and shutdown.

use std::time::Duration;

use leasehold_frontend::RedisOptions;
use tokio::io::AsyncWriteExt;

use crate::resp::{RespClient, Value, encode_line, encode_request, ok, start_and_connect, start_server};
use crate::server::{eventually, http_get, with_timeout};

#[tokio::test]
async fn connection_over_limit_gets_error_and_is_closed() {
    let server = start_server(RedisOptions { connections_max: Some(2), ..RedisOptions::default() }).await;
    let (mut first, mut second) = (RespClient::connect_to(&server).await, RespClient::connect_to(&server).await);
    first.call("PING").await;
    second.call("PING").await;
    let mut third = RespClient::connect_to(&server).await;
    assert_eq!(third.read_reply().await.expect_error(), "ERR max number of clients reached");
    assert!(third.is_closed().await);
    let info = first.call("INFO").await.expect_text();
    assert!(info.contains("connected_clients:2\r\n") && info.contains("rejected_connections:1\r\n"), "{info}");
    assert!(info.contains("maxclients:2\r\n"), "{info}");
    let is_unhealthy = async || http_get(server.http_addr, "/metrics").await.body.contains("\"connection_limit\"} 1");
    with_timeout(async { while !is_unhealthy().await {} }).await;
    assert_eq!(http_get(server.http_addr, "/readyz").await.status, 200, "the other ports still have room");
    drop(second);
    let mut disconnected = false;
    for _ in 0..1_000 {
        let info = first.call("INFO clients").await.expect_text();
        disconnected = info.contains("connected_clients:1\r\n");
        if disconnected {
            break;
        }
        tokio::task::yield_now().await;
    }
    assert!(disconnected, "the connection should close");
    assert_eq!(RespClient::connect_to(&server).await.call("PING").await, Value::Status("PONG".into()));
}

#[tokio::test]
async fn incomplete_request_times_out_but_idle_connection_stays_open() {
    let server =
        start_server(RedisOptions { request_timeout: Duration::from_millis(100), ..RedisOptions::default() }).await;
    let mut idle = RespClient::connect_to(&server).await;
    idle.call("PING").await;
    let mut slow = RespClient::connect_to(&server).await;
    let mut bytes = encode_line("PING");
    bytes.extend(b"*2\r\n$3\r\nGET\r\n$5\r\n");
    slow.send(&bytes).await;
    assert_eq!(slow.read_reply().await, Value::Status("PONG".into()));
    assert!(slow.is_closed().await);
    assert_eq!(idle.call("PING").await, Value::Status("PONG".into()));
}

#[tokio::test]
async fn client_that_does_not_read_is_disconnected() {
    let server =
        start_server(RedisOptions { write_timeout: Duration::from_millis(200), ..RedisOptions::default() }).await;
    let mut client = RespClient::connect_to(&server).await;
    let echo = encode_request(&[b"ECHO", &vec![b'x'; 100 * 1024]]);
    let flood = async {
        // The socket buffers fill up long before this loop ends.
        for _ in 0..10_000 {
            client.stream.write_all(&echo).await?;
        }
        std::io::Result::Ok(())
    };
    assert!(with_timeout(flood).await.is_err(), "the server stops reading, then disconnects");
    assert_eq!(RespClient::connect_to(&server).await.call("PING").await, Value::Status("PONG".into()));
}

#[tokio::test]
async fn shutdown_closes_connections() {
    let (mut server, mut idle) = start_and_connect().await;
    assert_eq!(idle.call("SET k me NX PX 60000").await, ok());
    server.stop_frontend().await;
    assert!(idle.is_closed().await);
    eventually("port closed", || std::net::TcpStream::connect(server.redis_addr).is_err()).await;
}
