//! The calls of a hold, and their results as docs/reference/http.md classifies them.

use serde::Deserialize;
use serde_json::{Value, json};

use super::request::{Grant, Reply, Request, Step};
use super::websocket::{CallResponse, WebSocket};
use crate::history::Mode;

#[derive(Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
enum State {
    Held { locks: [HeldLock; 1], ttl_ms: u64 },
    Waiting,
    Refused,
    Lost,
}

#[derive(Deserialize)]
struct HeldLock {
    token: String,
    slot: Option<u32>,
}

/// Dropping the future does not cancel the call.
pub(super) async fn call(socket: &WebSocket, request: &Request, step: Step<'_>) -> Reply {
    let (method, body) = match step {
        Step::Acquire { wait_ms: None } => ("hold", hold_body(request, None)),
        Step::Acquire { wait_ms: Some(wait_ms) } => ("hold", hold_body(request, Some(("wait_ms", wait_ms.into())))),
        Step::Renew(held) => ("hold", hold_body(request, Some(("token", held.token.to_string().into())))),
        Step::Release(_) => ("release", json!({ "id": request.id })),
    };
    socket.call(method, body).await.and_then(|response| classify(step, &response)).unwrap_or(Reply::Undecided)
}

fn hold_body(request: &Request, field: Option<(&str, Value)>) -> Value {
    let Request { id, name, ttl_ms, owner, .. } = request;
    let lock = match request.mode {
        Mode::Exclusive => json!({ "name": name }),
        Mode::Shared => json!({ "name": name, "mode": "shared" }),
        Mode::Permits { permits, limit } => json!({ "name": name, "permits": permits, "limit": limit }),
    };
    let mut body = json!({ "id": id, "locks": [lock], "ttl_ms": ttl_ms, "owner": owner, "send": request.next_send() });
    if let Some((name, value)) = field {
        body[name] = value;
    }
    body
}

/// Returns `None` for a response that decides nothing.
fn classify(step: Step<'_>, CallResponse { status, body, .. }: &CallResponse) -> Option<Reply> {
    let text = |field: &str| Some(body[field].as_str()?.to_owned());
    Some(match (status, step) {
        (200, Step::Release(_)) if body["released"].as_bool()? => Reply::Released,
        (200, Step::Release(_)) => Reply::Lost,
        (200, _) => match State::deserialize(body).ok()? {
            State::Held { locks: [HeldLock { token, slot }], ttl_ms } => {
                Reply::Held(Grant { token: token.parse().ok()?, handle: String::new(), slot, valid_for_ms: ttl_ms })
            }
            // A later call has superseded this try-lock, which therefore shows nothing about the lock.
            State::Waiting if matches!(step, Step::Acquire { wait_ms: None }) => return None,
            State::Waiting | State::Refused => Reply::Busy,
            State::Lost => Reply::Lost,
        },
        (400 | 401 | 403 | 409 | 413 | 429, _) => {
            Reply::Rejected { reason: text("reason")?, message: text("message")? }
        }
        _ => return None,
    })
}
