//! `SET … IFEQ` and `DELEX … IFEQ`, which let the owner extend or release with a single command, as in Redis 8.4.

use crate::resp::{RespClient, Value, bulk, ok, start_and_connect};
use crate::server::acquire_request;

#[tokio::test]
async fn owner_can_extend_and_release_with_ifeq() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SET k me PX 600000 IFEQ me").await, Value::Nil, "acquires nothing");
    assert_eq!(client.call("DELEX k IFEQ me").await, Value::Integer(0));
    client.call("SET k me NX PX 60000").await;
    let token = server.get_lock("k").await.holders[0].token;
    assert_eq!(client.call("SET k you PX 600000 IFEQ you").await, Value::Nil);
    assert_eq!(client.call("SET k you PX 600000 IFEQ you GET").await, bulk("me"));
    assert!(client.call("PTTL k").await.expect_integer() <= 60_000);
    // Test both Lettuce's argument order and the one in the Redis documentation.
    assert_eq!(client.call("SET k me PX 600000 IFEQ me").await, ok());
    assert!(client.call("PTTL k").await.expect_integer() > 300_000);
    assert_eq!(client.call("set k me ifeq me get ex 3600").await, bulk("me"));
    assert!(client.call("PTTL k").await.expect_integer() > 3_000_000);
    assert_eq!(server.get_lock("k").await.holders[0].token, token, "the token is unchanged");
    assert_eq!(client.call("DELEX k IFEQ you").await, Value::Integer(0));
    assert_eq!(client.call("EXISTS k").await, Value::Integer(1));
    assert_eq!(client.call("DELEX k IFEQ me").await, Value::Integer(1), "IFEQ satisfies the owner check for DEL");
    assert_eq!(client.call("EXISTS k").await, Value::Integer(0));
}

#[tokio::test]
async fn delifeq_of_valkey_releases_only_for_the_owner() {
    let (_server, mut client) = start_and_connect().await;
    assert_eq!(client.call("DELIFEQ k me").await, Value::Integer(0));
    client.call("SET k me NX PX 60000").await;
    assert_eq!(client.call("DELIFEQ k you").await, Value::Integer(0));
    assert_eq!(client.call("DELIFEQ k").await.expect_error(), "ERR wrong number of arguments for 'delifeq' command");
    assert_eq!(client.call("DELIFEQ k me").await, Value::Integer(1));
    client.call("SET k me NX PX 60000").await;
    assert_eq!(client.eval("return redis.call('delifeq', KEYS[1], ARGV[1])", &["k"], &["me"]).await, Value::Integer(1));
    assert_eq!(client.call("EXISTS k").await, Value::Integer(0));
}

#[tokio::test]
async fn ifeq_compares_binary_owners() {
    let (_server, mut client) = start_and_connect().await;
    let value = [0x00, 0xff, b'\r', b'\n'];
    client.call_args(&[b"SET", b"k", &value, b"NX", b"PX", b"60000"]).await;
    assert_eq!(client.call("DELEX k IFEQ hex:00ff0d0a").await, Value::Integer(0));
    assert_eq!(client.call_args(&[b"SET", b"k", &value, b"IFEQ", &value, b"PX", b"70000"]).await, ok());
    assert_eq!(client.call_args(&[b"DELEX", b"k", b"IFEQ", &value]).await, Value::Integer(1));
}

#[tokio::test]
async fn ifeq_on_shared_lock_returns_type_error() {
    let (server, mut client) = start_and_connect().await;
    let mut shared = acquire_request("k", None);
    shared.locks[0].mode = leasehold_proto::v1::Mode::Shared.into();
    server.acquire_now(shared).await;
    assert!(client.call("SET k me PX 60000 IFEQ me").await.expect_error().starts_with("WRONGTYPE "));
    let rejected = client.call("DELEX k IFEQ me").await;
    assert_eq!(rejected.expect_error(), "ERR Key should be of string type if conditions are specified");
}

/// Libraries fall back to their scripts only if they get exactly these errors. After any other error they stop trying,
/// and the lock stays held until it expires.
#[tokio::test]
async fn unsupported_conditions_return_errors_of_older_redis() {
    let (server, mut client) = start_and_connect().await;
    client.call("SET k me NX PX 60000").await;
    for line in ["SET k me PX 60000 IFNE you", "SET k me PX 60000 IFDEQ 0123456789abcdef"] {
        assert_eq!(client.call(line).await.expect_error(), "ERR syntax error", "{line}");
    }
    let mut other = RespClient::connect_to(&server).await;
    let unknown = other.call("DELEX k IFNE you").await;
    assert_eq!(unknown.expect_error(), "ERR unknown command 'DELEX', with args beginning with: 'k' 'IFNE' 'you' ");
    assert_eq!(client.call("GET k").await, bulk("me"));
}
