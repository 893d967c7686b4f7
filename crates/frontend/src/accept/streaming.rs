//! Tracks whether a connection is sending a streaming response.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Set while an HTTP/1.1 connection is sending a streaming response, or waits for a lock. The client sends nothing
/// during that time, but must not be treated as idle. TCP detects a dead client when the server next writes.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamingFlag(Arc<AtomicBool>);

/// Clears the [`StreamingFlag`] when dropped.
#[derive(Debug)]
pub(crate) struct StreamingGuard(Arc<AtomicBool>);

impl StreamingFlag {
    /// Sets the flag until the returned guard is dropped.
    pub(crate) fn begin(&self) -> StreamingGuard {
        self.0.store(true, Ordering::Relaxed);
        StreamingGuard(Arc::clone(&self.0))
    }

    pub(super) fn is_active(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for StreamingGuard {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
