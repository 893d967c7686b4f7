//! Fencing tokens through `LEASEHOLD.TOKEN` and `INCR`.

use crate::resp::{Value, bulk, ok, start_and_connect};
use crate::server::Server;

/// Increments first, so the token does not exist yet.
const FENCED_LOCK: &str = "local token = redis.call('incr', KEYS[2])
    if redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', 60000) then return token end
    if redis.call('get', KEYS[1]) ~= ARGV[1] then return nil end
    redis.call('pexpire', KEYS[1], 60000)
    return token";

async fn token_of(server: &Server, name: &str) -> Value {
    Value::Integer(server.get_lock(name).await.holders[0].token.try_into().unwrap())
}

#[tokio::test]
async fn token_is_returned_only_to_the_holder() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("LEASEHOLD.TOKEN k me").await, Value::Nil);
    let mut replies = Vec::new();
    for owner in ["me", "you"] {
        client.call("MULTI").await;
        client.call(&format!("SET k {owner} NX PX 60000")).await;
        client.call(&format!("leasehold.token k {owner}")).await;
        replies.push(client.call("EXEC").await);
    }
    let token = token_of(&server, "k").await;
    assert_eq!(replies, [vec![ok(), token.clone()], vec![Value::Nil, Value::Nil]].map(Value::Array));
    assert_eq!(client.call("LEASEHOLD.TOKEN k me").await, token);
}

#[tokio::test]
async fn script_returns_the_token_of_each_lock() {
    let (server, mut client) = start_and_connect().await;
    let script = "local tokens = {}
        for i, key in ipairs(KEYS) do
            redis.call('set', key, ARGV[1], 'px', 60000)
            tokens[i] = redis.call('leasehold.token', key, ARGV[1])
        end
        return tokens";
    let reply = client.eval(script, &["b", "b", "a"], &["me"]).await;
    let (a, b) = (token_of(&server, "a").await, token_of(&server, "b").await);
    assert_eq!(reply, Value::Array(vec![b.clone(), b, a]));
}

#[tokio::test]
async fn incr_returns_the_token_on_acquire_and_reentry() {
    let (server, mut client) = start_and_connect().await;
    let keys = ["k", "redisson_lock_token:{k}"];
    let token = client.eval(FENCED_LOCK, &keys, &["me"]).await;
    assert_eq!(token, token_of(&server, "k").await);
    assert_eq!(client.eval(FENCED_LOCK, &keys, &["me"]).await, token);
    assert_eq!(client.eval(FENCED_LOCK, &keys, &["you"]).await, Value::Nil);
    client.call("DELEX k IFEQ me").await;
    assert_eq!(client.call("GET redisson_lock_token:{k}").await, bulk(&token.expect_integer().to_string()));
    for line in ["MULTI", "SET k you NX PX 60000", "INCRBY fence 1"] {
        client.call(line).await;
    }
    assert_eq!(client.call("EXEC").await, Value::Array(vec![ok(), token_of(&server, "k").await]));
}

#[tokio::test]
async fn incr_is_rejected_unless_exactly_one_lock_is_entered() {
    let (_server, mut client) = start_and_connect().await;
    client.call("SET k successor NX PX 60000").await;
    assert!(client.call("INCR fence").await.expect_error().contains("LEASEHOLD.TOKEN"));
    for before in [
        "redis.call('set', 'k', 'me', 'nx', 'px', 60000)",
        "redis.call('pexpire', 'k', 600000)",
        "redis.call('set', 'k', redis.call('get', 'k'), 'px', 600000)",
        "redis.call('psetex', 'a', 60000, 'me') redis.call('psetex', 'b', 60000, 'me')",
        "redis.call('psetex', 'a', 60000, 'me') redis.call('del', 'a')",
    ] {
        let script = format!("{before} return redis.call('incr', 'fence')");
        let reply = client.eval(&script, &["k", "a", "b", "fence"], &[]).await;
        assert!(reply.expect_error().contains("exactly one lock"), "{before}: {reply:?}");
    }
    assert_eq!(client.call("EXISTS a b fence").await, Value::Integer(0));
}

#[tokio::test]
async fn script_that_computes_with_a_token_has_no_effect() {
    let (_server, mut client) = start_and_connect().await;
    for usage in [
        "tostring(t)",
        "t + 0",
        "-t",
        "t .. ''",
        "t > 0",
        "t == 1",
        "string.format('%d', t)",
        "math.max(1, t)",
        "ARGV[t]",
        "{[t] = 1}",
        "tonumber(t) + 1",
        "redis.pcall('pexpire', 'k', t)",
        "redis.call('get', 'fence')",
    ] {
        let script =
            format!("redis.call('psetex', 'k', 60000, 'me') local t = redis.call('incr', 'fence') return {usage}");
        let reply = client.eval(&script, &["k", "fence"], &[]).await;
        assert!(reply.expect_error().contains(" return "), "{usage}: {reply:?}");
    }
    assert_eq!(client.call("EXISTS k").await, Value::Integer(0));
}
