//! Leasehold's HTTP API ([`v1`]) and the web [`console`]. This file has the routes for health, version and metrics.

pub(crate) mod console;
#[cfg(feature = "failpoints")]
pub(crate) mod failpoints;
pub(crate) mod v1;

use std::time::Duration;

use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use leasehold_consensus::{Node, Readiness, build_id};
use leasehold_platform::net::Security;
use serde::Serialize;
use tower_http::timeout::TimeoutLayer;

use crate::calls::NodeHealth;
use crate::metrics::{limit_use, node_metrics};
use crate::options::FrontendOptions;

/// No route reads the body of its request.
const BODY_BYTES_MAX: usize = 64 * 1024;
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// The text format of Prometheus.
const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Debug, Serialize)]
struct Version {
    name: &'static str,
    version: &'static str,
    build: &'static str,
    node_id: u64,
}

#[derive(Clone)]
struct Shared {
    health: NodeHealth,
    node: Node,
    security: Option<Security>,
    open_in_plaintext: bool,
}

/// `/livez`, `/readyz`, `/version`, `/metrics`.
pub(crate) fn router(health: NodeHealth, node: Node, options: &FrontendOptions) -> Router {
    let (security, open_in_plaintext) = (options.security.clone(), options.open_in_plaintext);
    Router::new()
        // `get` includes HEAD. HAProxy checks with OPTIONS by default.
        .route("/livez", get(livez).options(livez))
        .route("/readyz", get(readyz).options(readyz))
        .route("/version", get(version))
        .route("/metrics", get(tell_metrics))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, REQUEST_MAX))
        .with_state(Shared { health, node, security, open_in_plaintext })
}

async fn livez() -> &'static str {
    "ok\n"
}

async fn readyz(State(shared): State<Shared>) -> impl IntoResponse {
    match shared.health.readiness() {
        Readiness::Ready => (StatusCode::OK, "ok\n".to_owned()),
        Readiness::NotReady(why) | Readiness::Restricted(why) | Readiness::Closed(why) => {
            let why = shared.node.explain(why).await;
            (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n"))
        }
    }
}

async fn tell_metrics(State(shared): State<Shared>) -> impl IntoResponse {
    let ready = shared.health.readiness() == Readiness::Ready;
    let text = node_metrics::page(&shared.node, ready).await
        + &limit_use::metric(&shared.node).await
        + &node_metrics::encryption(shared.security.as_ref(), shared.open_in_plaintext)
        + &node_metrics::callers();
    ([(CONTENT_TYPE, METRICS_TYPE)], text)
}

async fn version(State(shared): State<Shared>) -> Json<Version> {
    Json(Version {
        name: "leasehold",
        version: env!("CARGO_PKG_VERSION"),
        build: build_id::get(),
        node_id: shared.node.id(),
    })
}
