//! The deadline for the headers of an HTTP/1 request, and for the preface of HTTP/2.
//!
//! It starts with their first byte. The timeout of hyper starts after the previous response, and would close idle
//! connections that clients keep in pools. After the preface, keep-alive pings detect a frame that stays incomplete.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Context;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Sleep;

/// How long headers may take.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// What the HTTP server reports to a connection about its requests.
#[derive(Debug, Default)]
pub(crate) struct RequestTracker {
    started: AtomicU64,
    completed: AtomicU64,
    last_was_rejected: AtomicBool,
    is_stopping: AtomicBool,
}

pub(super) struct HeaderDeadline {
    tracker: Arc<RequestTracker>,
    timeout: Duration,
    /// What has not arrived of the preface. None: the client speaks HTTP/1.
    remaining_preface: Option<&'static [u8]>,
    /// With the number of requests that had begun at its start.
    timer: Option<(u64, Pin<Box<Sleep>>)>,
}

impl RequestTracker {
    /// The headers of a request are complete.
    pub(crate) fn record_request(&self) {
        self.started.fetch_add(1, Ordering::Relaxed);
    }

    /// The response is ready. `is_rejected`: the body of the request may be unread.
    pub(crate) fn record_response(&self, is_rejected: bool) {
        self.completed.fetch_add(1, Ordering::Relaxed);
        self.last_was_rejected.store(is_rejected, Ordering::Relaxed);
    }

    /// The node stops, and no longer waits for the rest of a rejected request.
    pub(crate) fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

impl HeaderDeadline {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { tracker: Arc::default(), timeout, remaining_preface: Some(HTTP2_PREFACE), timer: None }
    }

    pub(super) fn tracker(&self) -> Arc<RequestTracker> {
        Arc::clone(&self.tracker)
    }

    /// Notes bytes of the client. Between two requests, they start the deadline.
    pub(super) fn record_read(&mut self, bytes: &[u8]) {
        self.remaining_preface =
            self.remaining_preface.and_then(|rest| rest.strip_prefix(&bytes[..bytes.len().min(rest.len())]));
        let is_between_requests =
            self.tracker.started.load(Ordering::Relaxed) == self.tracker.completed.load(Ordering::Relaxed);
        if is_between_requests && !bytes.is_empty() {
            self.start();
        }
    }

    pub(super) fn is_expired(&mut self, cx: &mut Context<'_>) -> bool {
        self.is_running() && self.timer.as_mut().is_some_and(|(_, timer)| timer.poll_unpin(cx).is_ready())
    }

    /// Whether the client may still be sending a request that was rejected. If so, the deadline applies to the rest.
    pub(super) fn should_drain_request(&mut self) -> bool {
        if self.tracker.last_was_rejected.load(Ordering::Relaxed) {
            self.start();
        }
        self.is_running() && !self.tracker.is_stopping.load(Ordering::Relaxed)
    }

    fn start(&mut self) {
        if !self.is_http2() && !self.is_running() {
            self.timer =
                Some((self.tracker.started.load(Ordering::Relaxed), Box::pin(tokio::time::sleep(self.timeout))));
        }
    }

    fn is_running(&self) -> bool {
        let is_current = |(started, _): &(u64, _)| *started == self.tracker.started.load(Ordering::Relaxed);
        !self.is_http2() && self.timer.as_ref().is_some_and(is_current)
    }

    fn is_http2(&self) -> bool {
        self.remaining_preface.is_some_and(<[u8]>::is_empty)
    }
}
