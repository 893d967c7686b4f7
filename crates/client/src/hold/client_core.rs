//! State shared by all clones of a client: the connection to the cluster, and the sessions.

use std::fmt;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::hold::inner::ClientInner;
use crate::hold::session::{DefaultSession, SessionCore};

/// The state behind a `Client`. Guards do not keep it alive, so the default session can be closed when the last clone
/// of the client is dropped.
pub(crate) struct ClientCore {
    pub(crate) inner: Arc<ClientInner>,
    pub(crate) default_session: DefaultSession,
    /// Sessions that this client opened. A shutdown closes the idle ones.
    opened_sessions: Mutex<Vec<Weak<SessionCore>>>,
    /// Sessions that another client opened. A shutdown does not close them.
    attached_sessions: Mutex<Vec<Weak<SessionCore>>>,
}

impl ClientCore {
    pub(crate) fn new(inner: Arc<ClientInner>) -> Arc<Self> {
        let (opened_sessions, attached_sessions) = (Mutex::default(), Mutex::default());
        Arc::new(Self { inner, default_session: DefaultSession::default(), opened_sessions, attached_sessions })
    }

    pub(crate) fn add_opened_session(&self, core: &Arc<SessionCore>) {
        register_session(&self.opened_sessions, core);
    }

    pub(crate) fn add_attached_session(&self, core: &Arc<SessionCore>) {
        register_session(&self.attached_sessions, core);
    }

    pub(crate) fn take_opened_sessions(&self) -> Vec<Weak<SessionCore>> {
        std::mem::take(&mut *self.opened_sessions.lock())
    }

    pub(crate) fn take_attached_sessions(&self) -> Vec<Weak<SessionCore>> {
        std::mem::take(&mut *self.attached_sessions.lock())
    }
}

fn register_session(sessions: &Mutex<Vec<Weak<SessionCore>>>, core: &Arc<SessionCore>) {
    let mut sessions = sessions.lock();
    sessions.retain(|session| session.strong_count() > 0);
    sessions.push(Arc::downgrade(core));
}

impl fmt::Debug for ClientCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCore").field("options", &self.inner.options).finish_non_exhaustive()
    }
}
