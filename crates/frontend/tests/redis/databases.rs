//! `SELECT`. In Redis, applications that select different databases are isolated from each other. A database is
//! therefore either mapped to a namespace, or its lock commands are rejected.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_frontend::{FrontendOptions, RedisOptions, RedisPassword};
use leasehold_state_machine::{ChangeSetting, HolderSummary, Operation, Outcome, Principal, Role, Setting};

use crate::resp::{RespClient, Value, bulk, encode_line, ok, start_and_connect, start_server};
use crate::server::{Server, eventually, http_get};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

const WRONG_DATABASE_ERROR: &str = "LEASEHOLD this connection selected database 3, so nothing was done";

async fn change_map(server: &Server, change: fn(Setting) -> ChangeSetting, database: u32, namespace: &str) {
    let change = Operation::ChangeSetting(change(Setting::RedisDatabase { database, namespace: namespace.into() }));
    let deadline = deadline_after(Duration::from_secs(30));
    let changed = server.node.submit_as(Some(Principal::ClusterSecret), change, deadline).await.unwrap();
    assert_eq!(changed.into_certain(), Ok(Outcome::Done));
}

fn is_held(server: &Server, namespace: &str, name: &str) -> bool {
    matches!(server.node.state().holder_summary(namespace, name), HolderSummary::Exclusive(_))
}

#[tokio::test]
async fn lock_commands_are_rejected_after_failed_select() {
    let (server, mut client) = start_and_connect().await;
    // ioredis pipelines both commands and continues after the error.
    let mut bytes = encode_line("SELECT 3");
    bytes.extend(encode_line("SET k other NX PX 60000"));
    client.send(&bytes).await;
    assert!(client.read_reply().await.expect_error().contains("`leasehold redis map NUMBER NAMESPACE`"));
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
    let metrics = http_get(server.http_addr, "/metrics").await.body;
    assert!(metrics.contains("leasehold_redis_refused_total{kind=\"another_database\"}"), "{metrics}");
}

#[tokio::test]
async fn transaction_on_another_database_is_aborted() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("MULTI").await, ok());
    assert!(client.call("SELECT 3").await.expect_error().contains("SELECT before MULTI"));
    assert_eq!(client.call("SET k me NX PX 60000").await, Value::Status("QUEUED".into()));
    assert!(client.call("EXEC").await.expect_error().starts_with("EXECABORT "));
    assert_eq!(client.call("EXISTS k").await, Value::Integer(0), "same database");

    client.call("SELECT 3").await;
    assert_eq!(client.call("MULTI").await, ok());
    assert!(client.call("SET k me NX PX 60000").await.expect_error().starts_with(WRONG_DATABASE_ERROR));
    assert!(client.call("EXEC").await.expect_error().starts_with("EXECABORT "));
    assert_eq!(RespClient::connect_to(&server).await.call("EXISTS k").await, Value::Integer(0));
}

#[tokio::test]
async fn mapped_database_stays_selected_until_select_or_reset() {
    let (server, mut client) = start_and_connect().await;
    change_map(&server, ChangeSetting::Set, 3, "orders").await;
    assert_eq!(client.call("SET k zero NX PX 60000").await, ok());
    assert_eq!(client.call("SELECT 3").await, ok());
    assert_eq!(client.call("SET k three NX PX 60000").await, ok());
    assert!(is_held(&server, "orders", "k"));
    assert!(matches!(client.call("HELLO 3 AUTH default any").await, Value::Map(_)));
    assert!(client.call("CLIENT INFO").await.expect_text().contains(" db=3 "));
    for line in ["MULTI", "SELECT 3", "GET k"] {
        client.call(line).await;
    }
    assert_eq!(client.call("EXEC").await, Value::Array(vec![ok(), bulk("three")]));
    for line in ["MULTI", "SELECT 0", "GET k"] {
        client.call(line).await;
    }
    assert!(client.call("EXEC").await.expect_error().starts_with("EXECABORT "));
    for line in ["WATCH free", "SELECT 0", "MULTI", "SET free me NX PX 60000"] {
        client.call(line).await;
    }
    assert_eq!(client.call("EXEC").await, Value::Nil, "the key was watched in another namespace");
    assert_eq!(client.call("GET k").await, bulk("zero"));
    assert_eq!(client.call("SELECT 3").await, ok());
    client.call("RESET").await;
    assert_eq!(client.call("GET k").await, bulk("zero"));
}

