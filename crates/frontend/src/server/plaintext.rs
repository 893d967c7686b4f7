//! Rejects plaintext HTTP requests when TLS is required.
//!
//! The listener itself cannot reject plaintext connections, because health probes and metrics scrapers have no
//! certificates. They request nothing secret.

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use leasehold_platform::net::{PlaintextMode, TlsPolicy};

use crate::accept::connections::Peer;
use crate::http::v1::forbidden_response;

/// Restricts these routes to TLS connections if the node denies plaintext.
pub(super) fn with_tls_check(security: Option<&TlsPolicy>, router: Router) -> Router {
    let requires_tls = security.is_some_and(|security| security.plaintext == PlaintextMode::Rejected);
    if requires_tls { router.layer(from_fn(require_tls)) } else { router }
}

async fn require_tls(request: Request, next: Next) -> Response {
    if request.extensions().get::<ConnectInfo<Peer>>().is_some_and(|ConnectInfo(peer)| peer.tls_status.is_encrypted()) {
        return next.run(request).await;
    }
    let message = "refused: this port accepts only TLS: use https:// and the cluster's CA certificate";
    forbidden_response(request.uri().path(), "ONLY_TLS", message)
}
