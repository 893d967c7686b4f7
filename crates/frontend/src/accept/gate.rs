//! The first step of every HTTP and gRPC request, before its body is read: unauthenticated requests queue here.
//!
//! The gate authorizes nothing. A request that has passed it is checked by its handler, like any other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;
use leasehold_state_machine::{Principal, TokenHash};

use super::call_limits::ConnectionInfo;
use super::connections::Peer;
use super::slots::Slot;
use crate::auth::{Standing, TOKEN_HEADER, bearer_token, find_token, named_by};
use crate::calls::Calls;
use crate::quota::Reservation;

/// The first requests of a connection skip the queue, so that health probes are answered however long it is.
const FREE_REQUESTS: usize = 2;
/// An unauthenticated connection is closed if it has more calls open, plus one for each anonymous lease.
const OPEN_CALLS_MAX: usize = 32;

/// Counts the open unauthenticated calls of a connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct OpenCalls(Arc<AtomicUsize>);

/// Dropping this ends the count of one call.
struct OpenCall(OpenCalls);

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Puts the gate in front of all routes.
pub(crate) fn guard(routes: Router, calls: &Arc<Calls>) -> Router {
    routes.layer(from_fn_with_state(Arc::clone(calls), pass))
}

/// Notes the standing of so many requests on a connection. Returns their place in the queue, if they have to wait.
pub(crate) fn admit(calls: &Calls, slot: &Slot, standing: Standing, requests: usize) -> Option<Reservation> {
    let standing = match (standing, slot.standing()) {
        // A proxy sends the requests of many clients over one connection. One of them must not throttle the others.
        (Standing::Unauthenticated, Standing::Token(earlier)) => calls.standing(Some(Principal::Token(earlier))),
        _ => standing,
    };
    slot.set_standing(standing);
    let waits = standing == Standing::Unauthenticated && slot.count_unauthenticated(requests) > FREE_REQUESTS;
    waits.then(|| calls.queue_unauthenticated(requests))
}

async fn pass(State(calls): State<Arc<Calls>>, request: Request, next: Next) -> Response {
    let extensions = request.extensions();
    let (slot, open, proves_secret) = match (extensions.get::<ConnectionInfo>(), extensions.get::<ConnectInfo<Peer>>())
    {
        (Some(grpc), _) => (&grpc.slot, &grpc.open, grpc.encrypted.proves_secret()),
        (None, Some(ConnectInfo(peer))) => (&peer.slot, &peer.open, false),
        (None, None) => unreachable!("both servers attach the connection to each request"),
    };
    let standing = if proves_secret { Standing::Unrestricted } else { standing_of(request.headers(), &calls) };
    let queued = admit(&calls, slot, standing, 1);
    if slot.standing() != Standing::Unauthenticated {
        return next.run(request).await;
    }
    let (others, call) = (open.0.fetch_add(1, Ordering::Relaxed), OpenCall(open.clone()));
    if others >= OPEN_CALLS_MAX + calls.node().state().leases_of_nobody() {
        slot.close.cancel();
        return StatusCode::TOO_MANY_REQUESTS.into_response();
    }
    if let Some(queued) = queued {
        queued.wait().await;
    }
    // A stream is open until its body is dropped.
    let keep_open = move |error| {
        let _open = &call;
        error
    };
    next.run(request).await.map(|body| Body::new(body.map_err(keep_open)))
}

/// The standing that any of the credentials in these headers gives.
fn standing_of(headers: &HeaderMap, calls: &Calls) -> Standing {
    let authorization =
        headers.get(AUTHORIZATION).map(|value| bearer_token(value.as_bytes()).unwrap_or(value.as_bytes()));
    let tokens = [authorization, headers.get(TOKEN_HEADER).map(HeaderValue::as_bytes)];
    let state = calls.node().state();
    let of_token = |token| match find_token(&calls.options().dapr.tokens, token) {
        Some(_) => Standing::Token(TokenHash::of(token)),
        None => Standing::of(named_by(token, &state), &state),
    };
    tokens.into_iter().flatten().map(of_token).max().unwrap_or_else(|| Standing::of(None, &state))
}