#[tokio::test]
async fn select_stays_within_namespaces_of_credential() {
    let passwords = vec![RedisPassword { password: "sesame".into(), user: None, namespace: Some("billing".into()) }];
    let server = start_server(RedisOptions { passwords, ..RedisOptions::default() }).await;
    server.grant_access("worker", "lht_worker", Role::Use, &["default", "ord*"]).await;
    change_map(&server, ChangeSetting::Set, 2, "billing").await;
    change_map(&server, ChangeSetting::Set, 3, "orders").await;
    let mut client = RespClient::connect_to(&server).await;
    for (password, other, own) in [("sesame", 3, 2), ("lht_worker", 2, 3)] {
        assert_eq!(client.call(&format!("AUTH {password}")).await, ok());
        assert!(client.call(&format!("SELECT {other}")).await.expect_error().starts_with("LEASEHOLD DB index"));
        assert_eq!(client.call(&format!("SELECT {own}")).await, ok());
        assert_eq!(client.call("SET k me NX PX 60000").await, ok());
    }
    assert!(is_held(&server, "billing", "k") && is_held(&server, "orders", "k"));
    assert_eq!(client.call("AUTH sesame").await, ok());
    assert!(client.call("GET k").await.expect_error().starts_with(WRONG_DATABASE_ERROR));
}

#[tokio::test]
async fn lagging_node_grants_no_lock_under_outdated_mapping() {
    let cluster = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let leader = &cluster.leader.server;
    let mut client = RespClient::connect_to(&cluster.follower.server).await;
    cluster.follower.link.send_replace(LinkState::Slow);
    change_map(leader, ChangeSetting::Set, 3, "old").await;
    assert_eq!(client.call("SELECT 3").await, ok());
    change_map(leader, ChangeSetting::Remove, 3, "old").await;
    change_map(leader, ChangeSetting::Set, 3, "new").await;
    for line in ["SET k me NX PX 600000", "GET k", "WATCH k", "SUBSCRIBE c"] {
        assert!(client.call(line).await.expect_error().contains("`leasehold redis map 3 old`"), "{line}");
    }
    eventually("the undelivered grant is released", || !is_held(leader, "old", "k")).await;
    assert_eq!(client.call("SELECT 3").await, ok());
    let calls = async {
        assert_eq!(client.call("SELECT 3").await, ok());
        assert_eq!(client.call("SET k me NX PX 60000").await, ok());
    };
    cluster.assert_no_read_barriers("a repeated SELECT and an acquire", calls).await;
    assert!(is_held(leader, "new", "k"));
}

#[tokio::test]
async fn subscriptions_move_with_select_and_auth() {
    let (server, mut previous) = start_and_connect().await;
    change_map(&server, ChangeSetting::Set, 3, "orders").await;
    server.grant_access("billing", "lht_billing", Role::Use, &["billing"]).await;
    for change in ["SELECT 3", "AUTH lht_billing"] {
        let (mut waiter, mut holder) = (RespClient::connect_to(&server).await, RespClient::connect_to(&server).await);
        waiter.call("HELLO 3").await;
        waiter.call("PSUBSCRIBE a-c:*").await;
        assert_eq!((waiter.call(change).await, holder.call(change).await), (ok(), ok()));
        for (client, key) in [(&mut previous, "a:old"), (&mut holder, "a:new")] {
            client.call(&format!("SET {key} me NX PX 60000")).await;
            assert_eq!(client.call(&format!("DELEX {key} IFEQ me")).await, Value::Integer(1));
        }
        let message = ["pmessage", "a-c:*", "a-c:a:new", "a:new"].map(bulk);
        assert_eq!(waiter.read_reply().await, Value::Array(message.into()), "{change}");
    }
}
