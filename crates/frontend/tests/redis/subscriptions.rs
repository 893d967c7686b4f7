//! Notifications to subscribers when locks become free.

use crate::resp::{RespClient, Value, bulk, ok, start_and_connect};
use crate::server::acquire_request;

fn bulk_array(words: &[&str]) -> Value {
    Value::Array(words.iter().map(|word| bulk(word)).collect())
}

fn subscription_reply(word: &str, channel: Value, count: i64) -> Value {
    Value::Array(vec![bulk(word), channel, Value::Integer(count)])
}

/// Follows the release and wait protocol of Spring's `PUB_SUB_LOCK` lock type.
#[tokio::test]
async fn subscriber_is_notified_of_any_release_or_expiry() {
    let (server, mut client) = start_and_connect().await;
    let mut waiter = RespClient::connect_to(&server).await;
    assert!(matches!(waiter.call("HELLO 3").await, Value::Map(_)));
    let pattern = "spring-channel:*";
    assert_eq!(waiter.call(&format!("PSUBSCRIBE {pattern}")).await, subscription_reply("psubscribe", bulk(pattern), 1));
    let notification = |key: &str| bulk_array(&["pmessage", pattern, &format!("spring-channel:{key}"), key]);

    client.call("SET spring:job me NX PX 60000").await;
    client.call("SET other:job me NX PX 60000").await;
    let unlock = "local owner = redis.call('GET', KEYS[1])
        if owner == ARGV[1] and redis.call('UNLINK', KEYS[1]) == 1 then
            redis.call('PUBLISH', ARGV[2], KEYS[1])
            return true
        end
        return false";
    for key in ["other:job", "spring:job"] {
        assert_eq!(client.eval(unlock, &[key], &["me", "spring-channel:spring:job"]).await, Value::Integer(1));
    }
    assert_eq!(waiter.read_reply().await, notification("spring:job"), "only the subscribed lock");

    client.call("SET spring:short me NX PX 100").await;
    assert_eq!(waiter.read_reply().await, notification("spring:short"), "it expired");
    let granted = server.acquire_now(acquire_request("spring:native", None)).await;
    server.release("spring:native", granted.token).await;
    assert_eq!(waiter.read_reply().await, notification("spring:native"));
    // In RESP3, a subscriber may send other commands.
    assert_eq!(waiter.call("SET spring:job me NX PX 60000").await, ok());
    assert_eq!(waiter.call("PUNSUBSCRIBE").await, subscription_reply("punsubscribe", bulk(pattern), 0));
    assert_eq!(waiter.call("DELEX spring:job IFEQ me").await, Value::Integer(1));
    assert_eq!(waiter.call("PING").await, Value::Status("PONG".into()), "unsubscribed");
}

#[tokio::test]
async fn each_subscription_is_confirmed_with_total_count() {
    let (_server, mut client) = start_and_connect().await;
    assert_eq!(client.call("UNSUBSCRIBE").await, subscription_reply("unsubscribe", Value::Nil, 0));
    assert_eq!(client.call("SUBSCRIBE a-c:a:1 b a-c:a:1").await, subscription_reply("subscribe", bulk("a-c:a:1"), 1));
    assert_eq!(client.read_reply().await, subscription_reply("subscribe", bulk("b"), 2));
    assert_eq!(client.read_reply().await, subscription_reply("subscribe", bulk("a-c:a:1"), 2));
    assert_eq!(client.call("PSUBSCRIBE a*").await, subscription_reply("psubscribe", bulk("a*"), 3));
    // In RESP2, a subscriber is restricted to a few commands.
    for rejected in ["GET a:1", "MULTI", "HELLO 3"] {
        let word = rejected.split(' ').next().unwrap().to_lowercase();
        let start =
            format!("ERR Can't execute '{word}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET ");
        assert!(client.call(rejected).await.expect_error().starts_with(&start), "{rejected}");
    }
    assert_eq!(client.call("PING").await, bulk_array(&["pong", ""]));
    assert_eq!(client.call("PING hi").await, bulk_array(&["pong", "hi"]));
    assert_eq!(client.call("UNSUBSCRIBE b").await, subscription_reply("unsubscribe", bulk("b"), 2));
    assert_eq!(client.call("UNSUBSCRIBE").await, subscription_reply("unsubscribe", bulk("a-c:a:1"), 1));
    assert_eq!(client.call("PUNSUBSCRIBE a* x*").await, subscription_reply("punsubscribe", bulk("a*"), 0));
    assert_eq!(client.read_reply().await, subscription_reply("punsubscribe", bulk("x*"), 0));
    assert_eq!(client.call("SET a:1 me NX PX 60000").await, ok());
    client.call("SUBSCRIBE c").await;
    assert_eq!(client.call("RESET").await, Value::Status("RESET".into()));
    assert_eq!(client.call("GET a:1").await, bulk("me"));
    let many = vec!["c"; 129].join(" ");
    assert!(client.call(&format!("SUBSCRIBE {many}")).await.expect_error().contains("128 channels"));
    assert!(client.call(&format!("SUBSCRIBE {}", "c".repeat(2000))).await.expect_error().contains("1024 bytes"));
    assert_eq!(client.call("GET a:1").await, bulk("me"), "nothing was subscribed");
}

#[tokio::test]
async fn redisson_channel_receives_zero_on_release_and_expiry() {
    let (server, mut client) = start_and_connect().await;
    for (lock, suffix, other) in [("job", "{job}", "job2"), ("a{b}", "a{b}", "b")] {
        let channel = format!("redisson_lock__channel:{suffix}");
        let mut waiter = RespClient::connect_to(&server).await;
        waiter.call(&format!("SUBSCRIBE {channel}")).await;
        let missed = waiter.read_reply().await;
        assert_eq!(missed, bulk_array(&["message", &channel, "0"]), "the release may have preceded a reconnect");
        for key in [other, lock] {
            client.call(&format!("SET {key} me NX PX 60000")).await;
            client.call(&format!("DELEX {key} IFEQ me")).await;
        }
        assert_eq!(waiter.read_reply().await, bulk_array(&["message", &channel, "0"]));
        assert_eq!(waiter.call("PING").await, bulk_array(&["pong", ""]), "only one message");
        client.call(&format!("SET {lock} me NX PX 100")).await;
        assert_eq!(waiter.read_reply().await, bulk_array(&["message", &channel, "0"]));
    }
}

#[tokio::test]
async fn subscriber_is_notified_for_channels_that_it_adds_and_keeps() {
    let (server, mut client) = start_and_connect().await;
    let mut waiter = RespClient::connect_to(&server).await;
    for command in ["SUBSCRIBE a-c:a:1", "SUBSCRIBE a-c:a:2", "SUBSCRIBE a-c:a:3", "UNSUBSCRIBE a-c:a:2"] {
        waiter.call(command).await;
    }
    for key in ["a:1", "a:2", "a:3"] {
        client.call(&format!("SET {key} me NX PX 60000")).await;
        client.call(&format!("DELEX {key} IFEQ me")).await;
    }
    for key in ["a:1", "a:3"] {
        assert_eq!(waiter.read_reply().await, bulk_array(&["message", &format!("a-c:{key}"), key]));
    }
}
