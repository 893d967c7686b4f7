//! Revisions across a restore (M63), on every API that has watches.

use std::time::Duration;

use leasehold_consensus::RestoreOptions;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::operation::Operation;
use leasehold_state_machine::{LEVEL_MAX, LEVEL_SERVING_MIN};
use serde_json::{Value, json};

use super::client::{call, call_ok};
use crate::server::{Server, ServerConfig, acquire_request, code_and_reason, session_id, spawn_waiter, with_timeout};
use crate::stream::ConnectStream;

async fn start_restored(config: ServerConfig) -> Server {
    let restore = Some(RestoreOptions { backup: None, grace_period: Some(Duration::ZERO) });
    ServerConfig { restore, ..config }.start().await
}

fn applied_index(server: &Server) -> u64 {
    server.node.state().last_applied().unwrap().index
}

/// Returns the reason with which each API rejects a watch after revision `index`.
async fn rejections(server: &Server, index: u64) -> [(&'static str, String); 4] {
    let request = v1::WatchRequest { after: Some(v1::Revision { index, ordinal: u32::MAX }), ..Default::default() };
    let mut stream = ConnectStream::open(server).await;
    stream.send(vec![(1, Operation::Watch(request.clone()))]).await;
    [
        ("Watch", code_and_reason(with_timeout(server.lock_client().watch(request)).await).1),
        ("Connect", stream.next_error(1).await.reason),
        ("/v1/watch", call(server, "watch", json!({"after": index})).await.reason().to_owned()),
        ("/v1/events", call(server, "events", json!({"after": index})).await.reason().to_owned()),
    ]
}

async fn poll(server: &Server, after: &Value) -> Value {
    call_ok(server, "watch", json!({"prefix": "watched", "after": after})).await
}

#[tokio::test]
async fn every_api_rejects_revisions_of_lost_clusters() {
    let mut lost = Server::start().await;
    let mut revisions = Vec::new();
    for level_max in [LEVEL_SERVING_MIN, LEVEL_MAX] {
        revisions.push(lost.get_lock("a").await.revision);
        let restored = start_restored(ServerConfig { level_max, ..ServerConfig::default() }).await;
        for number in 0..=applied_index(&lost) {
            restored.hold_lock(&format!("other-{number}")).await;
        }
        for &revision in &revisions {
            for (api, reason) in rejections(&restored, revision).await {
                assert_eq!(reason, "REVISION_AHEAD", "{api}, level {level_max}, revision {revision}");
            }
        }
        lost = restored;
    }
}

#[tokio::test]
async fn restored_cluster_resumes_after_every_revision_that_it_returns() {
    let server = start_restored(ServerConfig::default()).await;
    let token = server.hold_lock("a").await.0.token;
    let waiter = spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    let check = v1::CheckTokenRequest { name: "a".into(), token, ..Default::default() };
    let session = v1::GetSessionRequest { session: session_id(1), ..Default::default() };
    let field = async |path, body, pointer| call_ok(&server, path, body).await.pointer(pointer).unwrap().clone();
    let revisions = [
        ("zero", json!(0)),
        ("lock", field("lock", json!({"name": "a"}), "/revision").await),
        ("list", field("locks", json!({}), "/locks/0/revision").await),
        ("contended", field("locks", json!({"longest_wait_first": true}), "/locks/0/revision").await),
        ("start", field("watch", json!({}), "/revision").await),
        ("event", field("watch", json!({"after": 0}), "/events/0/revision").await),
        ("progress", field("watch", json!({"after": 0, "name": "idle"}), "/revision").await),
        ("check", json!(server.lock_client().check_token(check).await.unwrap().into_inner().revision)),
        ("session", json!(server.lock_client().get_session(session).await.unwrap().into_inner().revision)),
    ];
    server.release("a", token).await;
    with_timeout(waiter).await.unwrap().unwrap();
    server.hold_lock("watched").await;
    // A linearizable read also waits until the event has been published.
    let latest = server.get_lock("watched").await.revision;
    assert!(latest < 1 << 53, "JavaScript cannot represent {latest}");
    for (source, revision) in &revisions {
        assert_eq!(poll(&server, revision).await["events"][0]["name"], "watched", "{source}");
    }

    let restarted = ServerConfig { temp_dir: server.shut_down().await, ..ServerConfig::default() }.start().await;
    assert_eq!(poll(&restarted, &json!(latest)).await["events"], json!([]));
}

#[tokio::test]
async fn restored_cluster_resumes_after_the_revision_in_an_error() {
    let options = FrontendOptions { watch_events_max: 1, ..FrontendOptions::default() };
    let server = start_restored(ServerConfig { options, ..ServerConfig::default() }).await;
    server.hold_lock("watched-1").await;
    server.hold_lock("watched-2").await;
    server.get_lock("watched-2").await;
    let gone = call(&server, "watch", json!({"after": 0})).await;
    assert_eq!(gone.reason(), "REVISION_GONE");
    assert_eq!(poll(&server, &gone.json["revision"]).await["events"][0]["name"], "watched-2");
}
