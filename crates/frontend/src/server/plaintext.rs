//! Refuses requests without TLS where only TLS is taken.
//!
//! The port itself cannot refuse such connections: probes and scrapers have no certificates, and ask for nothing
//! secret.

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use leasehold_platform::net::{Plaintext, Security};

use crate::accept::connections::Peer;
use crate::http::v1::refusal;

/// Serves these routes over TLS only, if the node takes nothing else.
pub(super) fn refused_if(security: Option<&Security>, router: Router) -> Router {
    let is_refused = security.is_some_and(|security| security.plaintext == Plaintext::Refused);
    if is_refused { router.layer(from_fn(check)) } else { router }
}

async fn check(request: Request, next: Next) -> Response {
    if request.extensions().get::<ConnectInfo<Peer>>().is_some_and(|ConnectInfo(peer)| peer.encrypted.get()) {
        return next.run(request).await;
    }
    let why = "refused: this port accepts only TLS: use https:// and the cluster's CA certificate";
    refusal(request.uri().path(), "ONLY_TLS", why)
}
