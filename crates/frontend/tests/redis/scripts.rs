//! Loading, caching and rejection of scripts.

use leasehold_frontend::RedisOptions;

use crate::resp::{RespClient, Value, bulk, ok, start_and_connect, start_server};
use crate::server::http_get;

const RELEASE_SCRIPT: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";

#[tokio::test]
async fn evalsha_returns_noscript_until_script_is_cached() {
    let (server, mut client) = start_and_connect().await;
    client.call("SET k me NX PX 60000").await;
    let digest = leasehold_redis_semantics::sha1(RELEASE_SCRIPT.as_bytes()).to_string();
    let evalsha = format!("EVALSHA {digest} 1 k me");
    assert_eq!(client.call(&evalsha).await.expect_error(), "NOSCRIPT No matching script. Please use EVAL.");
    assert_eq!(client.call(&format!("SCRIPT EXISTS {digest}")).await, Value::Array(vec![Value::Integer(0)]));
    assert_eq!(client.eval(RELEASE_SCRIPT, &["k"], &["you"]).await, Value::Integer(0));
    // The script is now cached for all connections, and its digest is case-insensitive.
    let mut other = RespClient::connect_to(&server).await;
    assert_eq!(other.call(&evalsha.replace(&digest, &digest.to_uppercase())).await, Value::Integer(1));
    assert_eq!(client.call("GET k").await, Value::Nil);
    assert_eq!(client.call("SCRIPT FLUSH").await, ok());
    assert!(client.call(&evalsha).await.expect_error().starts_with("NOSCRIPT"));
    assert_eq!(client.call_args(&[b"SCRIPT", b"LOAD", RELEASE_SCRIPT.as_bytes()]).await, bulk(&digest));
    assert_eq!(
        client.call(&format!("SCRIPT EXISTS {digest} nonsense")).await,
        Value::Array(vec![Value::Integer(1), Value::Integer(0)])
    );
    assert_eq!(client.call(&evalsha).await, Value::Integer(0));
}

/// redis-py loads a script over one connection and calls it over another, which may lead to another node.
#[tokio::test]
async fn redis_py_scripts_are_preloaded() {
    let (_server, mut client) = start_and_connect().await;
    let [release, extend, reacquire] = [
        "c3f8721cbb97f72bc19e972846bd7aaf91901658",
        "a4e8783852e6b949f9ef3a97212805108459a890",
        "1cac51482acf5858da00f6d685d68f886cd6b6b2",
    ];
    client.call("SET k me NX PX 60000").await;
    for (script, args, expected) in [
        (release, "you", 0),
        (extend, "you 1000 0", 0),
        (reacquire, "you 1000", 0),
        (extend, "me 60000 0", 1),
        (extend, "me 50000 1", 1),
        (reacquire, "me 70000", 1),
    ] {
        assert_eq!(client.call(&format!("EVALSHA {script} 1 k {args}")).await, Value::Integer(expected), "{args}");
        let Value::Integer(left_ms) = client.call("PTTL k").await else { panic!("a number") };
        let expected_ms = match args {
            "me 60000 0" => 120_000,
            "me 50000 1" => 50_000,
            "me 70000" => 70_000,
            _ => 60_000,
        };
        assert!((expected_ms - 9_000..=expected_ms).contains(&left_ms), "{args}: {left_ms}");
    }
    // The digests of the scripts in redis-py 8.
    let (extend, reacquire) = ("f335028e570b0f7f958d558097d9857b8dd9b09b", "86adac77e1e4eac7090cbbe12386ad98a2b4124c");
    assert_eq!(client.call(&format!("EVALSHA {extend} 1 k me 60000 1")).await, Value::Integer(1));
    assert!((51_000..=60_000).contains(&client.call("PTTL k").await.expect_integer()));
    assert_eq!(client.call(&format!("EVALSHA {reacquire} 1 k me 90000")).await, Value::Integer(1));
    assert!((81_000..=90_000).contains(&client.call("PTTL k").await.expect_integer()));
    assert_eq!(client.call("SCRIPT FLUSH").await, ok());
    let exists = client.call(&format!("SCRIPT EXISTS {release} {extend} {reacquire}")).await;
    assert_eq!(exists, Value::Array(vec![Value::Integer(1); 3]));
    assert_eq!(client.call(&format!("EVALSHA {release} 1 k me")).await, Value::Integer(1));
    assert_eq!(client.call(&format!("SCRIPT EXISTS {release}")).await, Value::Array(vec![Value::Integer(1)]));
    assert_eq!(client.call("GET k").await, Value::Nil);
}

#[tokio::test]
async fn unsupported_script_is_rejected_without_side_effects() {
    let (server, mut client) = start_and_connect().await;
    let body =
        "redis.call('set', KEYS[1], ARGV[1], 'PX', 60000) redis.call('hset', KEYS[1], 'field', 'hello') return 1";
    let digest = leasehold_redis_semantics::sha1(body.as_bytes()).to_string();
    let rejected = client.eval(body, &["k"], &["me"]).await;
    assert!(
        rejected.expect_error().starts_with("LEASEHOLD") && rejected.expect_error().contains(&digest),
        "{rejected:?}"
    );
    let loaded = client.call_args(&[b"SCRIPT", b"LOAD", b"this is no program"]).await;
    assert!(
        loaded.expect_error().contains(&leasehold_redis_semantics::sha1(b"this is no program").to_string()),
        "{loaded:?}"
    );
    assert_eq!(client.call("EXISTS k").await, Value::Integer(0));
    let metrics = http_get(server.http_addr, "/metrics").await.body;
    assert!(metrics.contains("leasehold_redis_refused_total{kind=\"not_understood\"}"), "{metrics}");
    let series = r#"leasehold_calls_total{call="script",result="refused",api="redis"}"#;
    assert!(metrics.contains(series), "{metrics}");
}

#[tokio::test]
async fn script_cache_evicts_least_recently_used() {
    let server = start_server(RedisOptions { scripts_max: 2, ..RedisOptions::default() }).await;
    let mut client = RespClient::connect_to(&server).await;
    let mut digests = Vec::new();
    for number in 0..2 {
        let body = format!("return {number}");
        digests.push(client.call_args(&[b"SCRIPT", b"LOAD", body.as_bytes()]).await.expect_text());
    }
    assert_eq!(client.call(&format!("EVALSHA {} 0", digests[0])).await, Value::Integer(0));
    digests.push(client.call_args(&[b"SCRIPT", b"LOAD", b"return 2"]).await.expect_text());
    let exists = client.call(&format!("SCRIPT EXISTS {}", digests.join(" "))).await;
    assert_eq!(exists, Value::Array(vec![Value::Integer(1), Value::Integer(0), Value::Integer(1)]));
    assert!(client.call("INFO").await.expect_text().contains("number_of_cached_scripts:2\r\n"));
}

#[tokio::test]
async fn script_cache_is_limited_in_bytes() {
    let server = start_server(RedisOptions { scripts_bytes_max: 20, ..RedisOptions::default() }).await;
    let mut client = RespClient::connect_to(&server).await;
    let first = client.call_args(&[b"SCRIPT", b"LOAD", b"return 111"]).await.expect_text();
    let second = client.call_args(&[b"SCRIPT", b"LOAD", b"return 22222"]).await.expect_text();
    let exists = client.call(&format!("SCRIPT EXISTS {first} {second}")).await;
    assert_eq!(exists, Value::Array(vec![Value::Integer(0), Value::Integer(1)]));
    let body = format!("return {}1", " ".repeat(30));
    assert_eq!(client.eval(&body, &[], &[]).await, Value::Integer(1), "runs, but is not cached");
}
