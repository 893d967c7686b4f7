//! `MULTI`/`EXEC` transactions, which are applied completely or not at all.

use std::time::Duration;

use leasehold_frontend::FrontendOptions;

use crate::resp::{RespClient, Value, bulk, encode_line, ok, start_and_connect};
use crate::server::{Server, http_get};

fn queued_reply() -> Value {
    Value::Status("QUEUED".into())
}

const EXECABORT_ERROR: &str = "EXECABORT Transaction discarded because of previous errors.";

/// Sends `MULTI`, these commands and `EXEC` in one write, as libraries do. Returns the replies to the commands and to
/// `EXEC`.
async fn run_transaction(client: &mut RespClient, lines: &[&str]) -> (Vec<Value>, Value) {
    let all = ["MULTI"].iter().chain(lines).chain(&["EXEC"]);
    let bytes: Vec<u8> = all.flat_map(|words| encode_line(words)).collect();
    client.send(&bytes).await;
    assert_eq!(client.read_reply().await, ok());
    let mut replies = Vec::new();
    for _ in lines {
        replies.push(client.read_reply().await);
    }
    (replies, client.read_reply().await)
}

/// Runs a transaction, asserts that all commands were queued, and returns the reply to `EXEC`.
async fn exec_commands(client: &mut RespClient, lines: &[&str]) -> Value {
    let (replies, executed) = run_transaction(client, lines).await;
    assert!(replies.iter().all(|reply| *reply == queued_reply()), "{replies:?}");
    executed
}

#[tokio::test]
async fn discarded_transaction_acquires_nothing() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("MULTI").await, ok());
    assert_eq!(client.call("SET stock worker-1 NX PX 60000").await, queued_reply());
    assert_eq!(RespClient::connect_to(&server).await.call("EXISTS stock").await, Value::Integer(0), "not before EXEC");
    assert_eq!(client.call("DISCARD").await, ok());
    assert_eq!(client.call("GET stock").await, Value::Nil);
    assert_eq!(client.call("DISCARD").await.expect_error(), "ERR DISCARD without MULTI");
    assert_eq!(client.call("EXEC").await.expect_error(), "ERR EXEC without MULTI");
    assert_eq!(client.call("multi").await, ok());
    client.call("SET stock worker-1 NX PX 60000").await;
    drop(client);
    assert_eq!(
        RespClient::connect_to(&server).await.call("EXISTS stock").await,
        Value::Integer(0),
        "not run after a disconnect"
    );
}

#[tokio::test]
async fn transactions_acquire_extend_and_release_locks() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(exec_commands(&mut client, &[]).await, Value::Array(vec![]));
    let taken = exec_commands(&mut client, &["SET k me NX PX 60000", "GET k", "PING", "SELECT 0"]).await;
    assert_eq!(taken, Value::Array(vec![ok(), bulk("me"), Value::Status("PONG".into()), ok()]));
    assert_eq!(
        exec_commands(&mut client, &["SET k you NX PX 60000"]).await,
        Value::Array(vec![Value::Nil]),
        "it is held"
    );
    let one = || Value::Integer(1);
    assert_eq!(exec_commands(&mut client, &["SET k me PX 600000 IFEQ me"]).await, Value::Array(vec![ok()]));
    assert!(client.call("PTTL k").await.expect_integer() > 300_000);
    assert_eq!(
        exec_commands(&mut client, &["DELEX k IFEQ me", "PUBLISH c m"]).await,
        Value::Array(vec![one(), Value::Integer(0)])
    );
    // `SETNX` followed by `EXPIRE` is how clients acquired locks before Redis's `SET` supported `NX`.
    assert_eq!(exec_commands(&mut client, &["SETNX k me", "EXPIRE k 60"]).await, Value::Array(vec![one(), one()]));
    assert_eq!(server.get_lock("k").await.holders[0].owner, "me");
}

#[tokio::test]
async fn scripts_run_in_transactions() {
    let (_server, mut client) = start_and_connect().await;
    let release = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
    let name = client.call_args(&[b"SCRIPT", b"LOAD", release.as_bytes()]).await.expect_text();
    client.call("SET k me NX PX 60000").await;
    let evalsha = |owner: &str| format!("EVALSHA {name} 1 k {owner}");
    assert_eq!(exec_commands(&mut client, &[&evalsha("you")]).await, Value::Array(vec![Value::Integer(0)]));
    assert_eq!(exec_commands(&mut client, &[&evalsha("me")]).await, Value::Array(vec![Value::Integer(1)]));
    assert_eq!(client.call("MULTI").await, ok());
    assert_eq!(
        client.eval("return redis.call('SET', KEYS[1], ARGV[1], 'PX', 60000)", &["k"], &["me"]).await,
        queued_reply()
    );
    assert_eq!(client.call("EXEC").await, Value::Array(vec![ok()]));
    let unknown = "EVALSHA 0123456789012345678901234567890123456789 1 k me";
    let (replies, executed) = run_transaction(&mut client, &[unknown, "SET other me NX PX 60000"]).await;
    assert_eq!(replies[0].expect_error(), "NOSCRIPT No matching script. Please use EVAL.");
    assert_eq!(executed.expect_error(), EXECABORT_ERROR);
    assert_eq!(client.call("EXISTS other").await, Value::Integer(0));
}

