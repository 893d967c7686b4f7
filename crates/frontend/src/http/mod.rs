//! Leasehold's HTTP API ([`v1`]) and the web [`console`]. This file defines the health, version and metrics routes.

pub(crate) mod console;
#[cfg(feature = "failpoints")]
pub(crate) mod failpoints;
pub(crate) mod v1;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, DefaultBodyLimit, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use leasehold_consensus::{Node, ReadPacer, Readiness, build_id};
use leasehold_platform::net::{PlaintextMode, TlsPolicy};
use serde::Serialize;
use tower_http::timeout::TimeoutLayer;

use crate::accept::connections::Peer;
use crate::accept::pool::ConnectionPool;
use crate::calls::Calls;
use crate::calls::context::NodeHealth;
use crate::metrics::{limit_use, namespaces, node_metrics, tracked};

/// Maximum size of a request body. None of these routes reads the body.
const BODY_BYTES_MAX: usize = 64 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The Prometheus text exposition format.
const METRICS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Debug, Serialize)]
struct VersionJson {
    name: &'static str,
    version: &'static str,
    build: &'static str,
    node_id: u64,
}

#[derive(Clone)]
struct RouterState {
    health: NodeHealth,
    node: Node,
    calls: Arc<Calls>,
    pool: Arc<ConnectionPool>,
    security: Option<TlsPolicy>,
    is_plaintext_exposed: bool,
    metrics_principals: bool,
}

/// Builds the routes `/livez`, `/readyz`, `/version` and `/metrics`.
pub(crate) fn router(calls: Arc<Calls>, pool: Arc<ConnectionPool>) -> Router {
    let (health, node, options) =
        (calls.context.health().clone(), calls.context.node().clone(), calls.context.options());
    let (security, is_plaintext_exposed) = (options.security.clone(), options.is_plaintext_exposed);
    let metrics_principals = options.metrics_principals;
    Router::new()
        // `get` also handles HEAD. HAProxy's health check uses OPTIONS by default.
        .route("/livez", get(livez).options(livez))
        .route("/readyz", get(readyz).options(readyz))
        .route("/version", get(serve_version))
        .route("/metrics", get(serve_metrics))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, REQUEST_TIMEOUT))
        .with_state(RouterState { health, node, calls, pool, security, is_plaintext_exposed, metrics_principals })
}

async fn livez() -> &'static str {
    "ok\n"
}

async fn readyz(State(state): State<RouterState>) -> impl IntoResponse {
    match state.health.readiness() {
        // A load balancer may probe on a connection that was admitted while the node had room.
        Readiness::Ready => match state.pool.shortage() {
            None => (StatusCode::OK, "ok\n".to_owned()),
            Some(shortage) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {shortage}\n")),
        },
        Readiness::NotReady(reason) | Readiness::NoNewGrants(reason) | Readiness::Unavailable(reason) => {
            let reason = state.node.explain_not_ready(reason).await;
            (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n"))
        }
    }
}

/// Never rejects a token: a scrape that fails would silence every alert. A client without a valid one gets opaque labels.
async fn serve_metrics(
    State(state): State<RouterState>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    mut headers: HeaderMap,
) -> impl IntoResponse {
    let requires_tls = state.security.as_ref().is_some_and(|security| security.plaintext == PlaintextMode::Rejected);
    if requires_tls && !peer.tls_status.is_encrypted() {
        headers.remove(AUTHORIZATION);
    }
    let client = v1::HttpClient::authenticate(peer, &headers, &state.calls).identity;
    let names = state.calls.statistics.metrics_name_filter(client).await;
    let ready = state.health.readiness() == Readiness::Ready;
    let mut text = node_metrics::render(&state.node, ready, &names).await;
    // The histograms are bounded, but can have thousands of lines.
    ReadPacer::default().record_bytes(text.len()).await;
    text += &limit_use::render(&state.node, &names).await;
    text += &node_metrics::render_tls_metrics(state.security.as_ref(), state.is_plaintext_exposed);
    text += &node_metrics::render_access_metrics();
    text += &namespaces::render_oldest_holders(&state.node, &names).await;
    text += &namespaces::render_calls(&state.calls.statistics.call_totals(), state.metrics_principals, &names);
    text += &tracked::render(&state.node, &state.calls.statistics.local_failed_tries(), &names).await;
    ([(CONTENT_TYPE, METRICS_CONTENT_TYPE)], text)
}

async fn serve_version(State(state): State<RouterState>) -> Json<VersionJson> {
    let node_id = state.node.id();
    Json(VersionJson { name: "leasehold", version: env!("CARGO_PKG_VERSION"), build: build_id::get(), node_id })
}
