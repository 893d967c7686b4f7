//! Operations that Redis allows but that make a lock unsafe. Each is either rejected, or executed and logged.

use std::time::Duration;

use leasehold_frontend::{DelWithoutOwnerCheck, RedisOptions, RedisPassword, SetWithoutTtl};
use tracing_subscriber::filter::LevelFilter;

use crate::log_capture::LogCapture;
use crate::resp::{RespClient, Value, ok, start_and_connect, start_server};
use crate::server::http_get;

#[tokio::test]
async fn missing_ttl_or_owner_check_is_rejected_by_default() {
    let (server, mut client) = start_and_connect().await;
    for words in ["SET k me NX", "SETNX k me"] {
        let rejected = client.call(words).await;
        assert!(rejected.expect_error().contains("set-without-ttl"), "{words}: {rejected:?}");
    }
    assert_eq!(client.call("SET k me NX PX 600000").await, ok());
    for words in ["DEL k", "UNLINK k", "PEXPIRE k 1000", "EXPIRE k 1"] {
        let rejected = client.call(words).await;
        assert!(rejected.expect_error().contains("del-without-owner-check"), "{words}: {rejected:?}");
    }
    assert!(client.call("PTTL k").await.expect_integer() > 300_000);
    assert_eq!(client.call("SET k you NX").await, Value::Nil, "a held lock returns nil even without a TTL");
    let metrics = http_get(server.http_addr, "/metrics").await.body;
    for kind in ["set_without_ttl", "del_without_owner_check", "expire_without_owner_check"] {
        assert!(metrics.contains(&format!("leasehold_redis_refused_total{{kind=\"{kind}\"}}")), "{metrics}");
    }
}

#[tokio::test]
async fn allowed_unsafe_commands_are_executed_counted_and_audited() {
    let log = LogCapture::install(LevelFilter::WARN);
    let passwords =
        vec![RedisPassword { password: "p".into(), user: Some("ann".into()), namespace: Some("ns".into()) }];
    let server = start_server(RedisOptions {
        passwords,
        set_without_ttl: SetWithoutTtl::Allow,
        del_without_owner_check: DelWithoutOwnerCheck::Allow,
        ..RedisOptions::default()
    })
    .await;
    let mut client = RespClient::connect_to(&server).await;
    client.call("AUTH ann p").await;
    assert_eq!(client.call("SET allowed me NX").await, ok());
    let left = client.call("PTTL allowed").await.expect_integer();
    assert!((80_000_000..=86_400_000).contains(&left), "expected the max TTL: {left}");
    assert_eq!(client.call("PEXPIRE allowed 60000").await, Value::Integer(1));
    assert_eq!(client.call("DEL allowed").await, Value::Integer(1));
    assert_eq!(client.call("DEL allowed").await, Value::Integer(0));
    let audit_lines = log.audit_lines("allowed");
    assert_eq!(audit_lines.len(), 3, "{audit_lines:?}");
    let peer = client.stream.local_addr().unwrap();
    for (line, what) in
        audit_lines.iter().zip(["set_without_ttl", "expire_without_owner_check", "del_without_owner_check"])
    {
        assert!(line.contains("WARN") && line.contains(&format!("operation=\"{what}\"")), "{line}");
        for field in [
            "api=\"redis\"".to_owned(),
            "namespace=ns".to_owned(),
            "owner=\"me\"".to_owned(),
            "user=ann".to_owned(),
            format!("peer={peer}"),
            "token=".to_owned(),
        ] {
            assert!(line.contains(&field), "no {field} in {line}");
        }
    }
    let metrics = http_get(server.http_addr, "/metrics").await.body;
    let labels = r#"{operation="del_without_owner_check"}"#;
    assert!(metrics.contains(&format!("leasehold_redis_unchecked_total{labels}")), "{metrics}");
}

