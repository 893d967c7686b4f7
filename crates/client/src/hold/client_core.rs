//! State shared by all clones of a client: the connection to the cluster, and the default session.

use std::fmt;
use std::sync::Arc;

use crate::hold::inner::ClientInner;
use crate::hold::session::DefaultSession;

/// The state behind a `Client`. Guards do not keep it alive, so the default session can be closed when the last clone
/// of the client is dropped.
pub(crate) struct ClientCore {
    pub(crate) inner: Arc<ClientInner>,
    pub(crate) default_session: DefaultSession,
}

impl ClientCore {
    pub(crate) fn new(inner: Arc<ClientInner>) -> Arc<Self> {
        Arc::new(Self { inner, default_session: DefaultSession::default() })
    }
}

impl fmt::Debug for ClientCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCore").field("options", &self.inner.options).finish_non_exhaustive()
    }
}
