//! The client's default session, used by all locks that do not specify another.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{SessionCore, SessionOptions};
use crate::connection::pauses::with_timeout_unless_paused;
use crate::error::Error;
use crate::hold::client_core::ClientCore;
use crate::hold::shutdown_gate::ShutdownGate;

type SessionResult = Result<Arc<SessionCore>, Error>;
type OpenResult = Option<SessionResult>;

/// A session that is opened lazily by the first acquire that needs it. After a loss, the next acquire opens a new one.
#[derive(Debug, Default)]
pub(crate) struct DefaultSession(Mutex<DefaultSessionState>);

#[derive(Debug, Default)]
enum DefaultSessionState {
    #[default]
    Closed,
    Opening(watch::Receiver<OpenResult>),
    Open(Arc<SessionCore>),
}

impl DefaultSession {
    /// Returns a live session, waiting up to `timeout` for one to be opened.
    pub(crate) async fn get_or_open(&self, client: &Arc<ClientCore>, timeout: Duration) -> SessionResult {
        let mut opening = {
            let mut state = self.0.lock();
            match &*state {
                _ if client.inner.shutdown_gate.is_closed() => return Err(Error::Closed),
                DefaultSessionState::Open(core) if core.is_alive() => return Ok(core.clone()),
                // Join the open that is in progress, unless its task was dropped with its runtime. In that case the
                // channel is closed and no result will arrive.
                DefaultSessionState::Opening(opening) if opening.has_changed().is_ok() => opening.clone(),
                DefaultSessionState::Opening(_) | DefaultSessionState::Open(_) | DefaultSessionState::Closed => {
                    let (opened, opening) = watch::channel(None);
                    *state = DefaultSessionState::Opening(opening.clone());
                    drop(state);
                    spawn_open(client, opened);
                    opening
                }
            }
        };
        let opened = with_timeout_unless_paused(&client.inner.clock, timeout, opening.wait_for(Option::is_some)).await;
        match opened.as_ref().map(|result| result.as_deref()) {
            Some(Ok(Some(result))) => result.clone(),
            Some(Ok(None) | Err(_)) => Err(Error::Closed),
            None => Err(Error::Unavailable {
                message: format!("no session yet; {}", client.inner.endpoints.describe_errors()),
            }),
        }
    }

    /// Drops the default session, which closes it once it has no guard or handle. The shutdown gate must be closed, so
    /// that no other session takes its place.
    pub(crate) fn shut_down(&self) {
        *self.0.lock() = DefaultSessionState::Closed;
    }

    /// Records the result of opening the session, and returns the result for the waiting tasks. If the client is
    /// shutting down, the session is dropped, which closes it.
    fn finish_open(&self, gate: &ShutdownGate, result: SessionResult) -> SessionResult {
        let mut state = self.0.lock();
        if gate.is_closed() {
            drop(state);
            return Err(Error::Closed);
        }
        *state = result.as_ref().map_or(DefaultSessionState::Closed, |core| DefaultSessionState::Open(core.clone()));
        result
    }
}

/// Opens the session in a separate task, because one caller may stop waiting while others still need it.
fn spawn_open(client: &Arc<ClientCore>, result_tx: watch::Sender<OpenResult>) {
    let opening = SessionOptions::new(&client.inner.options).open(client.inner.clone());
    let (spawner, client): (_, Weak<ClientCore>) = (client.inner.spawner.clone(), Arc::downgrade(client));
    spawner.spawn_tracked(async move {
        let result = opening.await;
        // If the last client handle has been dropped, drop the session too, which closes it.
        let Some(client) = client.upgrade() else { return };
        result_tx.send_replace(Some(client.default_session.finish_open(&client.inner.shutdown_gate, result)));
    });
}
