//! Executes a release that has arrived whole, even if its client does not wait for the response (M56).
//!
//! hyper drops the requests of a connection as soon as the connection ends. [`DeferredEnd`] lets them start first, and
//! [`run`] keeps a release running afterwards. Streams and WebSockets finish their releases themselves.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::Version;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::future::{self, BoxFuture};
use futures_util::{FutureExt, StreamExt};
use leasehold_consensus::clock::{deadline_after, time_until};
use leasehold_consensus::runtime;
use tokio::sync::Semaphore;
use tokio::time::{Instant, Sleep};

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
/// Any timer suffices: the server starts all requests that it has read before its task yields.
const READ_END_DELAY: Duration = Duration::from_millis(1);
/// Ends a broken connection whose server only writes.
const WRITE_ERROR_DELAY: Duration = Duration::from_secs(1);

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

struct SpawnOnDrop {
    /// `None` once it has completed.
    call: Option<BoxFuture<'static, Response>>,
    permits: Arc<Semaphore>,
}

impl Future for SpawnOnDrop {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Response> {
        // Taken during the poll, so that a call that panics is not resumed.
        let mut call = self.call.take().expect("a completed future is not polled");
        let polled = call.poll_unpin(cx);
        self.call = polled.is_pending().then_some(call);
        polled
    }
}

impl Drop for SpawnOnDrop {
    fn drop(&mut self) {
        if let Some(call) = self.call.take()
            && let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            runtime::spawn(call.map(move |_| drop(permit)));
        }
    }
}

/// Hides the end of a connection from its server until the requests that preceded it have been read and started.
#[derive(Default)]
pub(super) struct DeferredEnd {
    read_delay: Option<Pin<Box<Sleep>>>,
    read_error: Option<io::Error>,
    reports_write_errors_at: Option<Instant>,
}

impl DeferredEnd {
    /// Records the end of the input, and the error that ended it, if any.
    pub(super) fn record_read_end(&mut self, error: Option<io::Error>) {
        (self.read_delay, self.read_error) = (Some(Box::pin(tokio::time::sleep(READ_END_DELAY))), error);
    }

    /// Returns the result of a read if the input has ended.
    pub(super) fn poll_read_end(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<()>>> {
        let Some(delay) = &mut self.read_delay else { return Poll::Ready(None) };
        ready!(delay.poll_unpin(cx));
        Poll::Ready(Some(self.read_error.take().map_or(Ok(()), Err)))
    }

    /// Lets a failed write succeed with `discarded`, so that the server continues to read.
    pub(super) fn hide_write_error<T>(
        &mut self,
        result: io::Result<T>,
        discarded: impl FnOnce() -> T,
    ) -> io::Result<T> {
        result.or_else(|error| {
            let deadline = *self.reports_write_errors_at.get_or_insert_with(|| deadline_after(WRITE_ERROR_DELAY));
            if time_until(deadline).is_zero() { Err(error) } else { Ok(discarded()) }
        })
    }
}
