//! The signal list of python-redis-lock.

use crate::resp::{RespClient, Value, bulk, encode_line, start_and_connect};

const RELEASE: &str = "redis.call('del', KEYS[2]) redis.call('lpush', KEYS[2], 1) redis.call('expire', KEYS[2], 1)
    return redis.call('delex', KEYS[1], 'ifeq', ARGV[1])";

#[tokio::test]
async fn blpop_returns_once_the_lock_is_released_or_expires() {
    let (server, mut holder) = start_and_connect().await;
    let mut waiter = RespClient::connect_to(&server).await;
    let signal = Value::Array(vec![bulk("lock-signal:job"), bulk("1")]);
    holder.call("SET lock:job me NX PX 600000").await;
    waiter.send(&encode_line("BLPOP lock-signal:job 0")).await;
    assert_eq!(holder.call("BLPOP lock-signal:job 0.1").await, Value::Nil);
    assert_eq!(holder.eval(RELEASE, &["lock:job", "lock-signal:job"], &["me"]).await, Value::Integer(1));
    assert_eq!(waiter.read_reply().await, signal);

    holder.call("SET lock:job me NX PX 200").await;
    assert_eq!(waiter.call("BLPOP lock-signal:job 600").await, signal);
    assert_eq!(waiter.call("EXISTS lock:job").await, Value::Integer(0));
}

#[tokio::test]
async fn other_lists_are_rejected() {
    let (_server, mut client) = start_and_connect().await;
    for line in ["LPUSH queue item", "BLPOP queue 1"] {
        assert!(client.call(line).await.expect_error().contains("keep other lists on Redis"), "{line}");
    }
}
