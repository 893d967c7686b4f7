//! Only database 0 exists. In Redis, applications that select different databases are isolated from each other. Lock
//! commands for another database are therefore rejected, instead of sharing the locks of database 0.

use crate::resp::{RespClient, Value, encode_line, ok, start_and_connect};
use crate::server::http_get;

const WRONG_DATABASE_ERROR: &str = "ERR this connection selected database 3, but only database 0 exists";

#[tokio::test]
async fn lock_commands_are_rejected_after_failed_select() {
    let (server, mut client) = start_and_connect().await;
    // ioredis pipelines both commands and continues after the error.
    let mut bytes = encode_line("SELECT 3");
    bytes.extend(encode_line("SET k other NX PX 60000"));
    client.send(&bytes).await;
    assert_eq!(client.read_reply().await.expect_error(), "ERR DB index is out of range");
    assert!(client.read_reply().await.expect_error().starts_with(WRONG_DATABASE_ERROR));
    let release = "return redis.call('DEL', KEYS[1])";
    for line in ["GET k", "SETNX k me", "EXISTS k", "DELEX k IFEQ me", "WATCH k", "PTTL k"] {
        let rejected = client.call(line).await;
        assert!(
            rejected.expect_error().starts_with(WRONG_DATABASE_ERROR) && rejected.expect_error().contains("database 0"),
            "{line}: {rejected:?}"
        );
    }
    assert!(client.eval(release, &["k"], &[]).await.expect_error().starts_with(WRONG_DATABASE_ERROR));
    assert_eq!(client.call("PING").await, Value::Status("PONG".into()), "pools need PING");
    assert!(client.call("INFO server").await.expect_text().contains("redis_version"), "libraries need INFO");
    assert!(matches!(client.call("HELLO 3").await, Value::Map(_)));
    assert!(client.call("GET k").await.expect_error().starts_with(WRONG_DATABASE_ERROR), "same error under RESP3");
    assert_eq!(RespClient::connect_to(&server).await.call("SET k me NX PX 60000").await, ok(), "nothing was acquired");

    assert_eq!(client.call("SELECT 0").await, ok());
    assert_eq!(client.call("EXISTS k").await, Value::Integer(1));
    assert!(client.call("SELECT -1").await.expect_error().starts_with("ERR DB index"));
    assert!(client.call("EXISTS k").await.expect_error().contains("database -1"));
    assert_eq!(client.call("RESET").await, Value::Status("RESET".into()));
    assert_eq!(client.call("EXISTS k").await, Value::Integer(1));
    let metrics = http_get(server.http_addr, "/metrics").await;
    assert!(metrics.contains("leasehold_redis_refused_total{kind=\"another_database\"}"), "{metrics}");
}

#[tokio::test]
async fn transaction_on_another_database_is_aborted() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("MULTI").await, ok());
    assert_eq!(client.call("SELECT 3").await.expect_error(), "ERR DB index is out of range");
    assert_eq!(client.call("SET k me NX PX 60000").await, Value::Status("QUEUED".into()));
    assert!(client.call("EXEC").await.expect_error().starts_with("EXECABORT "));
    assert_eq!(client.call("EXISTS k").await, Value::Integer(0), "same database");

    client.call("SELECT 3").await;
    assert_eq!(client.call("MULTI").await, ok());
    assert!(client.call("SET k me NX PX 60000").await.expect_error().starts_with(WRONG_DATABASE_ERROR));
    assert!(client.call("EXEC").await.expect_error().starts_with("EXECABORT "));
    assert_eq!(RespClient::connect_to(&server).await.call("EXISTS k").await, Value::Integer(0));
}
