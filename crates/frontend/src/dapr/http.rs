//! Dapr's lock API over HTTP.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::rejection::{BytesRejection, PathRejection};
use axum::extract::{ConnectInfo, DefaultBodyLimit, Path, Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::middleware::map_request;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::stream;
use leasehold_consensus::Readiness;
use serde::Serialize;
use tower_http::timeout::TimeoutLayer;

use super::client::{APP_ID_HEADER, DaprClient, UNAUTHENTICATED_MESSAGE};
use super::error::DaprError;
use super::grpc::{try_lock_result_label, unlock_result_label, unlock_status};
use super::locks::DaprIdentity;
use super::tracked_call::TrackedCall;
use super::{DaprLocks, body};
use crate::accept::connections::Peer;
use crate::auth::{self, TOKEN_HEADER, bearer_token};
use crate::calls::context::{CallTiming, NodeHealth};
use crate::error::status;
use crate::metrics::Api;

const BODY_BYTES_MAX: usize = 64 * 1024;
/// How long after a call's own deadline the HTTP layer times out the request.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

/// State shared by the Dapr routes of one listener.
#[derive(Clone)]
struct ListenerState {
    locks: Arc<DaprLocks>,
    health: NodeHealth,
    listener_app_id: Option<Arc<str>>,
}

#[derive(Debug, Serialize)]
struct ErrorBody {
    #[serde(rename = "errorCode")]
    code: &'static str,
    message: String,
}

#[derive(Debug, Serialize)]
struct TryLockResponse {
    success: bool,
}

#[derive(Debug, Serialize)]
struct UnlockResponse {
    status: i32,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct MetadataResponse {
    id: String,
    runtime_version: String,
    components: Vec<Component>,
    extended: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
struct Component {
    name: String,
    r#type: String,
    version: String,
    capabilities: Vec<String>,
}

/// Builds the routes for one listener. `listener_app_id` is the app id configured for that listener, if any.
pub(crate) fn routes(locks: Arc<DaprLocks>, health: NodeHealth, listener_app_id: Option<Arc<str>>) -> Router {
    let request_timeout = locks.context.options().default_timeout + TIMEOUT_MARGIN;
    let routes = Router::new()
        .route("/v1.0-alpha1/lock/{store}", post(try_lock))
        .route("/v1.0-alpha1/unlock/{store}", post(unlock))
        .route("/v1.0/metadata", get(get_metadata))
        .route("/v1.0/healthz", get(healthz).options(healthz))
        .route("/v1.0/healthz/outbound", get(healthz_outbound).options(healthz_outbound))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, request_timeout))
        .with_state(ListenerState { locks, health, listener_app_id });
    // A layer runs only after routing, so the rewritten path has to be routed by a second copy of the routes.
    let with_single_slashes =
        Router::new().fallback_service(routes.clone()).layer(map_request(remove_repeated_slashes));
    routes.fallback_service(with_single_slashes)
}

/// Removes repeated slashes from a path. SDKs append their path to the configured address, which may end in a slash.
async fn remove_repeated_slashes(mut request: Request) -> Request {
    let uri = request.uri();
    let mut path = String::with_capacity(uri.path().len());
    for character in uri.path().chars() {
        if character != '/' || !path.ends_with('/') {
            path.push(character);
        }
    }
    if let Some(query) = uri.query() {
        path.push('?');
        path.push_str(query);
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = PathAndQuery::try_from(path).ok();
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
    request
}

/// The response to a client whose token is missing or invalid.
type AuthError = (StatusCode, &'static str);

impl ListenerState {
    async fn begin_call(&self, peer: Peer, headers: &HeaderMap, call: &'static str) -> Result<TrackedCall, AuthError> {
        let bytes = |name| headers.get(name).map(HeaderValue::as_bytes);
        let token = bytes(TOKEN_HEADER).or_else(|| bytes("authorization").and_then(bearer_token));
        let authenticated = self.locks.authenticate(token, self.call_timing()).await;
        let is_authenticated = authenticated.is_some();
        let DaprIdentity { principal, app_id } = authenticated.unwrap_or_default();
        let client = DaprClient {
            identity: auth::ClientContext::new(Api::DaprHttp, Some(peer.address), principal),
            token_app_id: app_id,
            listener_app_id: self.listener_app_id.clone(),
            header_app_id: bytes(APP_ID_HEADER).map(<[u8]>::to_vec),
        };
        let tracked = TrackedCall::begin(client, call);
        if !is_authenticated {
            tracked.deny(token.is_some());
            return Err((StatusCode::UNAUTHORIZED, UNAUTHENTICATED_MESSAGE));
        }
        Ok(tracked)
    }

    fn call_timing(&self) -> CallTiming {
        CallTiming::start(None, self.locks.context.options())
    }
}

async fn try_lock(
    State(state): State<ListenerState>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    store: Result<Path<String>, PathRejection>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, AuthError> {
    let tracked = state.begin_call(peer, &headers, "try_lock").await?;
    let attempt = async {
        let (store, body) = extract_store_and_body(store, body)?;
        state.locks.try_lock(&tracked.client, body::parse_try_lock(store, &body)?, state.call_timing()).await
    };
    match attempt.await {
        Ok(outcome) => {
            tracked.finish(try_lock_result_label(outcome.success));
            Ok(respond_with_callback(&TryLockResponse { success: outcome.success }, move || {
                outcome.mark_delivered();
            }))
        }
        Err(error) => Ok(fail_call(tracked, &error)),
    }
}

async fn unlock(
    State(state): State<ListenerState>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    store: Result<Path<String>, PathRejection>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, AuthError> {
    let tracked = state.begin_call(peer, &headers, "unlock").await?;
    let unlocked = async {
        let (store, body) = extract_store_and_body(store, body)?;
        state.locks.unlock(&tracked.client, body::parse_unlock(store, &body)?, state.call_timing()).await
    };
    match unlocked.await {
        Ok(unlocked) => {
            tracked.finish(unlock_result_label(unlocked));
            Ok(Json(UnlockResponse { status: unlock_status(unlocked).into() }).into_response())
        }
        Err(error) => Ok(fail_call(tracked, &error)),
    }
}

async fn get_metadata(
    State(state): State<ListenerState>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Result<Json<MetadataResponse>, AuthError> {
    let tracked = state.begin_call(peer, &headers, "get_metadata").await?;
    let metadata = state.locks.metadata(&tracked.client);
    tracked.finish("ok");
    let component = |registered: leasehold_proto::dapr::RegisteredComponents| Component {
        name: registered.name,
        r#type: registered.r#type,
        version: registered.version,
        capabilities: registered.capabilities,
    };
    Ok(Json(MetadataResponse {
        id: metadata.id,
        runtime_version: metadata.runtime_version,
        components: metadata.registered_components.into_iter().map(component).collect(),
        extended: metadata.extended_metadata.into_iter().collect(),
    }))
}

async fn healthz(State(state): State<ListenerState>) -> Response {
    health_response(&state.health, "ERR_HEALTH_NOT_READY")
}

async fn healthz_outbound(State(state): State<ListenerState>) -> Response {
    health_response(&state.health, "ERR_OUTBOUND_HEALTH_NOT_READY")
}

fn health_response(health: &NodeHealth, code: &'static str) -> Response {
    match health.readiness() {
        Readiness::Ready => StatusCode::NO_CONTENT.into_response(),
        Readiness::NotReady(reason) | Readiness::NoNewGrants(reason) | Readiness::Unavailable(reason) => {
            let error_body = ErrorBody { code, message: format!("this node is not ready: {reason}") };
            (StatusCode::INTERNAL_SERVER_ERROR, Json(error_body)).into_response()
        }
    }
}

/// Unwraps the store name and the body, mapping extractor rejections to Dapr errors.
fn extract_store_and_body(
    store: Result<Path<String>, PathRejection>,
    body: Result<Bytes, BytesRejection>,
) -> Result<(String, Bytes), DaprError> {
    let Path(store) = store.map_err(|rejection| DaprError::MalformedRequest(rejection.body_text()))?;
    let body = body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            DaprError::MalformedRequest(format!("larger than the {BODY_BYTES_MAX}-byte limit"))
        }
        _ => DaprError::MalformedRequest(rejection.body_text()),
    })?;
    Ok((store, body))
}

fn fail_call(tracked: TrackedCall, error: &DaprError) -> Response {
    tracked.fail(error);
    let error_body = ErrorBody { code: error.error_code(), message: error.to_string() };
    let retry_after = error.call_error().and_then(status::retry_after_header).map(|header| [header]);
    (error.http_status(), retry_after, Json(error_body)).into_response()
}

/// Builds a response that calls `on_sent` when the connection reads the body. If the body is never read, `on_sent` is
/// dropped without being called.
fn respond_with_callback(payload: &TryLockResponse, on_sent: impl FnOnce() + Send + 'static) -> Response {
    // Serializing a single bool cannot fail.
    let json = Bytes::from(serde_json::to_vec(payload).unwrap_or_default());
    let headers =
        [(CONTENT_TYPE, HeaderValue::from_static("application/json")), (CONTENT_LENGTH, HeaderValue::from(json.len()))];
    let body = Body::from_stream(stream::once(async move {
        on_sent();
        Ok::<_, Infallible>(json)
    }));
    (headers, body).into_response()
}
