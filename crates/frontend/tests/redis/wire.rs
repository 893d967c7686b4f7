//! Wire-level behavior: pipelining, half-closed sockets and malformed requests.

use tokio::io::AsyncWriteExt;

use crate::resp::{RespClient, Value, bulk, encode_line, encode_request, ok, start_and_connect};

#[tokio::test]
async fn large_pipeline_gets_replies_in_order() {
    let (_server, mut client) = start_and_connect().await;
    let mut bytes = Vec::new();
    for number in 0..100 {
        bytes.extend(encode_line(&format!("SET k{number} me NX PX 60000")));
        bytes.extend(encode_line(&format!("SET k{number} you NX PX 60000")));
        for round in 0..40 {
            bytes.extend(encode_line(&format!("ECHO {number}.{round}")));
        }
        bytes.extend(encode_line(&format!("GET k{number}")));
    }
    client.send(&bytes).await;
    for number in 0..100 {
        assert_eq!(client.read_reply().await, ok(), "{number}");
        assert_eq!(client.read_reply().await, Value::Nil, "{number}");
        for round in 0..40 {
            assert_eq!(client.read_reply().await, bulk(&format!("{number}.{round}")));
        }
        assert_eq!(client.read_reply().await, bulk("me"), "{number}");
    }
}

#[tokio::test]
async fn request_sent_byte_by_byte_is_parsed() {
    let (_server, mut client) = start_and_connect().await;
    for byte in encode_line("SET k me NX PX 60000") {
        client.send(&[byte]).await;
    }
    assert_eq!(client.read_reply().await, ok());
}

#[tokio::test]
async fn inline_commands_are_supported() {
    let (_server, mut client) = start_and_connect().await;
    client.send(b"\r\nPING\r\nSET k \"me\\x01\" NX PX 60000\r\nget k\n").await;
    assert_eq!(client.read_reply().await, Value::Status("PONG".into()));
    assert_eq!(client.read_reply().await, ok());
    assert_eq!(client.read_reply().await, Value::Bulk(b"me\x01".to_vec()));
}

#[tokio::test]
async fn commands_sent_before_half_close_get_replies() {
    let (server, mut client) = start_and_connect().await;
    let mut bytes = encode_line("SET k me NX PX 60000");
    bytes.extend(encode_line("GET k"));
    bytes.extend(b"*2\r\n$3\r\nGET\r\n");
    client.send(&bytes).await;
    client.stream.shutdown().await.unwrap();
    assert_eq!(client.read_reply().await, ok());
    assert_eq!(client.read_reply().await, bulk("me"));
    assert!(client.is_closed().await, "a partial request is dropped");
    assert_eq!(server.get_lock("k").await.holders[0].owner, "me", "a delivered grant is kept");
}

#[tokio::test]
async fn protocol_error_is_reported_and_closes_connection() {
    let (server, mut first) = start_and_connect().await;
    for garbage in [
        b"*1\r\n:5\r\n".as_slice(),
        b"*99999999\r\n",
        b"*1000000000000000000000000\r\n",
        b"*1\r\n$999999999\r\n",
        b"*1\r\n$-5\r\n",
        b"*x\r\n",
        b"*2\r\n$3\r\nGETxx$1\r\nk\r\n",
        b"PING \"unbalanced\r\n",
    ] {
        let mut client = RespClient::connect_to(&server).await;
        let mut bytes = encode_line("PING");
        bytes.extend(garbage);
        client.send(&bytes).await;
        assert_eq!(client.read_reply().await, Value::Status("PONG".into()));
        let rejected = client.read_reply().await;
        assert!(rejected.expect_error().contains(" Protocol error"), "{garbage:?}: {rejected:?}");
        assert!(client.is_closed().await, "{garbage:?}");
    }
    assert_eq!(first.call("PING").await, Value::Status("PONG".into()), "others are unaffected");
}

#[tokio::test]
async fn oversized_inline_request_is_rejected() {
    let (_server, mut client) = start_and_connect().await;
    client.send(&vec![b'x'; 100 * 1024]).await;
    let rejected = client.read_reply().await;
    assert!(rejected.expect_error().contains("too big inline request"), "{rejected:?}");
    assert!(client.is_closed().await);
}

#[tokio::test]
async fn large_request_within_limit_is_accepted() {
    let (_server, mut client) = start_and_connect().await;
    let text = vec![b'x'; 400 * 1024];
    client.send(&encode_request(&[b"ECHO", &text])).await;
    assert_eq!(client.read_reply().await, Value::Bulk(text));
    assert_eq!(client.call("PING").await, Value::Status("PONG".into()));
}
