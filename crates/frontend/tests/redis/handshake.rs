//! The connection handshake: protocol version, authentication and client name.

use leasehold_frontend::{RedisOptions, RedisPassword};
use leasehold_state_machine::HolderSummary;

use crate::resp::{RespClient, Value, bulk, ok, start_and_connect, start_server};

fn password(password: &str, user: Option<&str>, namespace: Option<&str>) -> RedisPassword {
    RedisPassword { password: password.into(), user: user.map(Into::into), namespace: namespace.map(Into::into) }
}

#[tokio::test]
async fn resp2_connection_commands_are_supported() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("PING").await, Value::Status("PONG".into()));
    assert_eq!(client.call("PING hello").await, bulk("hello"));
    assert_eq!(client.call("ECHO hello").await, bulk("hello"));
    assert_eq!(client.call("SELECT 0").await, ok());
    assert!(client.call("SELECT 1").await.expect_error().starts_with("LEASEHOLD DB index"));
    assert_eq!(client.call("CLIENT SETINFO LIB-NAME redis-py").await, ok());
    assert_eq!(client.call("CLIENT SETINFO LIB-VER 5.0.0").await, ok());
    assert_eq!(client.call("CLIENT GETNAME").await, Value::Nil);
    assert_eq!(client.call("CLIENT SETNAME worker-7").await, ok());
    assert_eq!(client.call("CLIENT GETNAME").await, bulk("worker-7"));
    let id = client.call("CLIENT ID").await.expect_integer();
    let info = client.call("CLIENT INFO").await.expect_text();
    assert!(info.contains(&format!("id={id} ")) && info.contains("name=worker-7"), "{info}");
    assert!(info.contains("lib-name=redis-py") && info.contains("lib-ver=5.0.0"), "{info}");
    assert!(RespClient::connect_to(&server).await.call("CLIENT ID").await.expect_integer() > id);
    assert!(
        client.call("CLIENT MAINT_NOTIFICATIONS ON").await.expect_error().starts_with("ERR"),
        "unsupported subcommand"
    );
    assert!(matches!(client.call("COMMAND").await, Value::Array(commands) if commands.len() > 20));
    assert!(client.call("FLUSHALL").await.expect_error().starts_with("LEASEHOLD unknown command"));
}

#[tokio::test]
async fn info_has_fields_that_clients_and_sidecars_check() {
    let (server, mut client) = start_and_connect().await;
    let all = client.call("INFO").await.expect_text();
    for line in [
        "redis_version:7.4.",
        "redis_mode:standalone",
        "role:master",
        "connected_slaves:0",
        "loading:0",
        "connected_clients:1",
        &format!("tcp_port:{}", server.redis_addr.port()),
        "leasehold_version:",
    ] {
        assert!(all.contains(&format!("\r\n{line}")), "no {line} in {all}");
    }
    let one = client.call("INFO replication").await.expect_text();
    assert_eq!(one, "# Replication\r\nrole:master\r\nconnected_slaves:0\r\n");
    assert!(client.call("INFO stats").await.expect_text().contains("total_commands_processed:3\r\n"));
}

#[tokio::test]
async fn hello_switches_between_resp2_and_resp3() {
    let (_server, mut client) = start_and_connect().await;
    assert_eq!(client.call("GET free").await, Value::Nil);
    let Value::Map(hello) = client.call("HELLO 3 SETNAME me").await else { panic!("a map") };
    let field = |name: &str| hello.iter().find(|(key, _)| *key == bulk(name)).unwrap().1.clone();
    assert_eq!((field("server"), field("proto"), field("role")), (bulk("redis"), Value::Integer(3), bulk("master")));
    assert_eq!((field("mode"), field("modules")), (bulk("standalone"), Value::Array(vec![])));
    assert_eq!(client.call("CLIENT GETNAME").await, bulk("me"));
    client.send(b"*2\r\n$3\r\nGET\r\n$4\r\nfree\r\n").await;
    let mut null = [0; 3];
    tokio::io::AsyncReadExt::read_exact(&mut client.stream, &mut null).await.unwrap();
    assert_eq!(&null, b"_\r\n");
    assert!(client.call("HELLO 4").await.expect_error().starts_with("NOPROTO"));
    assert!(matches!(client.call("HELLO 2").await, Value::Array(flat) if flat.len() == 14));
    assert_eq!(client.call("HELLO 3").await, Value::Map(hello));
    assert_eq!(client.call("RESET").await, Value::Status("RESET".into()));
    assert!(matches!(client.call("HELLO").await, Value::Array(_)), "back to RESP2");
    assert_eq!(client.call("QUIT").await, ok());
    assert!(client.is_closed().await);
}

