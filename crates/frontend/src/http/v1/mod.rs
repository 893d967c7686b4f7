//! Leasehold's own API over HTTP: JSON objects, sent by POST. docs/http.md describes it for those who write clients.
//!
//! `body` reads what came, `fields` takes it apart, `caller` finds out who sent it, and `error` writes why it is
//! refused. All else goes through [`crate::calls`], as in the other doors.

mod body;
mod caller;
pub(crate) mod connect;
mod error;
mod event_cache;
mod events;
mod fields;
mod hold;
mod lasting;
mod look;
mod take_away;

use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use leasehold_consensus::clock::deadline_after;
use serde::Serialize;

use self::caller::HttpCaller;
use self::error::HttpError;
pub(crate) use self::error::refusal;
use self::event_cache::EventCache;
use self::fields::Fields;
use self::lasting::Lasting;
use crate::accept::connections::Peer;
use crate::calls::{Call, CallTime, Calls};
use crate::metrics::Door;

const JSON: &str = "application/json";
/// What describes the API to programs.
const DESCRIPTION: &str = include_str!("openapi.json");
const DESCRIPTION_NAME: &str = "openapi.json";

/// The calls, by their names behind `/v1/`.
const CALLS: [(&str, Asked); 10] = [
    ("hold", Asked::Hold),
    ("release", Asked::Release),
    ("locks", Asked::Locks),
    ("lock", Asked::Lock),
    ("history", Asked::History),
    ("sessions", Asked::Sessions),
    ("events", Asked::Events),
    ("cluster", Asked::Cluster),
    ("force-release", Asked::ForceRelease),
    ("session/close", Asked::CloseSession),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Asked {
    Hold,
    Release,
    Locks,
    Lock,
    History,
    Sessions,
    Events,
    Cluster,
    ForceRelease,
    CloseSession,
}

/// What all requests share.
struct Api {
    calls: Arc<Calls>,
    lasting: Lasting,
    event_cache: Arc<EventCache>,
}

/// Handles one request. It has a method for each call.
struct Handler<'a> {
    calls: &'a Arc<Calls>,
    lasting: &'a Lasting,
    event_cache: &'a Arc<EventCache>,
    time: CallTime,
    caller: &'a HttpCaller,
}

/// An answer, and the word by which it is counted.
struct Answer {
    result: &'static str,
    response: Response,
}

impl Answer {
    fn ok<T: Serialize>(value: &T) -> Self {
        Self { result: "ok", response: json(StatusCode::OK, value) }
    }
}

/// A value as JSON, on a line of its own for those who read it in a terminal.
fn json<T: Serialize>(status: StatusCode, value: &T) -> Response {
    // This cannot fail: no answer has a map with other keys than text.
    let mut text = serde_json::to_vec(value).unwrap_or_default();
    text.push(b'\n');
    (status, [(CONTENT_TYPE, JSON)], text).into_response()
}

/// The routes under `/v1/`.
pub(crate) fn routes(calls: Arc<Calls>) -> Router {
    let lasting = Lasting::new(calls.options().connections_max);
    Router::new()
        .route("/v1/", any(serve))
        .route("/v1/{*call}", any(serve))
        .layer(DefaultBodyLimit::max(body::BODY_BYTES_MAX))
        .with_state(Arc::new(Api { calls, lasting, event_cache: Arc::default() }))
}

async fn serve(State(api): State<Arc<Api>>, ConnectInfo(peer): ConnectInfo<Peer>, request: Request) -> Response {
    let name = request.uri().path().trim_start_matches("/v1/").trim_end_matches('/');
    if name == DESCRIPTION_NAME {
        return ([(CONTENT_TYPE, JSON)], DESCRIPTION).into_response();
    }
    let asked = CALLS.iter().find(|(known, _)| *known == name).map(|(_, asked)| *asked);
    let asked = match asked {
        _ if request.uri().query().is_some() => Err(HttpError::InUrl),
        None if name == connect::NAME => return connect::accept(&api.calls, peer, request).into_response(),
        None => Err(HttpError::UnknownCall),
        Some(_) if request.method() != Method::POST => Err(HttpError::NotPost),
        Some(asked) => Ok(asked),
    };
    match asked {
        Ok(asked) => api.serve(asked, peer, request).await.unwrap_or_else(IntoResponse::into_response),
        Err(error) => error.into_response(),
    }
}

impl Api {
    /// Reads a request, answers it, and counts it.
    async fn serve(&self, asked: Asked, peer: Peer, request: Request) -> Result<Response, HttpError> {
        let caller = HttpCaller::of(peer, request.headers(), &self.calls);
        if asked != Asked::Cluster {
            caller.who.count();
        }
        let fields = body::read(request, deadline_after(self.calls.options().call_default)).await;
        let waits = fields.as_ref().is_ok_and(|fields| fields.peek("wait_ms").is_some_and(|wait_ms| *wait_ms != 0));
        let call = Call::begin(Door::Http, asked.counted_as(waits));
        let answer = async { self.answer(asked, fields?, &caller).await };
        match answer.await {
            Ok(Answer { result, response }) => {
                call.end(result);
                Ok(response)
            }
            Err(error) => {
                error.count(call, &caller.who);
                Err(error)
            }
        }
    }

    async fn answer(&self, asked: Asked, fields: Fields, caller: &HttpCaller) -> Result<Answer, HttpError> {
        let time = CallTime::begin(None, self.calls.options());
        let Self { calls, lasting, event_cache } = self;
        let handler = Handler { calls, lasting, event_cache, time, caller };
        // This future is moved several times per request, so the rare calls are boxed to keep it small.
        match asked {
            Asked::Hold => handler.hold(fields).await,
            Asked::Release => handler.release(fields).await,
            Asked::Locks => Box::pin(handler.locks(fields)).await,
            Asked::Lock => Box::pin(handler.lock(fields)).await,
            Asked::History => Box::pin(handler.history(fields)).await,
            Asked::Sessions => Box::pin(handler.sessions(fields)).await,
            Asked::Events => Box::pin(handler.events(fields)).await,
            Asked::Cluster => Box::pin(handler.cluster(fields)).await,
            Asked::ForceRelease => Box::pin(handler.force_release(fields)).await,
            Asked::CloseSession => Box::pin(handler.close_session(fields)).await,
        }
    }
}

impl Asked {
    /// The name in metrics, as the other doors have it. Holds that wait have their own, because their times say nothing
    /// of the node.
    fn counted_as(self, waits: bool) -> &'static str {
        match self {
            Self::Hold if waits => "hold_wait",
            Self::Hold => "hold",
            Self::Release => "end_hold",
            Self::Locks => "list",
            Self::Lock => "get",
            Self::History => "history",
            Self::Sessions => "list_sessions",
            Self::Events => "watch",
            Self::Cluster => "status",
            Self::ForceRelease => "force_release",
            Self::CloseSession => "close_lease",
        }
    }
}
