//! The mapping of key commands to lock operations.

use leasehold_proto::v1;

use crate::resp::{RespClient, Value, bulk, ok, start_and_connect};
use crate::server::{Server, acquire_request, eventually, session_acquire_request, session_id, spawn_waiter};

#[tokio::test]
async fn key_maps_to_lock_and_value_to_owner() {
    let (server, mut client) = start_and_connect().await;
    client.call("CLIENT SETNAME worker-7").await;
    assert_eq!(client.call("SET jobs/1 me NX PX 60000").await, ok());
    let lock = server.get_lock("jobs/1").await;
    let holder = &lock.holders[0];
    assert_eq!(holder.owner, "me");
    let address = client.stream.local_addr().unwrap();
    assert_eq!(holder.metadata, format!("redis {address} worker-7"));

    let mut other = RespClient::connect_to(&server).await;
    assert_eq!(other.call("SET jobs/1 you NX PX 60000").await, Value::Nil);
    assert_eq!(other.call("SETNX jobs/1 you").await, Value::Integer(0));
    assert_eq!(other.call("GET jobs/1").await, bulk("me"));
    assert_eq!(other.call("EXISTS jobs/1 jobs/2").await, Value::Integer(1));
    assert!((1..=60_000).contains(&other.call("PTTL jobs/1").await.expect_integer()));
    assert!((1..=60).contains(&other.call("TTL jobs/1").await.expect_integer()));
    assert_eq!(other.call("PTTL jobs/2").await, Value::Integer(-2));
    assert_eq!(other.call("MGET jobs/1 jobs/2").await, Value::Array(vec![bulk("me"), Value::Nil]));
    assert_eq!(other.call("DEL jobs/2").await, Value::Integer(0), "DEL of a free lock is a no-op");
    server.release("jobs/1", holder.token).await;
    assert_eq!(other.call("GET jobs/1").await, Value::Nil);
    assert_eq!(other.call("SET jobs/1 you NX EX 60").await, ok());
}

#[tokio::test]
async fn ttl_is_set_exactly_and_expires_lock() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SET k me NX PX 60000").await, ok());
    assert_eq!(client.call("PEXPIRE k 3600000").await, Value::Integer(1), "extending needs no owner check");
    assert!(client.call("PTTL k").await.expect_integer() > 3_000_000);
    assert_eq!(client.call("SET k me XX PX 100").await, ok(), "its owner may shorten it");
    assert_eq!(client.call("SET free me XX PX 60000").await, Value::Nil);
    assert_eq!(client.call("PEXPIRE free 60000").await, Value::Integer(0));
    eventually("expired", || server.node.state().list_locks("default", "", None, 1).is_empty()).await;
    assert_eq!(client.call("GET k").await, Value::Nil);
}

#[tokio::test]
async fn pttl_decreases_between_log_entries() {
    let (_server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SET k me NX PX 600000").await, ok());
    // An idle cluster appends an entry only every 750 ms.
    let mut before = client.call("PTTL k").await.expect_integer();
    for _ in 0..100_000 {
        let left = client.call("PTTL k").await.expect_integer();
        if (1..200).contains(&(before - left)) {
            return;
        }
        before = left;
    }
    panic!("TTL never counted down: {before}");
}

#[tokio::test]
async fn set_cannot_change_owner_of_held_lock() {
    let (_server, mut client) = start_and_connect().await;
    client.call("SET k me NX PX 60000").await;
    for rejected in ["SET k you XX PX 60000", "SET k you PX 60000"] {
        assert!(client.call(rejected).await.expect_error().starts_with("LEASEHOLD"), "{rejected}");
    }
    assert_eq!(client.call("GET k").await, bulk("me"));
}

#[tokio::test]
async fn binary_value_is_stored_as_hex_owner() {
    let (server, mut client) = start_and_connect().await;
    let value = [0x00, 0xff, b'\r', b'\n', 0x80, b'a'];
    assert_eq!(client.call_args(&[b"SET", b"k", &value, b"NX", b"PX", b"60000"]).await, ok());
    assert_eq!(server.get_lock("k").await.holders[0].owner, "hex:00ff0d0a8061");
    assert_eq!(client.call("GET k").await, Value::Bulk(value.to_vec()));
    let extend =
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], 90000) end return -7";
    assert_eq!(client.call_args(&[b"EVAL", extend.as_bytes(), b"1", b"k", &value]).await, Value::Integer(1));
    assert_eq!(client.eval(extend, &["k"], &["hex:00ff0d0a8061"]).await, Value::Integer(-7));
}

