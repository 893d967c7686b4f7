//! Access tokens used as Redis passwords.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use leasehold_frontend::RedisOptions;
use leasehold_state_machine::{ChangeAccess, Role};

use crate::resp::{RespClient, Value, bulk, encode_line, encode_request, ok, start_and_connect, start_server};

/// The release and extend scripts that lock libraries typically send.
const RELEASE_SCRIPT: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
const EXTEND_SCRIPT: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end";

#[tokio::test]
async fn token_works_as_password_for_any_user() {
    let (server, mut anonymous) = start_and_connect().await;
    server.grant_access("worker", "lht_worker", Role::Use, &["*"]).await;
    server.grant_access("viewer", "lht_viewer", Role::Read, &["default"]).await;
    server.grant_access("billing", "lht_billing", Role::Use, &["billing*"]).await;
    assert_eq!(anonymous.call("SET old me NX PX 60000").await, ok());
    assert!(anonymous.call("AUTH lht_nobody").await.expect_error().starts_with("WRONGPASS"));
    assert!(
        anonymous.call("AUTH default lht_nobody").await.expect_error().starts_with("WRONGPASS"),
        "an unknown password"
    );

    let mut worker = RespClient::connect_to(&server).await;
    assert_eq!(worker.call("AUTH lht_worker").await, ok());
    assert_eq!(worker.call("SET a me NX PX 60000").await, ok());
    let mut viewer = RespClient::connect_to(&server).await;
    assert!(matches!(viewer.call("HELLO 3 AUTH anybody lht_viewer").await, Value::Map(_)));
    assert_eq!(viewer.call("GET a").await, bulk("me"));
    assert!(viewer.call("SET b me NX PX 60000").await.expect_error().starts_with("NOPERM viewer "));
    let stolen = viewer.eval(RELEASE_SCRIPT, &["a"], &["me"]).await;
    assert!(stolen.expect_error().starts_with("NOPERM"), "{stolen:?}");
    let mut billing = RespClient::connect_to(&server).await;
    assert_eq!(billing.call("AUTH billing lht_billing").await, ok());
    assert_eq!(billing.call("SET a other NX PX 60000").await, ok(), "in its own namespace");

    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    assert_eq!(anonymous.call("PING").await, Value::Status("PONG".into()));
    for rejected in ["SET new me NX PX 60000", "GET a", "SUBSCRIBE c"] {
        let rejected = anonymous.call(rejected).await;
        assert!(
            rejected.expect_error().starts_with("NOAUTH") && rejected.expect_error().contains("access grant"),
            "{rejected:?}"
        );
    }
    assert_eq!(
        anonymous.eval(EXTEND_SCRIPT, &["old"], &["me", "50000"]).await,
        Value::Integer(1),
        "it can still renew"
    );
    assert_eq!(anonymous.eval(RELEASE_SCRIPT, &["old"], &["me"]).await, Value::Integer(1));
    server.change_access(ChangeAccess::Revoke { name: "worker".into() }).await;
    assert!(worker.call("SET b me NX PX 60000").await.expect_error().starts_with("WRONGPASS"));
    assert!(worker.call("GET a").await.expect_error().starts_with("WRONGPASS"));
}

/// A script that fails differently depending on whether the owner sorts before `ARGV[1]`, which could leak the owner.
const OWNER_PROBE_SCRIPT: &str =
    "if redis.call('get', KEYS[1]) < ARGV[1] then return redis.call('set', KEYS[1], 'x', 'PX', 9) end
                     return redis.call('del', KEYS[1])";

#[tokio::test]
async fn denial_does_not_depend_on_lock_state() {
    let (server, mut anonymous) = start_and_connect().await;
    server.grant_access("worker", "lht_worker", Role::Use, &["*"]).await;
    server.grant_access("gone", "lht_gone", Role::Use, &["*"]).await;
    let (mut worker, mut revoked) = (RespClient::connect_to(&server).await, RespClient::connect_to(&server).await);
    assert_eq!((worker.call("AUTH lht_worker").await, revoked.call("AUTH lht_gone").await), (ok(), ok()));
    assert_eq!(worker.call("SET owned me NX PX 600000").await, ok());
    assert_eq!(anonymous.call("SET unowned other NX PX 600000").await, ok());
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    server.change_access(ChangeAccess::Revoke { name: "gone".into() }).await;

    for client in [&mut anonymous, &mut revoked] {
        let denied = client.call("GET free").await;
        for key in ["owned", "unowned", "free"] {
            for guess in ["a", "me", "z"] {
                for script in [OWNER_PROBE_SCRIPT, RELEASE_SCRIPT, EXTEND_SCRIPT] {
                    assert_eq!(client.eval(script, &[key], &[guess, "50000"]).await, denied, "{key} {guess} {script}");
                }
            }
            for command in ["DEL _", "EXPIRE _ 1", "PEXPIRE _ 900000", "PERSIST _", "SET _ me XX PX 9", "WATCH _"] {
                assert_eq!(client.call(&command.replace('_', key)).await, denied, "{key} {command}");
            }
        }
    }
    assert_eq!(worker.call("GET unowned").await, bulk("other"));
}

