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
pub(crate) const HEADERS_MAX: Duration = Duration::from_secs(10);
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// What the HTTP server reports to a connection about its requests.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    begun: AtomicU64,
    answered: AtomicU64,
    last_was_rejected: AtomicBool,
    is_stopping: AtomicBool,
}

pub(super) struct HeaderDeadline {
    requests: Arc<Requests>,
    max: Duration,
    /// What has not arrived of the preface. None: the client speaks HTTP/1.
    preface: Option<&'static [u8]>,
    /// With the number of requests that had begun at its start.
    timer: Option<(u64, Pin<Box<Sleep>>)>,
}

impl Requests {
    /// The headers of a request are complete.
    pub(crate) fn begin(&self) {
        self.begun.fetch_add(1, Ordering::Relaxed);
    }

    /// The response is ready. `is_rejected`: the body of the request may be unread.
    pub(crate) fn answer(&self, is_rejected: bool) {
        self.answered.fetch_add(1, Ordering::Relaxed);
        self.last_was_rejected.store(is_rejected, Ordering::Relaxed);
    }

    /// The node stops, and no longer waits for the rest of a rejected request.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

impl HeaderDeadline {
    pub(super) fn new(max: Duration) -> Self {
        Self { requests: Arc::default(), max, preface: Some(HTTP2_PREFACE), timer: None }
    }

    pub(super) fn requests(&self) -> Arc<Requests> {
        Arc::clone(&self.requests)
    }

    /// Notes bytes of the client. Between two requests, they start the deadline.
    pub(super) fn note_read(&mut self, bytes: &[u8]) {
        self.preface = self.preface.and_then(|rest| rest.strip_prefix(&bytes[..bytes.len().min(rest.len())]));
        let is_between = self.requests.begun.load(Ordering::Relaxed) == self.requests.answered.load(Ordering::Relaxed);
        if is_between && !bytes.is_empty() {
            self.start();
        }
    }

    pub(super) fn has_passed(&mut self, cx: &mut Context<'_>) -> bool {
        self.is_running() && self.timer.as_mut().is_some_and(|(_, timer)| timer.poll_unpin(cx).is_ready())
    }

    /// Whether the client may still be sending a request that was rejected. If so, the deadline applies to the rest.
    pub(super) fn awaits_rest(&mut self) -> bool {
        if self.requests.last_was_rejected.load(Ordering::Relaxed) {
            self.start();
        }
        self.is_running() && !self.requests.is_stopping.load(Ordering::Relaxed)
    }

    fn start(&mut self) {
        if !self.is_http2() && !self.is_running() {
            self.timer = Some((self.requests.begun.load(Ordering::Relaxed), Box::pin(tokio::time::sleep(self.max))));
        }
    }

    fn is_running(&self) -> bool {
        let is_current = |(begun, _): &(u64, _)| *begun == self.requests.begun.load(Ordering::Relaxed);
        !self.is_http2() && self.timer.as_ref().is_some_and(is_current)
    }

    fn is_http2(&self) -> bool {
        self.preface.is_some_and(<[u8]>::is_empty)
    }
}