#[tokio::test]
async fn invalid_key_owner_or_ttl_is_rejected_with_limit() {
    let (_server, mut client) = start_and_connect().await;
    let long = "k".repeat(600);
    for (words, expected) in [
        (vec![b"GET".as_slice(), b"a\xff"], "'a\\xff' is not a valid lock name: it must be UTF-8"),
        (vec![b"SET", b"a\nb", b"v", b"NX", b"PX", b"1000"], "'a\\nb'"),
        (vec![b"GET", b""], "key: must not be empty"),
        (vec![b"GET", long.as_bytes()], "key: must be at most 512 bytes long, not 600"),
        (vec![b"SET", b"k", b"v", b"NX", b"EX", b"900000"], "ttl_ms: 900000000"),
        (vec![b"SET", b"k", long.as_bytes(), b"NX", b"PX", b"1000"], "owner: must be at most 256 bytes long, not 600"),
    ] {
        let rejected = client.call_args(&words).await;
        assert!(
            rejected.expect_error().starts_with("LEASEHOLD ") && rejected.expect_error().contains(expected),
            "{expected}: {rejected:?}"
        );
    }
    assert_eq!(client.call("EXISTS k").await, Value::Integer(0));
    client.call("SET k v NX PX 60000").await;
    assert!(
        client.call("SET k v XX PX 90000000").await.expect_error().contains("ttl_ms: 90000000 is not between 100 and")
    );
    // A TTL below the minimum is raised to the minimum. ShedLock's unlock sets the TTL to the remainder of its
    // `lockAtLeastFor`.
    assert_eq!(client.call("SET k v XX PX 50").await, ok());
    let left = client.call("PTTL k").await.expect_integer();
    assert!((-2..=100).contains(&left), "{left} ms are left");
}

#[tokio::test]
async fn ttl_below_the_minimum_is_rounded_up() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SET k v NX PX 1").await, ok());
    let holder = server.get_lock("k").await.holders.remove(0);
    assert!((50..=101).contains(&holder.left_ms), "{holder:?}");
}

#[tokio::test]
async fn shared_lock_exists_but_get_returns_wrongtype() {
    let (server, mut client) = start_and_connect().await;
    let mut shared = acquire_request("k", None);
    shared.locks[0].mode = v1::Mode::Shared.into();
    server.acquire_now(shared).await;
    assert_eq!(client.call("SET k me NX PX 60000").await, Value::Nil);
    assert_eq!(client.call("EXISTS k").await, Value::Integer(1));
    assert!(client.call("GET k").await.expect_error().starts_with("WRONGTYPE"));
}

#[tokio::test]
async fn lock_reserved_for_multi_lock_waiter_is_not_free() {
    let (server, mut client) = start_and_connect().await;
    server.hold_lock("a").await;
    let mut both = acquire_request("a", Some(30_000));
    both.locks.push(v1::LockRequest { name: "b".into(), ..Default::default() });
    let waiter = spawn_waiter(&server, both).await;
    assert_eq!(client.call("SET b me NX PX 60000").await, Value::Nil);
    waiter.abort();
    eventually("left the queue", || server.queue_length("a") == 0).await;
    assert_eq!(client.call("SET b me NX PX 60000").await, ok());
}

#[tokio::test]
async fn polling_a_held_lock_writes_no_log_entry() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SET k me NX EX 3600").await, ok());
    let mut other = RespClient::connect_to(&server).await;
    let applied = |server: &Server| server.node.state().last_applied().unwrap().index;
    let (before, since) = (applied(&server), server.node.now());
    for _ in 0..200 {
        assert_eq!(other.call("SET k you NX PX 60000").await, Value::Nil);
        assert_eq!(other.call("GET k").await, bulk("me"));
    }
    // While a lease is active, the leader appends a tick at most once every 250 ms.
    let ticks = (server.node.now().0 - since.0) / 250 + 1;
    let entries = applied(&server) - before;
    assert!(entries <= ticks, "{entries} entries, {ticks} of them ticks");
}

#[tokio::test]
async fn pexpire_on_session_lock_is_rejected() {
    let (server, mut client) = start_and_connect().await;
    server.open_session(1).await;
    server.acquire_now(session_acquire_request(1, "k", v1::Mode::Exclusive, None)).await;
    let owner = "session 1";
    assert_eq!(client.call("GET k").await, bulk(owner));
    let rejected = client.call("PEXPIRE k 3600000").await;
    assert!(rejected.expect_error().contains("held under a session"), "{rejected:?}");
    let session = server.node.state().get_session(session_id(1).parse().unwrap());
    assert!(session.is_some());
}