#[tokio::test]
async fn unauthenticated_client_cannot_run_scripts() {
    let (server, mut client) = start_and_connect().await;
    server.grant_access("worker", "lht_worker", Role::Use, &["*"]).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    assert!(client.eval("return 1", &[], &[]).await.expect_error().starts_with("NOAUTH"));
    assert!(
        client.eval("not Lua at all", &["k"], &[]).await.expect_error().starts_with("NOAUTH"),
        "it is not even parsed"
    );
    for command in ["SCRIPT LOAD return", "SCRIPT FLUSH", "MULTI", "INFO", "ECHO x"] {
        assert!(client.call(command).await.expect_error().starts_with("NOAUTH"), "{command}");
    }
    client.send(&[encode_line("EVAL return 0"), encode_line("EVAL return 0")].concat()).await;
    for _ in 0..2 {
        assert!(client.read_reply().await.expect_error().starts_with("NOAUTH"), "in a pipeline");
    }
    // Sentinel clients send these before they authenticate.
    assert_eq!(client.call("CLIENT SETNAME app").await, ok());
    assert!(matches!(client.call("SENTINEL MASTERS").await, Value::Array(_)));
    assert_eq!(client.call("AUTH lht_worker").await, ok());
    assert_eq!(client.eval("return 1", &[], &[]).await, Value::Integer(1));
}

#[tokio::test]
async fn expensive_scripts_are_throttled_but_lock_scripts_are_not() {
    const EXPENSIVE_SCRIPT: &[u8] = b"local n = 0 for i = 1, 1000 do n = n + 1 end return n";
    // Each client sends one script. This is twice as many as a node can run before a call times out. All of them arrive
    // before the node reads the first.
    const CLIENT_COUNT: usize = 200;
    let (server, mut holder) = start_and_connect().await;
    assert_eq!(holder.call("SET k me NX PX 600000").await, ok());
    assert_eq!(holder.call_args(&[b"EVAL", EXPENSIVE_SCRIPT, b"0"]).await, Value::Integer(1_000));
    let mut clients = Vec::new();
    for _ in 0..CLIENT_COUNT {
        let mut client = RespClient::connect_to(&server).await;
        client.call("PING").await;
        clients.push(client);
    }
    for client in &clients {
        client.stream.try_write(&encode_request(&[b"EVAL", EXPENSIVE_SCRIPT, b"0"])).unwrap();
    }
    let mut replies: FuturesUnordered<_> = clients.iter_mut().map(RespClient::read_reply).collect();
    loop {
        match replies.next().await.expect("one should be rejected") {
            Value::Integer(1_000) => {}
            rejected => break assert!(rejected.expect_error().contains("expensive_scripts_max"), "{rejected:?}"),
        }
    }
    assert_eq!(holder.eval(RELEASE_SCRIPT, &["k"], &["me"]).await, Value::Integer(1));
}

#[tokio::test]
async fn unauthenticated_connections_are_evicted_at_limit() {
    let server = start_server(RedisOptions { connections_max: Some(2), ..RedisOptions::default() }).await;
    server.grant_access("worker", "lht_worker", Role::Use, &["*"]).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    let (mut first, mut anonymous) = (RespClient::connect_to(&server).await, RespClient::connect_to(&server).await);
    assert_eq!(first.call("AUTH lht_worker").await, ok());
    anonymous.call("PING").await;
    assert_eq!(RespClient::connect_to(&server).await.call("AUTH lht_worker").await, ok());
    assert!(anonymous.is_closed().await);
    assert_eq!(first.call("GET k").await, Value::Nil);
}

#[tokio::test]
async fn unauthenticated_client_has_low_request_size_limit() {
    let server = start_server(RedisOptions::default()).await;
    server.grant_access("worker", "lht_worker", Role::Use, &["*"]).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    let word = [b'x'; 12_000];
    for large in [encode_request(&[b"PING", &word, &word, &word]), encode_request(&[b"PING", &[b'x'; 20_000]])] {
        let mut client = RespClient::connect_to(&server).await;
        assert!(client.call_args(&[b"PING", &word]).await == Value::Bulk(word.into()));
        client.send(&large).await;
        assert!(matches!(client.read_reply().await, Value::Error(error) if error.contains("unauthenticated")));
    }
}