#[tokio::test]
async fn password_is_required_and_selects_namespace() {
    let passwords = vec![password("one", None, None), password("two", Some("ann"), Some("team-b"))];
    let server = start_server(RedisOptions { namespace: "team-a".into(), passwords, ..RedisOptions::default() }).await;
    let mut client = RespClient::connect_to(&server).await;
    assert_eq!(client.call("PING").await, Value::Status("PONG".into()), "Sentinel clients have no password");
    for rejected in
        ["ECHO x", "SELECT 1", "SET k v NX PX 60000", "INFO", "EVALSHA 0000000000000000000000000000000000000000 0"]
    {
        assert_eq!(client.call(rejected).await.expect_error(), "NOAUTH Authentication required.");
    }
    assert!(matches!(client.call("HELLO 3").await, Value::Map(_)));
    assert_eq!(client.call("GET k").await.expect_error(), "NOAUTH Authentication required.");
    let mut oversized = RespClient::connect_to(&server).await;
    oversized.send(b"*2\r\n$4\r\nPING\r\n$500000\r\n").await;
    assert_eq!(oversized.read_reply().await.expect_error(), "ERR Protocol error: unauthenticated bulk length");
    for wrong in ["AUTH two", "AUTH ann one", "AUTH bob two", "AUTH onE", "HELLO 3 AUTH ann one"] {
        let rejected = client.call(wrong).await;
        assert_eq!(rejected.expect_error(), "WRONGPASS invalid username-password pair or user is disabled.", "{wrong}");
    }
    assert_eq!(client.call("AUTH one").await, ok());
    assert_eq!(client.call("SET k first NX PX 60000").await, ok());
    let mut other = RespClient::connect_to(&server).await;
    assert!(matches!(other.call("HELLO 3 AUTH ann two").await, Value::Map(_)));
    assert_eq!(other.call("SET k second NX PX 60000").await, ok(), "another namespace");
    assert!(other.call("CLIENT INFO").await.expect_text().contains("user=ann"));
    for (namespace, owner) in [("team-a", "first"), ("team-b", "second")] {
        let summary = server.node.state().holder_summary(namespace, "k");
        assert!(
            matches!(&summary, HolderSummary::Exclusive(holding) if holding.owner == owner),
            "{namespace}: {summary:?}"
        );
    }
    assert_eq!(other.call("RESET").await, Value::Status("RESET".into()));
    assert_eq!(other.call("GET k").await.expect_error(), "NOAUTH Authentication required.");
    assert_eq!(other.call("AUTH default one").await, ok());
    assert_eq!(other.call("GET k").await, bulk("first"));
}

#[tokio::test]
async fn auth_without_configured_password_matches_redis() {
    let (_server, mut client) = start_and_connect().await;
    let rejected = client.call("AUTH secret").await;
    assert!(
        rejected.expect_error().starts_with("ERR AUTH <password> called without any password configured"),
        "{rejected:?}"
    );
    assert_eq!(client.call("AUTH default anything").await, ok());
    assert!(client.call("AUTH ann anything").await.expect_error().starts_with("WRONGPASS"));
}
