//! The deadline for receiving HTTP/1 request headers or the HTTP/2 preface.
//!
//! The deadline starts at the first byte. hyper's own timeout starts after the previous response, and would close idle
//! connections that clients keep in pools. After the preface, keep-alive pings detect incomplete frames.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Context;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Sleep;

pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The progress of a connection's requests, as recorded by the HTTP server.
#[derive(Debug, Default)]
pub(crate) struct RequestTracker {
    request_count: AtomicU64,
    response_count: AtomicU64,
    last_was_rejected: AtomicBool,
    is_stopping: AtomicBool,
    is_http2: AtomicBool,
    is_dismissed: AtomicBool,
}

pub(super) struct HeaderDeadline {
    tracker: Arc<RequestTracker>,
    timeout: Duration,
    /// The part of the HTTP/2 preface that has not arrived yet. `None` if the client uses HTTP/1.
    remaining_preface: Option<&'static [u8]>,
    /// The number of requests that had started when the timer was set, and the timer.
    timer: Option<(u64, Pin<Box<Sleep>>)>,
}

impl RequestTracker {
    /// Records that the headers of a request have been received.
    pub(crate) fn record_request(&self) {
        self.request_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a response is ready. If `is_rejected` is set, the request body may still be unread.
    pub(crate) fn record_response(&self, is_rejected: bool) {
        self.response_count.fetch_add(1, Ordering::Relaxed);
        self.last_was_rejected.store(is_rejected, Ordering::Relaxed);
    }

    /// Records that the node is shutting down, so rejected requests are no longer drained.
    pub(crate) fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Returns whether the client has sent the HTTP/2 preface.
    pub(crate) fn is_http2(&self) -> bool {
        self.is_http2.load(Ordering::Relaxed)
    }

    /// Records that the next response must be the last one of this HTTP/1 connection.
    pub(crate) fn set_dismissed(&self) {
        self.is_dismissed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Relaxed)
    }
}

impl HeaderDeadline {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { tracker: Arc::default(), timeout, remaining_preface: Some(HTTP2_PREFACE), timer: None }
    }

    pub(super) fn tracker(&self) -> Arc<RequestTracker> {
        Arc::clone(&self.tracker)
    }

    /// Records bytes read from the client. Starts the deadline if no request is in progress.
    pub(super) fn record_read(&mut self, bytes: &[u8]) {
        self.remaining_preface =
            self.remaining_preface.and_then(|rest| rest.strip_prefix(&bytes[..bytes.len().min(rest.len())]));
        self.tracker.is_http2.store(self.is_http2(), Ordering::Relaxed);
        let is_between_requests =
            self.tracker.request_count.load(Ordering::Relaxed) == self.tracker.response_count.load(Ordering::Relaxed);
        if is_between_requests && !bytes.is_empty() {
            self.start();
        }
    }

    pub(super) fn is_expired(&mut self, cx: &mut Context<'_>) -> bool {
        self.is_running() && self.timer.as_mut().is_some_and(|(_, timer)| timer.poll_unpin(cx).is_ready())
    }

    /// Returns whether the client may still be sending a rejected request. If so, the deadline applies to draining it.
    pub(super) fn should_drain_request(&mut self) -> bool {
        if self.tracker.last_was_rejected.load(Ordering::Relaxed) {
            self.start();
        }
        self.is_running() && !self.tracker.is_stopping.load(Ordering::Relaxed)
    }

    fn start(&mut self) {
        if !self.is_http2() && !self.is_running() {
            self.timer =
                Some((self.tracker.request_count.load(Ordering::Relaxed), Box::pin(tokio::time::sleep(self.timeout))));
        }
    }

    fn is_running(&self) -> bool {
        let is_current = |(started, _): &(u64, _)| *started == self.tracker.request_count.load(Ordering::Relaxed);
        !self.is_http2() && self.timer.as_ref().is_some_and(is_current)
    }

    pub(super) fn is_http1(&self) -> bool {
        self.remaining_preface.is_none()
    }

    pub(super) fn is_http2(&self) -> bool {
        self.remaining_preface.is_some_and(<[u8]>::is_empty)
    }
}
