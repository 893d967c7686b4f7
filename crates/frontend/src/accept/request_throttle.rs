//! Middleware that throttles unauthenticated HTTP and gRPC requests before their bodies are read.
//!
//! The middleware does not authorize anything. Handlers still check every request that passes it.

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
use super::releases::{self, IsRelease};
use super::slots::ConnectionSlot;
use crate::auth::{QuotaClass, TOKEN_HEADER, bearer_token, find_token, principal_for_token};
use crate::calls::context::CallContext;
use crate::quota::Reservation;

/// Number of initial requests per connection that are not throttled, so that health probes succeed regardless of the
/// backlog.
const UNTHROTTLED_REQUESTS: usize = 2;
/// Maximum number of open calls on an unauthenticated connection, plus one for each anonymously acquired lease. A
/// connection that exceeds the limit is closed.
const OPEN_CALLS_MAX: usize = 32;

/// Counts the open unauthenticated calls of a connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct OpenCallCounter(Arc<AtomicUsize>);

/// Decrements the counter when dropped.
struct OpenCallGuard(OpenCallCounter);

impl Drop for OpenCallGuard {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Clone)]
struct ThrottleState {
    context: Arc<CallContext>,
    is_release: IsRelease,
}

/// The requests that pass also get the guarantee of [`releases`], and count against the memory limit.
pub(crate) fn with_throttling(routes: Router, context: &Arc<CallContext>, is_release: IsRelease) -> Router {
    let state = ThrottleState { context: Arc::clone(context), is_release };
    routes.layer(from_fn_with_state(state, throttle_unauthenticated))
}

/// Records the quota class of a batch of `requests` on a connection. Returns a reservation to wait for if they are
/// throttled.
pub(crate) fn admit_requests(
    context: &CallContext,
    slot: &ConnectionSlot,
    quota_class: QuotaClass,
    requests: usize,
) -> Option<Reservation> {
    let quota_class = match (quota_class, slot.quota_class()) {
        // A proxy multiplexes many clients over one connection. One unauthenticated client must not get the others
        // throttled.
        (QuotaClass::Unauthenticated, QuotaClass::Token(earlier)) => {
            context.quota_class(Some(Principal::Token(earlier)))
        }
        _ => quota_class,
    };
    slot.set_quota_class(quota_class);
    let must_wait = quota_class == QuotaClass::Unauthenticated
        && slot.add_unauthenticated_requests(requests) > UNTHROTTLED_REQUESTS;
    must_wait.then(|| context.reserve_unauthenticated(requests))
}

async fn throttle_unauthenticated(State(state): State<ThrottleState>, request: Request, next: Next) -> Response {
    let ThrottleState { context, is_release } = state;
    let extensions = request.extensions();
    let (slot, open_calls, has_proven_secret) =
        match (extensions.get::<ConnectionInfo>(), extensions.get::<ConnectInfo<Peer>>()) {
            (Some(grpc), _) => (&grpc.slot, &grpc.open_calls, grpc.tls_status.has_cluster_secret()),
            (None, Some(ConnectInfo(peer))) => (&peer.slot, &peer.open_calls, false),
            (None, None) => unreachable!("both servers attach the connection to each request"),
        };
    let quota_class =
        if has_proven_secret { QuotaClass::Unrestricted } else { quota_class_of(request.headers(), &context) };
    let reservation = admit_requests(&context, slot, quota_class, 1);
    let slot = Arc::clone(slot);
    if slot.quota_class() != QuotaClass::Unauthenticated {
        // Unauthenticated requests have their own limits, and must not use up the memory of the others.
        let _in_flight = context.quotas().call_memory.count_call();
        return releases::run(&context, &slot, is_release, request, next).await;
    }
    let (other_calls, call) = (open_calls.0.fetch_add(1, Ordering::Relaxed), OpenCallGuard(open_calls.clone()));
    if other_calls >= OPEN_CALLS_MAX + context.state().anonymous_lease_count() {
        slot.close_token.cancel();
        return StatusCode::TOO_MANY_REQUESTS.into_response();
    }
    if let Some(reservation) = reservation {
        reservation.wait().await;
    }
    // A streaming call counts as open until its response body is dropped.
    let keep_open = move |error| {
        let _open = &call;
        error
    };
    releases::run(&context, &slot, is_release, request, next).await.map(|body| Body::new(body.map_err(keep_open)))
}

/// Returns the highest quota class among the credentials in `headers`.
fn quota_class_of(headers: &HeaderMap, context: &CallContext) -> QuotaClass {
    let authorization =
        headers.get(AUTHORIZATION).map(|value| bearer_token(value.as_bytes()).unwrap_or(value.as_bytes()));
    let tokens = [authorization, headers.get(TOKEN_HEADER).map(HeaderValue::as_bytes)];
    let state = context.state();
    let class_of_token = |token| match find_token(&context.options().dapr.tokens, token) {
        Some(_) => QuotaClass::Token(TokenHash::from_token(token)),
        None => QuotaClass::from_principal(principal_for_token(token, &state), &state),
    };
    tokens.into_iter().flatten().map(class_of_token).max().unwrap_or_else(|| QuotaClass::from_principal(None, &state))
}
