//! Reentrant locks with hold counts and unlock latches, as Redisson uses them.

use futures_util::future::join_all;
use leasehold_frontend::FrontendOptions;

use crate::resp::{RespClient, Value, bulk, encode_request, start_and_connect};
use crate::server::{acquire_request, eventually};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

pub(crate) const LOCK: &str = "local key, owner = KEYS[1], ARGV[1]
    if redis.call('exists', key) > redis.call('hexists', key, owner) then return 0 end
    local count = redis.call('hincrby', key, owner, 1)
    redis.call('pexpire', key, 60000)
    return count";
/// Returns the remaining count.
pub(crate) const UNLOCK: &str = "local key, latch, owner = KEYS[1], KEYS[2], ARGV[1]
    local count = tonumber(redis.call('get', latch))
    if count or redis.call('hexists', key, owner) == 0 then return count end
    count = redis.call('hincrby', key, owner, -1)
    if count == 0 then redis.call('del', key) end
    redis.call('set', latch, count, 'px', 60000)
    return count";
const RENEW_ALL: &str = "for _, key in ipairs(KEYS) do
        if redis.call('hexists', key, ARGV[1]) == 1 then redis.call('pexpire', key, 600000) end
    end
    return 1";

async fn lock(client: &mut RespClient, key: &str, owner: &str) -> i64 {
    client.eval(LOCK, &[key], &[owner]).await.expect_integer()
}

pub(crate) fn latch(key: &str, request: usize) -> String {
    format!("redisson_unlock_latch:{{{key}}}:{request}")
}

async fn unlock(client: &mut RespClient, key: &str, request: usize) -> Value {
    client.eval(UNLOCK, &[key, &latch(key, request)], &["me"]).await
}

#[tokio::test]
async fn retried_unlock_counts_once_even_after_its_latch_is_deleted() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!([lock(&mut client, "k", "me").await, lock(&mut client, "k", "me").await], [1, 2]);
    for _ in 0..2 {
        assert_eq!(unlock(&mut client, "k", 1).await, Value::Integer(1));
    }
    assert_eq!(client.call(&format!("DEL {}", latch("k", 1))).await, Value::Integer(1));
    assert_eq!(client.call(&format!("GET {}", latch("k", 1))).await, Value::Nil);
    assert!(unlock(&mut client, "k", 1).await.expect_error().contains("has taken effect before"));
    assert_eq!(server.get_lock("k").await.holders[0].value, b"hold-count=1");
    assert_eq!(lock(&mut client, "k", "you").await, 0);

    assert_eq!(unlock(&mut client, "k", 2).await, Value::Integer(0));
    assert_eq!(lock(&mut client, "k", "me").await, 1);
    assert_eq!(unlock(&mut client, "k", 2).await, Value::Integer(0));
    assert_eq!(client.call("HGET k me").await, bulk("1"), "the retry spared the new grant");
}

#[tokio::test]
async fn reentry_renews_the_lease_to_its_ttl() {
    let (_server, mut client) = start_and_connect().await;
    assert_eq!(lock(&mut client, "k", "me").await, 1);
    assert_eq!(client.eval(&LOCK.replace("60000", "3600000"), &["k"], &["me"]).await, Value::Integer(2));
    let ttl_ms = client.call("PTTL k").await.expect_integer();
    assert!(ttl_ms > 60_000, "{ttl_ms} ms left");
}

/// Redisson's owners differ only in the thread id at their end.
#[tokio::test]
async fn only_the_exact_owner_reenters_or_unlocks() {
    let (_server, mut client) = start_and_connect().await;
    assert_eq!(lock(&mut client, "k", "client:12").await, 1);
    for owner in ["client:13", "client:1", "client:123", "CLIENT:12"] {
        assert_eq!(lock(&mut client, "k", owner).await, 0, "{owner}");
        assert_eq!(client.eval(UNLOCK, &["k", &latch("k", 1)], &[owner]).await, Value::Nil, "{owner}");
    }
    assert_eq!(client.call("HGET k client:12").await, bulk("1"));
}

#[tokio::test]
async fn lock_named_like_a_latch_keeps_its_owner_check() {
    let (server, mut client) = start_and_connect().await;
    server.acquire_now(acquire_request(&latch("k", 1), None)).await;
    assert!(client.call(&format!("DEL {}", latch("k", 1))).await.expect_error().contains("del-without-owner-check"));
}

#[tokio::test]
async fn hash_is_only_a_view_of_one_lock() {
    let (server, mut client) = start_and_connect().await;
    server.acquire_now(acquire_request("native", None)).await;
    assert_eq!(lock(&mut client, "native", "me").await, 0);
    lock(&mut client, "k", "me").await;
    assert!(client.call("HINCRBY k you 1").await.expect_error().contains("only one"));
    assert!(client.call("HINCRBY free me 1").await.expect_error().contains("without a TTL"));
    assert!(client.eval(UNLOCK, &["k", "not-a-latch"], &["me"]).await.expect_error().contains("separate commands"));
    assert_eq!(client.call("HGET k me").await, bulk("1"));
}

#[tokio::test]
async fn concurrent_reentries_through_two_nodes_are_all_counted() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let servers = [&nodes.leader.server, &nodes.follower.server].repeat(4);
    let mut clients = join_all(servers.into_iter().map(RespClient::connect_to)).await;
    let mut counts = join_all(clients.iter_mut().map(|client| lock(client, "k", "me"))).await;
    counts.sort_unstable();
    assert_eq!(counts, [1, 2, 3, 4, 5, 6, 7, 8]);
}

#[tokio::test]
async fn resent_reentry_and_unlock_take_effect_once() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let mut client = RespClient::connect_to(&nodes.follower.server).await;
    lock(&mut client, "k", "me").await;
    let version =
        || nodes.leader.server.node.state().get_lock("default", "k")?.holders.first().map(|held| held.version);
    for (request, (script, count)) in [(LOCK, 2), (UNLOCK, 1), (UNLOCK, 0)].into_iter().enumerate() {
        assert_eq!(client.call("HEXISTS k me").await, Value::Integer(1));
        let before = version();
        nodes.leader.link.send_replace(LinkState::DropsOutcomes);
        client.send(&encode_request(&["EVAL", script, "2", "k", &latch("k", request), "me"].map(str::as_bytes))).await;
        eventually("applied", || version() != before).await;
        nodes.leader.link.send_replace(LinkState::Healthy);
        assert_eq!(client.read_reply().await, Value::Integer(count));
    }
}

#[tokio::test]
async fn watchdog_renews_a_lock_while_others_in_its_batch_change_hands() {
    let (server, mut client) = start_and_connect().await;
    let keys = ["long", "a", "b", "c", "d", "e", "f"];
    lock(&mut client, "long", "me").await;
    let churn = join_all(keys[1..].iter().map(async |key| {
        let mut client = RespClient::connect_to(&server).await;
        for request in 0..usize::MAX {
            lock(&mut client, key, "me").await;
            unlock(&mut client, key, request).await;
        }
    }));
    let renewals = async {
        for _ in 0..20 {
            assert_eq!(client.eval(RENEW_ALL, &keys, &["me"]).await, Value::Integer(1));
        }
    };
    tokio::select! {
        _ = churn => unreachable!(),
        () = renewals => assert!(client.call("PTTL long").await.expect_integer() > 60_000),
    }
}
