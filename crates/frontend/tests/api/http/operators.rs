//! Authorization of force-release and session close over HTTP.

use leasehold_frontend::FrontendOptions;
use leasehold_platform::settings::Secret;
use leasehold_state_machine::{ChangeAccess, Role};
use serde_json::{Value, json};

use super::client::{call_with_token, fetch_json, raw_request};
use crate::server::{Server, open_session_request, session_id};

async fn start_with_password() -> Server {
    let console_password = Some(Secret::from("sesame"));
    Server::start_with(FrontendOptions { console_password, ..FrontendOptions::default() }).await
}

fn force_release_body(token: u64) -> Value {
    json!({"name": "a", "token": token.to_string(), "reason": "host-3 burnt down"})
}

#[tokio::test]
async fn force_release_and_session_close_require_credentials() {
    let server = start_with_password().await;
    let (grant, _) = server.hold_lock("a").await;
    server.lock_client().open_session(open_session_request(1)).await.unwrap();
    for (name, body) in
        [("force-release", force_release_body(grant.token)), ("session/close", json!({"session": session_id(1)}))]
    {
        for token in ["", "Sesame", "sesam", "sesamee", "lht_sesame"] {
            let rejected = call_with_token(&server, token, name, &body).await;
            assert_eq!(rejected.status, 401, "{name} with {token:?}: {rejected:?}");
            assert!(!rejected.message().contains("sesam"), "{rejected:?}");
            if token.is_empty() {
                let message = rejected.message();
                assert!(message.contains("--role admin") && message.contains("console-password"), "{message}");
            }
        }
    }
    assert_eq!(server.get_lock("a").await.holders.len(), 1);

    let ended = call_with_token(&server, "sesame", "force-release", &force_release_body(grant.token)).await;
    assert_eq!(ended.json, json!({"released": true, "reason": null}));
    let again = call_with_token(&server, "sesame", "force-release", &force_release_body(grant.token)).await;
    assert_eq!(again.json, json!({"released": false, "reason": "forced"}));
    assert_eq!(server.get_lock("a").await.loss.unwrap().note, "host-3 burnt down");
    let closed = call_with_token(&server, "sesame", "session/close", &json!({"session": session_id(1)})).await;
    assert_eq!(closed.json, json!({"closed": true, "grants_ended": 0}));
}

#[tokio::test]
async fn admin_can_force_release_and_required_tokens_disable_password() {
    let server = start_with_password().await;
    server.grant_access("worker", "lht_worker", Role::Use, &["*"]).await;
    server.grant_access("boss", "lht_boss", Role::Admin, &["default"]).await;
    server.grant_access("elsewhere", "lht_elsewhere", Role::Admin, &["other"]).await;
    for (session, required) in [(1, false), (2, true)] {
        let (grant, _) = server.hold_lock("a").await;
        server.lock_client().open_session(open_session_request(session)).await.unwrap();
        if required {
            server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
            assert_eq!(
                call_with_token(&server, "sesame", "force-release", &force_release_body(grant.token)).await.status,
                401
            );
        }
        for token in ["lht_worker", "lht_elsewhere"] {
            assert_eq!(
                call_with_token(&server, token, "force-release", &force_release_body(grant.token)).await.status,
                403
            );
            let close =
                call_with_token(&server, token, "session/close", &json!({"session": session_id(session)})).await;
            assert_eq!((close.status, close.reason()), (403, "ACCESS_DENIED"));
        }
        assert_eq!(
            call_with_token(&server, "lht_boss", "force-release", &force_release_body(grant.token)).await.json["released"],
            true
        );
        let close =
            call_with_token(&server, "lht_boss", "session/close", &json!({"session": session_id(session)})).await;
        assert_eq!(close.json["closed"], true, "{close:?}");
    }
}

#[tokio::test]
async fn token_in_url_is_rejected_and_not_echoed() {
    let server = start_with_password().await;
    for line in ["POST /v1/force-release?token=sesame", "GET /v1/locks?access_token=sesame", "POST /v1/sesame"] {
        let rejected = fetch_json(server.http_addr, &raw_request(line, "", b"{}")).await;
        assert!(rejected.status >= 400 && !rejected.json.to_string().contains("sesame"), "{line}: {rejected:?}");
        assert!(
            rejected.reason() == "UNKNOWN_CALL" || rejected.message().contains("Authorization: Bearer"),
            "{rejected:?}"
        );
    }
}
