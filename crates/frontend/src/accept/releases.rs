//! Executes a release that has arrived whole, even if its client does not wait for the response (M56).
//!
//! hyper drops the requests of a connection as soon as the connection ends. A client that sends a release and exits
//! would then keep its lock until the TTL. Each step of a release therefore has its own protection:
//!
//! | After a disconnect, the release must still be | Ensured by |
//! | --- | --- |
//! | Read from the socket | [`super::write_errors`] |
//! | Started | [`super::read_end`] |
//! | Given its body | [`end_body_at_error`] |
//! | Run to its end | [`SpawnOnDrop`] |
//!
//! The first two apply to all requests of a connection, so [`run`] stops those that are not releases. Streams and
//! WebSockets finish their releases themselves.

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

/// An API's test of whether the call with this path is a release. Such a call must name a token or a hold, so that a
/// late one cannot free a later grant.
pub(crate) type IsRelease = fn(&str) -> bool;

/// Handles any request. Once the client has disconnected, a release continues, and every other call stops.
pub(super) async fn run(
    context: &CallContext,
    slot: &ConnectionSlot,
    is_release: IsRelease,
    request: Request,
    next: Next,
) -> Response {
    if is_release(request.uri().path()) {
        let call = next.run(end_body_at_error(request)).boxed();
        return SpawnOnDrop::new(call, Arc::clone(&context.quotas().background_releases)).await;
    }
    // The disconnect is checked first. An acquire that arrives with it must not start: its grant would be lost.
    tokio::select! {
        biased;
        () = future::poll_fn(|_| poll_disconnect(slot)) => {}
        response = next.run(request) => return response,
    }
    // hyper drops this future when it reads the end of the connection.
    future::pending().await
}

/// Registers no waker. It only has to keep a call from making progress, and a call makes none unless it is polled.
fn poll_disconnect(slot: &ConnectionSlot) -> Poll<()> {
    if slot.has_ended.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }
}

/// Over HTTP/2, the end of the connection is an error in the body, even after its last byte. This treats an error as
/// the end of the body. A message that really is truncated then fails to parse.
fn end_body_at_error(request: Request) -> Request {
    if request.version() != Version::HTTP_2 {
        return request;
    }
    let until_error = |body: Body| body.into_data_stream().take_while(|chunk| future::ready(chunk.is_ok()));
    request.map(|body| Body::from_stream(until_error(body)))
}
