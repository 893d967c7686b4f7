//! Holds back the traffic of connections, so that a test can cut a node off from its clients.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;

type PollOpen = dyn Fn(&mut Context<'_>) -> Poll<()> + Send + Sync;

/// While a gate is closed, its connections neither read nor write. The default gate is always open. Cheap to clone.
#[derive(Clone, Default)]
pub struct Gate(Option<Arc<PollOpen>>);

impl Gate {
    /// Creates a gate that is open whenever `poll_open` is ready.
    pub fn new(poll_open: impl Fn(&mut Context<'_>) -> Poll<()> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(poll_open)))
    }

    /// Returns `Ready` if the gate is open. Otherwise, the task is woken once it opens.
    #[inline]
    pub fn poll_open(&self, context: &mut Context<'_>) -> Poll<()> {
        self.0.as_ref().map_or(Poll::Ready(()), |poll_open| poll_open(context))
    }

    /// Waits until the gate is open.
    pub async fn opened(&self) {
        poll_fn(|context| self.poll_open(context)).await;
    }

    /// Returns whether the gate is open now.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.opened().now_or_never().is_some()
    }
}

impl PartialEq for Gate {
    fn eq(&self, other: &Self) -> bool {
        let address = |gate: &Self| gate.0.as_ref().map(|poll_open| Arc::as_ptr(poll_open).cast::<()>());
        address(self) == address(other)
    }
}

impl Eq for Gate {}

impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Gate").finish_non_exhaustive()
    }
}
