//! Executes a release that has arrived whole, even if its client does not wait for the response (M56).
//!
//! hyper drops the requests of a connection as soon as the connection ends. `DeferredEnd` lets them start first, and
//! [`run`] keeps a release running afterwards. Streams and WebSockets finish their releases themselves.

mod spawn_on_drop;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use axum::body::Body;
use axum::extract::Request;
use axum::http::Version;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{FutureExt, StreamExt, future};

use self::spawn_on_drop::SpawnOnDrop;
use super::slots::ConnectionSlot;
use crate::calls::context::CallContext;

/// These calls name a token or a hold, so a late one cannot free a later grant.
const PATHS: [&str; 5] = [
    "/v1/mutex/unlock",
    "/leasehold.v1.MutexService/Unlock",
    "/v1/release",
    "/leasehold.v1.LockService/Release",
    "/leasehold.v1.HoldService/EndHold",
];

fn is_release(request: &Request) -> bool {
    PATHS.contains(&request.uri().path().trim_end_matches('/'))
}

/// Handles any request. If this future is dropped, a release continues in the background.
pub(super) async fn run(context: &CallContext, slot: &ConnectionSlot, mut request: Request, next: Next) -> Response {
    if !is_release(&request) {
        // Nobody would receive a grant. No waker is needed: the server soon drops this future anyway.
        let has_ended =
            future::poll_fn(|_| if slot.has_ended.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending });
        tokio::select! {
            biased;
            () = has_ended => {}
            response = next.run(request) => return response,
        }
        return future::pending().await;
    }
    if request.version() == Version::HTTP_2 {
        // The end of the connection is an error even after the whole body. A truncated message fails to parse anyway.
        let until_error = |body: Body| body.into_data_stream().take_while(|chunk| future::ready(chunk.is_ok()));
        request = request.map(|body| Body::from_stream(until_error(body)));
    }
    SpawnOnDrop { call: Some(next.run(request).boxed()), permits: Arc::clone(&context.quotas().background_releases) }
        .await
}
