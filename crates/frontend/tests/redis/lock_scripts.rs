//! Single-key and multi-key scripts, written for these tests and modeled on those of lock libraries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use leasehold_consensus::runtime;

use crate::resp::{RespClient, Value, bulk, ok, start_and_connect};
use crate::server::{eventually, with_timeout};

const RELEASE_SCRIPT: &str = "
    local owner = redis.call('GET', KEYS[1])
    if owner == false then return -1 end
    if owner ~= ARGV[1] then return -2 end
    return redis.call('DEL', KEYS[1])";
const EXTEND_SCRIPT: &str = "
    if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
    return redis.call('pexpire', KEYS[1], ARGV[2])";
const ADD_TTL_SCRIPT: &str = "
    if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
    local left = redis.call('pttl', KEYS[1])
    if left < 0 then return 0 end
    redis.call('pexpire', KEYS[1], left + ARGV[2])
    return 1";
const ACQUIRE_ALL_SCRIPT: &str = "
    for i, key in ipairs(KEYS) do
        if redis.call('exists', key) == 1 then return 0 end
    end
    for i, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', ARGV[2]) end
    return #KEYS";
const EXTEND_ALL_SCRIPT: &str = "
    for i, key in ipairs(KEYS) do
        if redis.call('get', key) ~= ARGV[1] then return 0 end
    end
    for i, key in ipairs(KEYS) do redis.call('pexpire', key, ARGV[2]) end
    return #KEYS";
const RELEASE_OWNED_SCRIPT: &str = "
    local gone = 0
    for i, key in ipairs(KEYS) do
        if redis.call('get', key) == ARGV[1] then
            redis.pcall('del', key)
            gone = gone + 1
        end
    end
    return gone";

#[tokio::test]
async fn release_script_checks_owner() {
    let (_server, mut client) = start_and_connect().await;
    assert_eq!(client.eval(RELEASE_SCRIPT, &["k"], &["me"]).await, Value::Integer(-1));
    client.call("SET k me NX PX 60000").await;
    assert_eq!(client.eval(RELEASE_SCRIPT, &["k"], &["you"]).await, Value::Integer(-2));
    assert_eq!(client.call("GET k").await, bulk("me"));
    assert_eq!(client.eval(RELEASE_SCRIPT, &["k"], &["me"]).await, Value::Integer(1));
    assert_eq!(client.call("EXISTS k").await, Value::Integer(0));
}

#[tokio::test]
async fn extend_scripts_set_or_add_ttl() {
    let (_server, mut client) = start_and_connect().await;
    client.call("SET k me NX PX 60000").await;
    assert_eq!(client.eval(EXTEND_SCRIPT, &["k"], &["you", "600000"]).await, Value::Integer(0));
    assert_eq!(client.eval(EXTEND_SCRIPT, &["k"], &["me", "600000"]).await, Value::Integer(1));
    assert!((300_000..=600_000).contains(&client.call("PTTL k").await.expect_integer()));
    assert_eq!(client.eval(ADD_TTL_SCRIPT, &["k"], &["me", "600000"]).await, Value::Integer(1));
    assert!((700_000..=1_200_000).contains(&client.call("PTTL k").await.expect_integer()));
    assert_eq!(
        client.eval(EXTEND_SCRIPT, &["k"], &["me", "90000"]).await,
        Value::Integer(1),
        "an owner may shorten it"
    );
    assert!((1..=90_000).contains(&client.call("PTTL k").await.expect_integer()));
}

#[tokio::test]
async fn multi_key_scripts_acquire_extend_and_release() {
    let (server, mut client) = start_and_connect().await;
    client.call("SET b you NX PX 60000").await;
    assert_eq!(client.eval(ACQUIRE_ALL_SCRIPT, &["a", "b", "c"], &["me", "60000"]).await, Value::Integer(0));
    assert_eq!(client.call("EXISTS a b c").await, Value::Integer(1), "all or nothing");
    assert_eq!(client.eval(RELEASE_SCRIPT, &["b"], &["you"]).await, Value::Integer(1));
    assert_eq!(client.eval(ACQUIRE_ALL_SCRIPT, &["a", "b", "c"], &["me", "60000"]).await, Value::Integer(3));
    let leases: Vec<_> = [server.get_lock("a").await, server.get_lock("b").await, server.get_lock("c").await]
        .map(|lock| lock.holders[0].lease.clone())
        .into();
    assert!(leases.iter().all(|lease| *lease == leases[0]), "one shared lease: {leases:?}");
    assert_eq!(client.eval(EXTEND_ALL_SCRIPT, &["c", "a", "b"], &["me", "600000"]).await, Value::Integer(3));
    assert!(client.call("PTTL b").await.expect_integer() > 300_000);

    let partly = client.eval(EXTEND_ALL_SCRIPT, &["a", "b"], &["me", "600000"]).await;
    assert!(partly.expect_error().contains("acquired as one of 3 locks"), "{partly:?}");
    assert_eq!(client.eval(RELEASE_OWNED_SCRIPT, &["c", "b"], &["me"]).await, Value::Integer(2));
    assert_eq!(
        client.eval(EXTEND_ALL_SCRIPT, &["a"], &["me", "700000"]).await,
        Value::Integer(1),
        "the only lock left"
    );
    client.call("SET b you NX PX 60000").await;
    assert_eq!(client.eval(RELEASE_OWNED_SCRIPT, &["a", "b", "c"], &["me"]).await, Value::Integer(1));
    assert_eq!(client.call("GET b").await, bulk("you"));
}

#[tokio::test]
async fn duplicate_key_refers_to_one_lock() {
    let (_server, mut client) = start_and_connect().await;
    client.call("SET a me NX PX 60000").await;
    assert_eq!(client.eval(EXTEND_ALL_SCRIPT, &["a", "a"], &["me", "600000"]).await, Value::Integer(2));
    assert!(client.call("PTTL a").await.expect_integer() > 300_000);
    let released = client.eval(RELEASE_OWNED_SCRIPT, &["a", "a"], &["me"]).await;
    assert_eq!(released, Value::Integer(1), "a duplicate key counts once");
}

/// Acquires and releases a lock `rounds` times, and checks mutual exclusion.
async fn contend_for_lock(mut client: RespClient, owner: String, in_critical_section: Arc<AtomicBool>, rounds: usize) {
    for _ in 0..rounds {
        while client.call(&format!("SET contended {owner} NX PX 600000")).await != ok() {
            tokio::task::yield_now().await;
        }
        assert!(!in_critical_section.swap(true, Ordering::SeqCst), "two holders");
        tokio::task::yield_now().await;
        in_critical_section.store(false, Ordering::SeqCst);
        assert_eq!(client.eval(RELEASE_SCRIPT, &["contended"], &[&owner]).await, Value::Integer(1));
    }
}

#[tokio::test]
async fn polling_clients_are_mutually_exclusive() {
    let (server, _) = start_and_connect().await;
    let (in_critical_section, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let mut tasks = Vec::new();
    for number in 0..6 {
        let (client, in_critical_section, done) =
            (RespClient::connect_to(&server).await, Arc::clone(&in_critical_section), Arc::clone(&done));
        tasks.push(runtime::spawn(async move {
            contend_for_lock(client, format!("client-{number}"), in_critical_section, 15).await;
            done.fetch_add(1, Ordering::SeqCst);
        }));
    }
    for task in tasks {
        with_timeout(task).await.unwrap();
    }
    assert_eq!(done.load(Ordering::SeqCst), 6);
    eventually("free", || server.node.state().list_locks("default", "contended", None, 1).is_empty()).await;
}