#[tokio::test]
async fn cap_policy_sets_ttl_of_locks_without_one() {
    let log = LogCapture::install(LevelFilter::WARN);
    let cap = Duration::from_secs(90);
    let server =
        start_server(RedisOptions { set_without_ttl: SetWithoutTtl::Cap(cap), ..RedisOptions::default() }).await;
    let mut client = RespClient::connect_to(&server).await;
    assert_eq!(client.call("SETNX capped me").await, Value::Integer(1));
    assert!((1..=90_000).contains(&client.call("PTTL capped").await.expect_integer()));
    assert_eq!(log.audit_lines("capped").len(), 1);
    assert_eq!(client.call("SET ended me NX PX 60000").await, ok());
    assert!(log.audit_lines("ended").is_empty(), "an ordinary lock is not audited");
}

/// Modeled on Laravel's lock refresh script.
const REFRESH_SCRIPT: &str = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
    if tonumber(ARGV[2]) > 0 then return redis.call('expire', KEYS[1], ARGV[2]) end
    redis.call('persist', KEYS[1])
    return 1";

#[tokio::test]
async fn persist_is_rejected_by_default() {
    let (_server, mut client) = start_and_connect().await;
    assert_eq!(client.call("PERSIST k").await, Value::Integer(0));
    assert_eq!(client.call("SETEX k 60 me").await, ok());
    let plain = client.call("PERSIST k").await;
    let in_script = client.eval(REFRESH_SCRIPT, &["k"], &["me", "0"]).await;
    for rejected in [plain, in_script] {
        assert!(rejected.expect_error().contains("set-without-ttl"), "{rejected:?}");
    }
    assert!((1..=60_000).contains(&client.call("PTTL k").await.expect_integer()));
    assert_eq!(
        client.eval(REFRESH_SCRIPT, &["k"], &["me", "600"]).await,
        Value::Integer(1),
        "the policy does not apply"
    );
    assert!(client.call("PTTL k").await.expect_integer() > 300_000);
}

#[tokio::test]
async fn persist_sets_ttl_from_policy() {
    let log = LogCapture::install(LevelFilter::WARN);
    let start = |set_without_ttl| start_server(RedisOptions { set_without_ttl, ..RedisOptions::default() });
    let server = start(SetWithoutTtl::Allow).await;
    let mut client = RespClient::connect_to(&server).await;
    assert_eq!(client.call("PSETEX persisted 60000 me").await, ok());
    assert_eq!(client.call("PERSIST persisted").await, Value::Integer(1));
    assert!((80_000_000..=86_400_000).contains(&client.call("PTTL persisted").await.expect_integer()));
    let audit_lines = log.audit_lines("persisted");
    assert!(audit_lines.len() == 1 && audit_lines[0].contains("operation=\"set_without_ttl\""), "{audit_lines:?}");

    let server = start(SetWithoutTtl::Cap(Duration::from_secs(900))).await;
    let mut client = RespClient::connect_to(&server).await;
    assert_eq!(client.call("SETEX short 60 me").await, ok());
    assert_eq!(client.call("PERSIST short").await, Value::Integer(1));
    assert!((600_000..=900_000).contains(&client.call("PTTL short").await.expect_integer()));
    // The cap may be less than the remaining TTL, which only the owner may shorten.
    assert_eq!(client.call("SETEX long 3600 me").await, ok());
    assert!(client.call("PERSIST long").await.expect_error().contains("del-without-owner-check"));
    assert!(client.call("PTTL long").await.expect_integer() > 3_000_000);
    assert_eq!(client.eval(REFRESH_SCRIPT, &["long"], &["me", "0"]).await, Value::Integer(1));
    assert!((600_000..=900_000).contains(&client.call("PTTL long").await.expect_integer()));
}

#[tokio::test]
async fn errors_of_a_cache_recommend_a_separate_connection() {
    let (_server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SETEX page 60 old").await, ok());
    let large = format!("SETEX session 60 {}", "x".repeat(300));
    let fortnight = "SETEX session 1209600 x";
    for command in ["SETEX page 60 new", "SET page old", "SET user x", "DEL page", &large, fortnight, "HSET s a b"] {
        let reply = client.call(command).await;
        assert!(reply.expect_error().contains("give locks their own connection"), "{command}: {reply:?}");
    }
    assert!(!client.call("PSETEX lock 0 me").await.expect_error().contains("own connection"));
}
