//! Leasehold's native HTTP API, which exchanges JSON objects over POST. docs/http.md describes it for client authors.
//!
//! `body` reads the request, `fields` extracts its fields, `client` authenticates it, and `error` builds error
//! responses. Everything else goes through [`crate::calls`], as in the other APIs.

mod body;
mod client;
pub(crate) mod connect;
mod error;
mod event_cache;
mod events;
mod fields;
mod force_release;
mod hold;
mod long_lived;
mod mutex;
mod reads;

use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use leasehold_consensus::clock::deadline_after;
use serde::Serialize;

pub(super) use self::client::HttpClient;
use self::error::HttpError;
pub(crate) use self::error::{call_error_response, forbidden_response};
use self::event_cache::EventCache;
use self::fields::JsonFields;
use self::long_lived::LongRequestLimiter;
use crate::accept::connections::Peer;
use crate::calls::Calls;
use crate::calls::context::{CallTimer, CallTiming};
use crate::calls::locks::hold_label;
use crate::metrics::Api;

const JSON_CONTENT_TYPE: &str = "application/json";
const OPENAPI_SPEC: &str = include_str!("openapi.json");
const OPENAPI_FILE_NAME: &str = "openapi.json";

/// The endpoints, by their path under `/v1/`.
const ENDPOINTS: [(&str, Endpoint); 19] = [
    ("mutex/lock", Endpoint::Lock),
    ("mutex/renew", Endpoint::Renew),
    ("mutex/unlock", Endpoint::Unlock),
    ("hold", Endpoint::Hold),
    ("await-loss", Endpoint::AwaitLoss),
    ("release", Endpoint::Release),
    ("locks", Endpoint::ListLocks),
    ("lock", Endpoint::GetLock),
    ("history", Endpoint::History),
    ("tracked", Endpoint::ListTracked),
    ("top", Endpoint::Top),
    ("trends", Endpoint::Trends),
    ("sessions", Endpoint::ListSessions),
    ("events", Endpoint::Events),
    ("watch", Endpoint::Watch),
    ("cluster", Endpoint::ClusterStatus),
    ("force-release", Endpoint::ForceRelease),
    ("cancel", Endpoint::CancelWaiters),
    ("session/close", Endpoint::CloseSession),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Endpoint {
    Lock,
    Renew,
    Unlock,
    Hold,
    AwaitLoss,
    Release,
    ListLocks,
    GetLock,
    History,
    ListTracked,
    Top,
    Trends,
    ListSessions,
    Events,
    Watch,
    ClusterStatus,
    ForceRelease,
    CancelWaiters,
    CloseSession,
}

/// State shared by all requests.
struct HttpApiState {
    calls: Arc<Calls>,
    limiter: LongRequestLimiter,
    event_cache: Arc<EventCache>,
}

/// The context of one request, with a method for each endpoint.
struct RequestHandler<'a> {
    calls: &'a Arc<Calls>,
    limiter: &'a LongRequestLimiter,
    event_cache: &'a Arc<EventCache>,
    timing: CallTiming,
    client: &'a HttpClient,
}

/// A response and its result label for metrics.
struct LabeledResponse {
    result_label: &'static str,
    response: Response,
}

type EndpointResult = Result<LabeledResponse, HttpError>;

impl LabeledResponse {
    fn ok<T: Serialize>(value: &T) -> Self {
        Self { result_label: "ok", response: json_response(StatusCode::OK, value) }
    }
}

/// Builds a JSON response. The body ends with a newline, for readability in a terminal.
fn json_response<T: Serialize>(status: StatusCode, value: &T) -> Response {
    // Serialization cannot fail, because all map keys are strings.
    let mut text = serde_json::to_vec(value).unwrap_or_default();
    text.push(b'\n');
    (status, [(CONTENT_TYPE, JSON_CONTENT_TYPE)], text).into_response()
}

/// Builds the routes under `/v1/`.
pub(crate) fn routes(calls: Arc<Calls>) -> Router {
    let limiter = LongRequestLimiter::new(calls.context.options().connections_max);
    Router::new()
        .route("/v1/", any(serve))
        .route("/v1/{*call}", any(serve))
        .layer(DefaultBodyLimit::max(body::BODY_BYTES_MAX))
        .with_state(Arc::new(HttpApiState { calls, limiter, event_cache: Arc::default() }))
}

/// Returns whether the endpoint is a release, which is executed even after its client has disconnected (M56).
pub(crate) fn is_release(path: &str) -> bool {
    let Some(name) = path.trim_end_matches('/').strip_prefix("/v1/") else { return false };
    ENDPOINTS.iter().any(|(known, endpoint)| matches!(endpoint, Endpoint::Unlock | Endpoint::Release) && *known == name)
}

