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

use super::caller::{APP_ID_HEADER, Caller, UNAUTHENTICATED};
use super::counted_call::CountedCall;
use super::error::DaprError;
use super::grpc::{try_result, unlock_result, unlock_status};
use super::locks::Authenticated;
use super::{Locks, body};
use crate::accept::connections::Peer;
use crate::auth::{self, TOKEN_HEADER, bearer_token};
use crate::calls::{CallTime, NodeHealth};
use crate::metrics::Door;

/// The body of a request has at most so many bytes.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// HTTP ends a call so much after its own deadline has passed.
const CALL_GRACE: Duration = Duration::from_secs(5);

/// Dapr's routes on one port.
#[derive(Clone)]
struct Port {
    locks: Arc<Locks>,
    health: NodeHealth,
    listener_app: Option<Arc<str>>,
}

#[derive(Debug, Serialize)]
struct Failed {
    #[serde(rename = "errorCode")]
    code: &'static str,
    message: String,
}

#[derive(Debug, Serialize)]
struct TryLocked {
    success: bool,
}

#[derive(Debug, Serialize)]
struct Unlocked {
    status: i32,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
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

/// The routes on one port. `listener_app`: the application that connects there, if the port has one.
pub(crate) fn routes(locks: Arc<Locks>, health: NodeHealth, listener_app: Option<Arc<str>>) -> Router {
    let request_max = locks.calls().options().call_default + CALL_GRACE;
    let routes = Router::new()
        .route("/v1.0-alpha1/lock/{store}", post(lock))
        .route("/v1.0-alpha1/unlock/{store}", post(unlock))
        .route("/v1.0/metadata", get(metadata))
        .route("/v1.0/healthz", get(healthz).options(healthz))
        .route("/v1.0/healthz/outbound", get(outbound).options(outbound))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, request_max))
        .with_state(Port { locks, health, listener_app });
    // The layer wraps a second copy of the routes, because a layer sees a request only after its route was chosen.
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

/// A caller without a good token.
struct Unauthenticated;

impl IntoResponse for Unauthenticated {
    fn into_response(self) -> Response {
        (StatusCode::UNAUTHORIZED, UNAUTHENTICATED).into_response()
    }
}

impl Port {
    async fn begin(&self, peer: Peer, headers: &HeaderMap, call: &'static str) -> Result<CountedCall, Unauthenticated> {
        let bytes = |name| headers.get(name).map(HeaderValue::as_bytes);
        let token = bytes(TOKEN_HEADER).or_else(|| bytes("authorization").and_then(bearer_token));
        let allowed = self.locks.authenticate(token, self.time()).await;
        let is_allowed = allowed.is_some();
        let Authenticated { principal, app } = allowed.unwrap_or_default();
        let caller = Caller {
            who: auth::Caller { door: Door::DaprHttp, address: Some(peer.address), principal },
            token_app: app,
            listener_app: self.listener_app.clone(),
            header_app: bytes(APP_ID_HEADER).map(<[u8]>::to_vec),
        };
        let counted = CountedCall::begin(caller, call);
        if !is_allowed {
            counted.deny(token.is_some());
            return Err(Unauthenticated);
        }
        Ok(counted)
    }

    fn time(&self) -> CallTime {
        CallTime::begin(None, self.locks.calls().options())
    }
}

async fn lock(
    State(port): State<Port>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    store: Result<Path<String>, PathRejection>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Unauthenticated> {
    let counted = port.begin(peer, &headers, "try_lock").await?;
    let tried = async {
        let (store, body) = sent(store, body)?;
        port.locks.try_lock(counted.caller(), body::try_lock(store, &body)?, port.time()).await
    };
    match tried.await {
        Ok(answer) => {
            counted.end(try_result(answer.success()));
            let success = answer.success();
            Ok(respond(&TryLocked { success }, move || {
                answer.hand_out();
            }))
        }
        Err(error) => Ok(fail(counted, &error)),
    }
}

async fn unlock(
    State(port): State<Port>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    store: Result<Path<String>, PathRejection>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Unauthenticated> {
    let counted = port.begin(peer, &headers, "unlock").await?;
    let unlocked = async {
        let (store, body) = sent(store, body)?;
        port.locks.unlock(counted.caller(), body::unlock(store, &body)?, port.time()).await
    };
    match unlocked.await {
        Ok(unlocked) => {
            counted.end(unlock_result(unlocked));
            Ok(Json(Unlocked { status: unlock_status(unlocked).into() }).into_response())
        }
        Err(error) => Ok(fail(counted, &error)),
    }
}

async fn metadata(
    State(port): State<Port>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Result<Json<Metadata>, Unauthenticated> {
    let counted = port.begin(peer, &headers, "get_metadata").await?;
    let metadata = port.locks.metadata(counted.caller());
    counted.end("ok");
    let component = |one: leasehold_proto::dapr::RegisteredComponents| Component {
        name: one.name,
        r#type: one.r#type,
        version: one.version,
        capabilities: one.capabilities,
    };
    Ok(Json(Metadata {
        id: metadata.id,
        runtime_version: metadata.runtime_version,
        components: metadata.registered_components.into_iter().map(component).collect(),
        extended: metadata.extended_metadata.into_iter().collect(),
    }))
}

async fn healthz(State(port): State<Port>) -> Response {
    health(&port.health, "ERR_HEALTH_NOT_READY")
}

async fn outbound(State(port): State<Port>) -> Response {
    health(&port.health, "ERR_OUTBOUND_HEALTH_NOT_READY")
}

fn health(health: &NodeHealth, code: &'static str) -> Response {
    match health.readiness() {
        Readiness::Ready => StatusCode::NO_CONTENT.into_response(),
        Readiness::NotReady(why) | Readiness::Restricted(why) | Readiness::Closed(why) => {
            let failed = Failed { code, message: format!("this node is not ready: {why}") };
            (StatusCode::INTERNAL_SERVER_ERROR, Json(failed)).into_response()
        }
    }
}

/// The store and the body of a request.
fn sent(
    store: Result<Path<String>, PathRejection>,
    body: Result<Bytes, BytesRejection>,
) -> Result<(String, Bytes), DaprError> {
    let Path(store) = store.map_err(|rejection| DaprError::Malformed(rejection.body_text()))?;
    let body = body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => DaprError::Malformed(format!("larger than the {BODY_BYTES_MAX}-byte limit")),
        _ => DaprError::Malformed(rejection.body_text()),
    })?;
    Ok((store, body))
}

fn fail(counted: CountedCall, error: &DaprError) -> Response {
    counted.fail(error);
    let failed = Failed { code: error.code(), message: error.to_string() };
    (error.http(), Json(failed)).into_response()
}

/// A response that calls `on_sent` when the connection takes the body. If it never does, `on_sent` is dropped uncalled.
fn respond(answer: &TryLocked, on_sent: impl FnOnce() + Send + 'static) -> Response {
    // This cannot fail: the answer has one bool.
    let json = Bytes::from(serde_json::to_vec(answer).unwrap_or_default());
    let headers =
        [(CONTENT_TYPE, HeaderValue::from_static("application/json")), (CONTENT_LENGTH, HeaderValue::from(json.len()))];
    let body = Body::from_stream(stream::once(async move {
        on_sent();
        Ok::<_, Infallible>(json)
    }));
    (headers, body).into_response()
}
