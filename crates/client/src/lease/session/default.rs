//! The default session of a client, for all locks that name no other.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{SessionCore, SessionOptions};
use crate::error::Error;
use crate::lease::client_core::ClientCore;
use crate::runtime::with_timeout;

type OpenResult = Option<Result<Arc<SessionCore>, Error>>;

/// The first lock that needs it opens it for all. After a loss, the next one opens it anew.
#[derive(Debug, Default)]
pub(crate) struct DefaultSession(Mutex<DefaultSessionState>);

#[derive(Debug, Default)]
enum DefaultSessionState {
    #[default]
    Closed,
    Opening(watch::Receiver<OpenResult>),
    Open(Arc<SessionCore>),
    /// The client is shutting down, and opens no more sessions.
    ShutDown,
}

impl DefaultSession {
    /// Returns the session, which is alive. Waits for it to be opened, for `bound` at most.
    pub(crate) async fn get_or_open(
        &self,
        shared: &Arc<ClientCore>,
        timeout: Duration,
    ) -> Result<Arc<SessionCore>, Error> {
        let mut opening = {
            let mut state = self.0.lock();
            match &*state {
                DefaultSessionState::Open(core) if core.is_alive() => return Ok(core.clone()),
                DefaultSessionState::ShutDown => return Err(Error::Closed),
                // If the task that opens it has ended with its runtime, no answer will come.
                DefaultSessionState::Opening(opening) if opening.has_changed().is_ok() => opening.clone(),
                DefaultSessionState::Opening(_) | DefaultSessionState::Open(_) | DefaultSessionState::Closed => {
                    let (opened, opening) = watch::channel(None);
                    *state = DefaultSessionState::Opening(opening.clone());
                    drop(state);
                    spawn_open(shared, opened);
                    opening
                }
            }
        };
        let opened = with_timeout(timeout, opening.wait_for(Option::is_some)).await;
        match opened.as_ref().map(|result| result.as_deref()) {
            Some(Ok(Some(result))) => result.clone(),
            Some(Ok(None) | Err(_)) => Err(Error::Closed),
            None => Err(Error::Unavailable {
                message: format!("no session yet; {}", shared.inner.endpoints.describe_errors()),
            }),
        }
    }

    /// Takes the session out of use for good. If it is being opened, it is closed as soon as it is open.
    pub(crate) fn shut_down(&self) {
        *self.0.lock() = DefaultSessionState::ShutDown;
    }

    /// Notes the outcome of an opening, and returns what the waiting tasks get. If the client is shutting down, the
    /// session is dropped, which closes it.
    fn finish_open(&self, result: Result<Arc<SessionCore>, Error>) -> Result<Arc<SessionCore>, Error> {
        let mut state = self.0.lock();
        if matches!(*state, DefaultSessionState::ShutDown) {
            drop(state);
            return Err(Error::Closed);
        }
        *state = result.as_ref().map_or(DefaultSessionState::Closed, |core| DefaultSessionState::Open(core.clone()));
        result
    }
}

/// Opens a session in a task of its own. One caller may stop waiting while others still want the session.
fn spawn_open(shared: &Arc<ClientCore>, result_tx: watch::Sender<OpenResult>) {
    let opening = SessionOptions::new(&shared.inner.options).open(shared.inner.clone());
    let (spawner, shared): (_, Weak<ClientCore>) = (shared.inner.spawner.clone(), Arc::downgrade(shared));
    spawner.spawn_tracked(async move {
        let result = opening.await;
        // The last handle of the client has gone, so it needs no session. The session is dropped, which closes it.
        let Some(shared) = shared.upgrade() else { return };
        if let Ok(core) = &result {
            shared.add_opened_session(core);
        }
        result_tx.send_replace(Some(shared.default_session.finish_open(result)));
    });
}
