//! The sessions that a client has opened or attached to.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::SessionCore;

/// The sessions that a shutdown must signal or close. The list does not keep them alive.
#[derive(Debug, Default)]
pub(crate) struct SessionList(Mutex<Vec<Weak<SessionCore>>>);

impl SessionList {
    pub(super) fn add(&self, core: &Arc<SessionCore>) {
        let mut sessions = self.0.lock();
        sessions.retain(|session| session.strong_count() > 0);
        sessions.push(Arc::downgrade(core));
    }

    pub(crate) fn all(&self) -> Vec<Arc<SessionCore>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}
