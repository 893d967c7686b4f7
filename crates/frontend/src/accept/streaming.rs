//! Tracks whether an HTTP connection has a long-lived request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Set while an HTTP connection is sending a streaming response, or waits for a lock. Over HTTP/2, it can have several
/// such requests. [`super::silence`] describes the effect.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamingFlag(Arc<AtomicUsize>);

/// Keeps the [`StreamingFlag`] set until it is dropped.
#[derive(Debug)]
pub(crate) struct StreamingGuard(Arc<AtomicUsize>);

impl StreamingFlag {
    pub(crate) fn begin(&self) -> StreamingGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        StreamingGuard(Arc::clone(&self.0))
    }

    pub(super) fn is_active(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl Drop for StreamingGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