async fn serve(State(api): State<Arc<HttpApiState>>, peer: ConnectInfo<Peer>, request: Request) -> Response {
    let name = request.uri().path().trim_start_matches("/v1/").trim_end_matches('/');
    if name == OPENAPI_FILE_NAME {
        return ([(CONTENT_TYPE, JSON_CONTENT_TYPE)], OPENAPI_SPEC).into_response();
    }
    let endpoint = ENDPOINTS.iter().find(|(path, _)| *path == name).map(|(_, endpoint)| *endpoint);
    let endpoint = match endpoint {
        _ if request.uri().query().is_some() => Err(HttpError::QueryNotSupported),
        None if name == connect::ENDPOINT_NAME => return connect::accept(&api.calls, peer.0, request).into_response(),
        None => Err(HttpError::UnknownEndpoint),
        Some(_) if request.method() != Method::POST => Err(HttpError::MethodNotAllowed),
        Some(endpoint) => Ok(endpoint),
    };
    match endpoint {
        Ok(endpoint) => api.serve(endpoint, peer.0, request).await.unwrap_or_else(IntoResponse::into_response),
        Err(error) => error.into_response(),
    }
}

impl HttpApiState {
    /// Reads and dispatches a request, and records its metrics.
    async fn serve(&self, endpoint: Endpoint, peer: Peer, request: Request) -> Result<Response, HttpError> {
        let client = HttpClient::authenticate(peer, request.headers(), &self.calls);
        if endpoint != Endpoint::ClusterStatus {
            client.identity.count_if_anonymous();
        }
        let fields = body::read(request, deadline_after(self.calls.context.options().default_timeout)).await;
        let may_wait = fields.as_ref().is_ok_and(|fields| match endpoint {
            Endpoint::Lock => mutex::may_wait(fields),
            _ => fields.peek("wait_ms").is_some_and(|wait_ms| *wait_ms != 0),
        });
        let names_token =
            fields.as_ref().is_ok_and(|fields| fields.peek("token").is_some_and(|token| !token.is_null()));
        let call = CallTimer::start(Api::Http, endpoint.metric_label(may_wait, names_token));
        let dispatched = async { self.dispatch(endpoint, fields?, &client).await };
        match dispatched.await {
            Ok(LabeledResponse { result_label, response }) => {
                call.finish_with_label(result_label);
                Ok(response)
            }
            Err(error) => {
                error.record_failure(call, &client.identity);
                Err(error)
            }
        }
    }

    async fn dispatch(&self, endpoint: Endpoint, fields: JsonFields, client: &HttpClient) -> EndpointResult {
        let timing = CallTiming::start(None, self.calls.context.options());
        let Self { calls, limiter, event_cache } = self;
        let handler = RequestHandler { calls, limiter, event_cache, timing, client };
        // This future is moved several times per request, so the rare and large calls are boxed to keep it small.
        match endpoint {
            Endpoint::Lock => Box::pin(handler.lock_mutex(fields)).await,
            Endpoint::Renew => handler.renew_mutex(fields).await,
            Endpoint::Unlock => handler.unlock_mutex(fields).await,
            Endpoint::Hold => handler.hold(fields).await,
            Endpoint::AwaitLoss => Box::pin(handler.await_loss(fields)).await,
            Endpoint::Release => handler.release(fields).await,
            Endpoint::ListLocks => Box::pin(handler.list_locks(fields)).await,
            Endpoint::GetLock => Box::pin(handler.get_lock(fields)).await,
            Endpoint::History => Box::pin(handler.history(fields)).await,
            Endpoint::ListTracked => Box::pin(handler.list_tracked(fields)).await,
            Endpoint::Top => Box::pin(handler.top(fields)).await,
            Endpoint::Trends => Box::pin(handler.trends(fields)).await,
            Endpoint::ListSessions => Box::pin(handler.list_sessions(fields)).await,
            Endpoint::Events => Box::pin(handler.stream_events(fields)).await,
            Endpoint::Watch => Box::pin(handler.poll_events(fields)).await,
            Endpoint::ClusterStatus => Box::pin(handler.cluster_status(fields)).await,
            Endpoint::ForceRelease => Box::pin(handler.force_release(fields)).await,
            Endpoint::CancelWaiters => Box::pin(handler.cancel_waiters(fields)).await,
            Endpoint::CloseSession => Box::pin(handler.close_session(fields)).await,
        }
    }
}

impl Endpoint {
    /// Returns the call's metric label, consistent with the other APIs.
    fn metric_label(self, may_wait: bool, names_token: bool) -> &'static str {
        match self {
            Self::Lock if may_wait => "lock_wait",
            Self::Lock => "try_lock",
            Self::Renew => "renew",
            Self::Unlock => "unlock",
            Self::Hold => hold_label(may_wait, names_token),
            Self::AwaitLoss => "loss_wait",
            Self::Release => "end_hold",
            Self::ListLocks => "list",
            Self::GetLock => "get",
            Self::History => "history",
            Self::ListTracked => "list_tracked",
            Self::Top => "top",
            Self::Trends => "trends",
            Self::ListSessions => "list_sessions",
            Self::Events => "watch",
            Self::Watch => "watch_wait",
            Self::ClusterStatus => "status",
            Self::ForceRelease => "force_release",
            Self::CancelWaiters => "cancel_waiters",
            Self::CloseSession => "close_lease",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_by_token_or_hold_outlast_a_disconnect() {
        for path in ["/v1/release", "/v1/release/", "/v1/mutex/unlock"] {
            assert!(is_release(path), "{path}");
        }
        for path in ["/v1/hold", "/v1/force-release", "/v1/", "/release", "/v1.0-alpha1/unlock/store"] {
            assert!(!is_release(path), "{path}");
        }
    }
}
