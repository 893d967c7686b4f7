//! A stopping node moves its clients to other nodes, and replies to every command that it executes.

use leasehold_consensus::RedisNodeState;
use leasehold_frontend::FrontendOptions;

use crate::resp::{RespClient, Value, bulk, encode_line, ok, start_and_connect};
use crate::server::with_timeout;
use crate::three_nodes::ThreeNodeCluster;

const ACQUIRE: &str = "return redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', 60000)";
const REDISSON_OWNER: &str = "0b1f4c2e-7a55-4d0b-9c1e-3f6a8d2b5e70:42";

/// One client stays for the whole drain.
#[tokio::test]
async fn each_library_gets_the_reply_that_it_retries() {
    let cluster = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (server, other) = (&cluster.follower.server, &cluster.leader.server);
    let connect = || RespClient::connect_to(server);
    let (mut redisson, mut go_redis, mut lettuce) = tokio::join!(connect(), connect(), connect());
    let (mut pooled_redisson, mut unnamed) = tokio::join!(connect(), connect());
    assert_eq!(go_redis.call("CLIENT SETINFO LIB-NAME go-redis(,go1.24)").await, ok());
    assert_eq!(pooled_redisson.eval(ACQUIRE, &["before"], &[REDISSON_OWNER]).await, ok());

    let (mut ioredis, mut redis_py) = tokio::join!(connect(), connect());
    assert_eq!(ioredis.call("CLIENT SETINFO LIB-NAME ioredis").await, ok());
    assert_eq!(redis_py.call("CLIENT SETINFO LIB-NAME redis-py").await, ok());
    // Lettuce gets the longest time to move, which keeps the drain going on a slow machine.
    assert_eq!(lettuce.call("CLIENT SETINFO LIB-NAME Lettuce").await, ok());
    assert_eq!(lettuce.call("GET a").await, Value::Nil);

    server.stop.cancel();
    with_timeout(Box::pin(async {
        while other.node.redis_nodes().await[&server.node.id()] != RedisNodeState::NotListening {}
    }))
    .await;
    assert!(redisson.eval(ACQUIRE, &["a"], &[REDISSON_OWNER]).await.expect_error().starts_with("TRYAGAIN"));
    assert!(redisson.is_closed().await && pooled_redisson.is_closed().await);
    for client in [&mut go_redis, &mut ioredis] {
        client.send(&encode_line("SET c me NX PX 60000")).await;
        assert!(client.is_closed().await);
    }
    assert_eq!(redis_py.call("GET a").await, Value::Nil);
    assert!(redis_py.is_closed().await);
    assert_eq!(unnamed.eval(ACQUIRE, &["b"], &["me"]).await, ok());
    assert_eq!(lettuce.call("GET b").await, bulk("me"));
    assert!(lettuce.is_closed().await, "a client that stays is disconnected in the end");
    let holders = RespClient::connect_to(other).await.call("MGET a b c").await;
    assert_eq!(holders, Value::Array(vec![Value::Nil, bulk("me"), Value::Nil]));
}

#[tokio::test]
async fn received_commands_get_their_replies() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SET lock:a me NX PX 60000").await, ok());
    client.send(&["PING", "BLPOP lock-signal:a 0", "GET lock:a"].map(encode_line).concat()).await;
    // This reply is flushed once the next command blocks.
    assert_eq!(client.read_reply().await, Value::Status("PONG".into()));
    server.stop.cancel();
    assert_eq!(client.read_reply().await, Value::Array(vec![bulk("lock-signal:a"), bulk("1")]));
    assert_eq!(client.read_reply().await, bulk("me"));
    assert!(client.is_closed().await);
}
