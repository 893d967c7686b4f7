//! `await-loss`, over plain HTTP and the WebSocket.

use leasehold_state_machine::{ChangeAccess, Role};
use serde_json::{Value, json};

use super::client::{call, call_ok, call_with_token, hold_body, hold_id};
use super::websocket::WebSocketClient;
use crate::server::Server;

fn forced(note: &str) -> Value {
    json!({"state": "lost", "reason": "forced", "note": note})
}

#[tokio::test]
async fn poll_reports_a_force_release_of_any_lock_with_its_note_whenever_it_arrives() {
    let server = Server::start().await;
    server.grant_access("admin", "lht_admin", Role::Admin, &["default"]).await;
    let locks = call_ok(&server, "hold", json!({"id": hold_id(1), "locks": ["a", "b"]})).await["locks"].take();
    let poll = json!({"id": hold_id(1), "token": locks[0]["token"]});
    let mut socket = WebSocketClient::open(&server).await;
    socket.send([(1, "await-loss", poll.clone()), (2, "hold", hold_body(2, "c"))]).await;
    assert!(socket.read_responses(1).await.contains_key(&2), "the poll is still open");
    socket.send([(3, "await-loss", poll.clone())]).await;
    assert_eq!(socket.read_responses(1).await[&1]["status"], 400, "the newer poll replaces it");
    let force = json!({"name": "b", "token": locks[1]["token"], "reason": "stuck"});
    let (plain, _) = tokio::join!(
        call_ok(&server, "await-loss", poll.clone()),
        call_with_token(&server, "lht_admin", "force-release", &force)
    );
    assert_eq!(plain, forced("stuck"));
    assert_eq!(socket.read_responses(1).await[&3]["body"], forced("stuck"));
    assert_eq!(call_ok(&server, "await-loss", poll).await, forced("stuck"), "a late poll");
}

#[tokio::test]
async fn poll_lasts_longer_than_a_long_poll_and_renews_nothing() {
    let server = Server::start().await;
    let held = call_ok(&server, "hold", json!({"id": hold_id(1), "lock": "a", "ttl_ms": 15_000})).await;
    let lost = call_ok(&server, "await-loss", json!({"id": hold_id(1), "token": held["locks"][0]["token"]})).await;
    assert_eq!(lost["reason"], "expired");
    let error = call(&server, "await-loss", json!({"id": hold_id(1)})).await;
    assert!(error.status == 400 && error.message().starts_with("token"), "{error:?}");
}

#[tokio::test]
async fn guessed_token_reveals_nothing_about_another_namespace() {
    let server = Server::start().await;
    server.grant_access("app", "lht_app", Role::Admin, &["default"]).await;
    server.grant_access("other", "lht_other", Role::Use, &["billing"]).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    let token = call_with_token(&server, "lht_app", "hold", &hold_body(1, "a")).await.json["locks"][0]["token"].take();
    let force = json!({"name": "a", "token": token, "reason": "secret"});
    call_with_token(&server, "lht_app", "force-release", &force).await;
    let guess = json!({"id": hold_id(2), "token": token});
    let lost = call_with_token(&server, "lht_other", "await-loss", &guess).await.json;
    assert_eq!(lost, json!({"state": "lost", "reason": "unknown", "note": ""}));
    assert_eq!(call_with_token(&server, "", "await-loss", &guess).await.status, 401);
}
