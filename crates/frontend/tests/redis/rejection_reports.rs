//! Which rejected commands are reported to the operator.

use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_state_machine::ChangeAccess;

use crate::resp::{encode_line, ok, start_and_connect};
use crate::server::Server;

async fn reported(server: &Server) -> Vec<v1::RedisRejection> {
    let request = v1::StatusRequest { with_redis_rejections: true, ..Default::default() };
    let status = ClusterServiceClient::new(server.channel()).status(request).await.unwrap().into_inner();
    status.redis_rejections.unwrap().entries
}

#[tokio::test]
async fn persistent_rejections_are_reported_without_arguments() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("CLIENT SETNAME worker").await, ok());
    assert_eq!(client.call("SET secret secret NX PX 60000").await, ok());
    let cases = [
        ("DEL secret", "del_without_owner_check"),
        ("SETNX secret2 secret", "set_without_ttl"),
        ("SETEX secret 60 secret6", "changes_owner"),
        ("FLUSHDB", "unknown_command"),
        ("SET secret secret KEEPTTL", "unsupported_option"),
        ("MSETNX secret4 a secret5 b", "different_values"),
        ("INCR secret3", "incr"),
        ("EVAL 'secret' 0", "not_understood"),
        ("EVAL redis.call('get','secret') 0", "undeclared_key"),
        ("SET secret7 secret NX EX 172800", "invalid_ttl"),
        ("EVAL redis.call('setex',KEYS[1],0,'secret') 1 secret7", "script_error"),
        ("SETEX secret7 0 secret", "syntax"),
        (&format!("GET {}", "secret".repeat(100)), "invalid_key"),
        (&format!("PSETEX secret7 1000 {}", "secret".repeat(100)), "invalid_arguments"),
        ("SELECT 1", "another_database"),
    ];
    // One write, so that the key commands are pipelined.
    client.send(&cases.map(|(line, _)| encode_line(line)).concat()).await;
    for (line, kind) in cases {
        let reply = client.read_reply().await;
        assert!(
            reply.expect_error().starts_with(if ["syntax", "script_error"].contains(&kind) {
                "ERR "
            } else {
                "LEASEHOLD "
            }),
            "{line}: {reply:?}"
        );
    }
    let entries = reported(&server).await;
    for (line, kind) in cases {
        let entry = entries.iter().find(|entry| entry.kind == kind).unwrap_or_else(|| panic!("{line}: {entries:?}"));
        assert!(line.starts_with(&entry.command) && !entry.message.contains("secret"), "{entry:?}");
        assert_eq!((&*entry.namespace, &*entry.client_name, entry.count), ("default", "worker", 1));
    }
}

#[tokio::test]
async fn error_that_a_script_returns_is_not_reported_as_a_failure() {
    let (server, mut client) = start_and_connect().await;
    let reply = client.eval("return redis.error_reply('ERR busy, on @user_script:1.')", &[], &[]).await;
    assert!(reply.expect_error().contains("busy"), "{reply:?}");
    assert_eq!(reported(&server).await.len(), 0);
}

#[tokio::test]
async fn probes_contention_and_unauthenticated_clients_are_not_reported() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SET k me NX PX 60000").await, ok());
    let probes =
        ["CLIENT TRACKING on", "CONFIG GET databases", "CLUSTER SLOTS", "WAITAOF 0 0 0", "READONLY", "DELEX k IFNE x"];
    assert_ne!(client.call("SET k you NX PX 60000").await, ok());
    for line in probes.into_iter().chain(["lht_p4sted token"]) {
        client.call(line).await.expect_error();
    }
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    client.call("GEOPOS k").await.expect_error();
    server.change_access(ChangeAccess::RequireToken { enabled: false }).await;
    assert_eq!(reported(&server).await, []);
}

#[tokio::test]
async fn arguments_do_not_affect_classification_or_redaction() {
    let (server, mut client) = start_and_connect().await;
    client.send(b"EXPIRE k 1 \"secret not supported\"\r\n").await;
    client.read_reply().await.expect_error();
    client.call_args(&[b"GET", b"secret\nb"]).await.expect_error();
    let entries = reported(&server).await;
    assert!(entries.iter().map(|entry| &entry.kind).eq(["invalid_key", "syntax"]), "{entries:?}");
    assert!(entries.iter().all(|entry| !entry.message.contains("secret")), "{entries:?}");
    for (script, literal) in [("7secret", "secret"), ("1234.5", "1234.5"), ("return(1'secret')", "secret")] {
        assert!(client.call(&format!("EVAL {script} 0")).await.expect_error().contains(literal));
        let message = reported(&server).await.remove(1).message;
        assert!(message.contains("(redacted)") && !message.contains(literal), "{message}");
    }
}