#[tokio::test]
async fn rejected_command_aborts_transaction() {
    let (server, mut client) = start_and_connect().await;
    client.call("SET held me NX PX 60000").await;
    for rejected in
        ["GET", "FLUSHALL", "SET k me PX soon", "HSET k f v", "INFO", "AUTH default x", "HELLO 3", "SUBSCRIBE c"]
    {
        let (replies, executed) = run_transaction(&mut client, &["SET k me NX PX 60000", rejected, "PING"]).await;
        assert_eq!((&replies[0], &replies[2]), (&queued_reply(), &queued_reply()));
        let code = if rejected.starts_with("GET") || rejected.starts_with("SET") { "ERR " } else { "LEASEHOLD " };
        assert!(replies[1].expect_error().starts_with(code), "{rejected}: {replies:?}");
        assert_eq!(executed.expect_error(), EXECABORT_ERROR, "{rejected}");
        assert_eq!(client.call("EXISTS k").await, Value::Integer(0), "{rejected}");
    }
    // These commands are queued successfully, and `EXEC` reports why they are rejected.
    for (commands, reason) in [
        (["SET k me NX PX 60000", "DEL held"], "mix"),
        (["SET k me NX PX 60000", "SET held you PX 60000"], "held by another owner"),
        (["PING", "DEL held"], "without comparing its owner"),
        (["PING", "SETNX k me"], "without a TTL"),
        (["PING", "SET k me NX EX 900000"], "ttl_ms: 900000000"),
        (["SET k me NX PX 60000", "EXPIRE k 900000"], "ttl_ms: 900000000"),
    ] {
        let executed = exec_commands(&mut client, &commands).await;
        let error = executed.expect_error();
        assert!(error.starts_with("EXECABORT Transaction discarded because of: ") && error.contains(reason), "{error}");
        assert_eq!(client.call("EXISTS k held").await, Value::Integer(1), "{commands:?}");
    }
    assert_eq!(client.call("MULTI").await, ok());
    assert_eq!(client.call("MULTI").await.expect_error(), "ERR MULTI calls can not be nested");
    assert_eq!(client.call("WATCH k").await.expect_error(), "ERR WATCH inside MULTI is not allowed");
    assert_eq!(client.call("EXEC").await, Value::Array(vec![]), "neither command was queued");
    assert_eq!(client.call("MULTI").await, ok());
    assert_eq!(client.call("RESET").await, Value::Status("RESET".into()));
    assert_eq!(client.call("SET k me NX PX 60000").await, ok());
    let metrics = http_get(server.http_addr, "/metrics").await.body;
    let series = r#"leasehold_calls_total{call="exec",result="refused",api="redis"}"#;
    assert!(metrics.contains(series), "{metrics}");
}

#[tokio::test]
async fn transaction_size_is_limited() {
    let (_server, mut client) = start_and_connect().await;
    let ping = encode_line("PING");
    client.call("MULTI").await;
    client.send(&ping.repeat(512)).await;
    for _ in 0..512 {
        assert_eq!(client.read_reply().await, queued_reply());
    }
    assert!(client.call("PING").await.expect_error().contains("512 commands"));
    assert_eq!(client.call("EXEC").await.expect_error(), EXECABORT_ERROR);
    client.call("MULTI").await;
    let long = "x".repeat(65_536);
    assert!(client.call(&format!("ECHO {long}")).await.expect_error().contains("65536 bytes"));
    assert_eq!(client.call("EXEC").await.expect_error(), EXECABORT_ERROR);
    assert_eq!(client.call("PING").await, Value::Status("PONG".into()));
}

/// Libraries that do not use Lua scripts release a lock by sending `WATCH` and `GET`, comparing the owner locally, and
/// then sending `MULTI`, `DEL` and `EXEC`.
#[tokio::test]
async fn watch_and_get_count_as_owner_check() {
    let (server, mut client) = start_and_connect().await;
    let mut other = RespClient::connect_to(&server).await;
    client.call("SET k me NX PX 60000").await;
    assert_eq!(client.call("WATCH k").await, ok());
    let unread = exec_commands(&mut client, &["DEL k"]).await;
    assert!(unread.expect_error().contains("without comparing its owner"), "{unread:?}");

    client.call("WATCH k").await;
    assert_eq!(client.call("GET k").await, bulk("me"));
    assert_eq!(
        exec_commands(&mut client, &["PEXPIRE k 30000"]).await,
        Value::Array(vec![Value::Integer(1)]),
        "shorter, too"
    );
    client.call("WATCH k").await;
    client.call("GET k").await;
    assert_eq!(exec_commands(&mut client, &["DEL k"]).await, Value::Array(vec![Value::Integer(1)]));

    client.call("SET k me NX PX 60000").await;
    client.call("WATCH k").await;
    client.call("GET k").await;
    assert_eq!(other.call("DELEX k IFEQ me").await, Value::Integer(1));
    assert_eq!(other.call("SET k you NX PX 60000").await, ok());
    assert_eq!(exec_commands(&mut client, &["DEL k"]).await, Value::Nil, "the holder changed");
    assert_eq!(other.call("GET k").await, bulk("you"));
    let not_watched = exec_commands(&mut client, &["DEL k"]).await;
    assert!(
        not_watched.expect_error().contains("without comparing its owner"),
        "a watch ends with EXEC: {not_watched:?}"
    );
}

