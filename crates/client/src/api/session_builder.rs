//! The builder for a session.

use std::sync::Arc;
use std::time::Duration;

use crate::api::session::Session;
use crate::error::Error;
use crate::hold::client_core::ClientCore;
use crate::hold::session::SessionOptions;
use crate::ids::SessionId;

/// A builder for a session; see [`Client::session`](crate::Client::session).
#[derive(Debug, Clone)]
#[must_use = "no request is sent until you call `open`"]
pub struct SessionBuilder {
    client: Arc<ClientCore>,
    options: SessionOptions,
}

impl SessionBuilder {
    pub(crate) fn new(client: Arc<ClientCore>) -> Self {
        let options = SessionOptions::new(&client.inner.options);
        Self { client, options }
    }

    /// Sets the TTL. The default is the client's `session_ttl`.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.ttl = ttl;
        self
    }

    /// Sets the owner label of the session, and of each of its locks that has none of its own. The default is the
    /// client's owner.
    pub fn owner(mut self, owner: impl Into<String>) -> Self {
        self.options.owner = owner.into();
        self
    }

    /// Sets a note that is shown in the session's metadata, next to the host and process id. The default is the
    /// client's `session_note`.
    pub fn note(mut self, note: impl Into<String>) -> Self {
        self.options.note = note.into();
        self
    }

    /// Sets the session's metadata, replacing the host, process id and note.
    pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
        self.options.metadata = Some(metadata.into());
        self
    }

    /// Sets the session id. Prefer the random default: anyone who knows the id can use the session.
    pub fn id(mut self, id: SessionId) -> Self {
        self.options.id = Some(id);
        self
    }

    /// Opens the session. If you drop the future, the session is closed in the background.
    pub async fn open(self) -> Result<Session, Error> {
        let Self { client, options } = self;
        let opening = options.open(client.inner.clone());
        let core = client.inner.shutdown_gate.run_unless_closed(Box::pin(opening)).await?;
        Ok(Session::new(client, core))
    }
}
