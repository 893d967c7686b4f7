//! Serves the connections for which the node has no room ([`crate::accept::slots`]). Monitoring works on them, and
//! every other request fails with the reason. That includes `/readyz`, so load balancers send new clients elsewhere.

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, Version};
use axum::middleware::{Next, from_fn};
use axum::response::Response;

use crate::accept::call_limits::ConnectionInfo;
use crate::accept::connections::Peer;
use crate::error::status::to_status;
use crate::http::v1::call_error_response;

/// The last three are the calls of `cluster health` and `cluster status`.
const MONITORING_PATHS: [&str; 6] = [
    "/livez",
    "/metrics",
    "/version",
    "/leasehold.v1.ClusterService/Status",
    "/leasehold.v1.ClusterService/ListRedisMoves",
    "/v1/cluster",
];

pub(super) fn with_grpc_rejections(routes: Router) -> Router {
    routes.layer(from_fn(reject_grpc))
}

pub(super) fn with_http_rejections(routes: Router) -> Router {
    routes.layer(from_fn(reject_http))
}

async fn reject_grpc(request: Request, next: Next) -> Response {
    match request.extensions().get::<ConnectionInfo>().and_then(ConnectionInfo::shortage) {
        Some(shortage) if !MONITORING_PATHS.contains(&request.uri().path()) => to_status(&shortage.into()).into_http(),
        _ => next.run(request).await,
    }
}

async fn reject_http(request: Request, next: Next) -> Response {
    let peer = request.extensions().get::<ConnectInfo<Peer>>();
    let Some(shortage) = peer.and_then(|ConnectInfo(peer)| peer.shortage()) else { return next.run(request).await };
    let is_http1 = request.version() <= Version::HTTP_11;
    let mut response = if MONITORING_PATHS.contains(&request.uri().path()) {
        next.run(request).await
    } else {
        call_error_response(shortage.into())
    };
    if is_http1 {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