#[tokio::test]
async fn change_to_watched_key_aborts_transaction_on_other_keys() {
    let (server, mut client) = start_and_connect().await;
    let mut other = RespClient::connect_to(&server).await;
    assert_eq!(client.call("WATCH leader k leader").await, ok());
    assert_eq!(exec_commands(&mut client, &["SET k me NX PX 60000"]).await, Value::Array(vec![ok()]));
    for (command, expected) in
        [("UNWATCH", Value::Array(vec![ok()])), ("PING", Value::Nil), ("DISCARD", Value::Array(vec![ok()]))]
    {
        client.call("DELEX k IFEQ me").await;
        other.call("DELEX leader IFEQ you").await;
        assert_eq!(client.call("WATCH leader").await, ok());
        assert_eq!(other.call("SET leader you NX PX 60000").await, ok());
        if command == "DISCARD" {
            client.call("MULTI").await;
        }
        client.call(command).await;
        assert_eq!(exec_commands(&mut client, &["SET k me NX PX 60000"]).await, expected, "{command}");
    }
    // In RESP2, an aborted `EXEC` returns a null array.
    client.call("WATCH leader").await;
    other.call("DELEX leader IFEQ you").await;
    client.send(b"MULTI\r\nEXEC\r\n").await;
    let mut bytes = [0; 10];
    tokio::io::AsyncReadExt::read_exact(&mut client.stream, &mut bytes).await.unwrap();
    assert_eq!(&bytes, b"+OK\r\n*-1\r\n");
}

#[tokio::test]
async fn failed_watch_aborts_next_transaction() {
    let (_server, mut client) = start_and_connect().await;
    assert!(client.call(&format!("WATCH {}", "k".repeat(600))).await.expect_error().contains("at most 512"));
    assert!(exec_commands(&mut client, &["SET k me NX PX 60000"]).await.expect_error().starts_with("EXECABORT "));
    let many: Vec<String> = (0..129).map(|number| format!("k{number}")).collect();
    assert_eq!(client.call("WATCH k").await, ok());
    assert!(client.call(&format!("WATCH {}", many.join(" "))).await.expect_error().contains("128 keys"));
    assert_eq!(exec_commands(&mut client, &["SET k me NX PX 60000"]).await, Value::Nil);
    assert_eq!(client.call("EXISTS k").await, Value::Integer(0));
}

#[tokio::test]
async fn exec_returns_generic_error_without_quorum() {
    let options = FrontendOptions { default_timeout: Duration::from_millis(200), ..FrontendOptions::default() };
    let server = Server::start_without_quorum(options).await;
    let mut client = RespClient::connect_to(&server).await;
    let executed = exec_commands(&mut client, &["SET k me NX PX 60000"]).await;
    assert!(
        executed.expect_error().starts_with("LEASEHOLD ") && executed.expect_error().contains("leader"),
        "{executed:?}"
    );
    assert!(client.call("WATCH k").await.expect_error().contains("leader"));
    assert_eq!(
        exec_commands(&mut client, &["PING"]).await.expect_error().split(' ').next(),
        Some("LEASEHOLD"),
        "watched keys must be read"
    );
    assert_eq!(exec_commands(&mut client, &["PING"]).await, Value::Array(vec![Value::Status("PONG".into())]));
}

#[tokio::test]
async fn oversized_watch_aborts_next_transaction() {
    let (_server, mut client) = start_and_connect().await;
    let keys: Vec<String> = (0..129).map(|number| format!("k{number}")).collect();
    assert!(client.call(&format!("WATCH {}", keys.join(" "))).await.expect_error().contains("at most 128"));
    assert_eq!(exec_commands(&mut client, &["SET k me NX PX 60000"]).await, Value::Nil);
    assert_eq!(exec_commands(&mut client, &["SET k me NX PX 60000"]).await, Value::Array(vec![ok()]));
}

#[tokio::test]
async fn discard_without_multi_keeps_watched_keys() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("WATCH k").await, ok());
    assert_eq!(client.call("DISCARD").await.expect_error(), "ERR DISCARD without MULTI");
    assert_eq!(RespClient::connect_to(&server).await.call("SET k you NX PX 60000").await, ok());
    assert_eq!(exec_commands(&mut client, &["GET k"]).await, Value::Nil);
}
