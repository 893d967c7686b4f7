//! Answers that have no end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether a connection over HTTP/1.1 carries such an answer. Its client says nothing meanwhile, and is not idle. If
/// the client is gone, TCP notices, because the answer goes on.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamingFlag(Arc<AtomicBool>);

/// The answer ends when this is dropped.
#[derive(Debug)]
pub(crate) struct StreamingGuard(Arc<AtomicBool>);

impl StreamingFlag {
    /// Begins one.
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
