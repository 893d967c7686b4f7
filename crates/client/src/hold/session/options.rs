//! Session options, and opening a session under an unused id.

use std::sync::Arc;
use std::time::Duration;

use super::{SessionCore, SessionSpec};
use crate::error::Error;
use crate::hold::inner::ClientInner;
use crate::ids::SessionId;
use crate::options::ClientOptions;
use crate::process::{host_name, process_id};

#[derive(Debug, Clone)]
pub(crate) struct SessionOptions {
    /// The requested session id, or `None` for a random one.
    pub(crate) id: Option<SessionId>,
    pub(crate) ttl: Duration,
    pub(crate) owner: String,
    pub(crate) note: String,
    /// Overrides the default metadata (host, process id and note).
    pub(crate) metadata: Option<String>,
}

impl SessionOptions {
    /// Returns the session defaults from the client's options.
    pub(crate) fn new(options: &ClientOptions) -> Self {
        let (ttl, owner, note) = (options.session_ttl, options.owner.clone(), options.session_note.clone());
        Self { id: None, ttl, owner, note, metadata: None }
    }

    pub(crate) async fn open(self, inner: Arc<ClientInner>) -> Result<Arc<SessionCore>, Error> {
        let Self { id: requested_id, ttl, owner, note, metadata } = self;
        let metadata = metadata.unwrap_or_else(|| process_metadata(&note));
        let deadline = inner.call_deadline();
        loop {
            let id = requested_id.unwrap_or_else(SessionId::random);
            let spec = SessionSpec { id, ttl, owner: owner.clone(), metadata: metadata.clone() };
            match SessionCore::open(&inner, &spec, deadline).await {
                // An attempt whose response was lost opened the session, which then expired before a retry got through.
                // Use a new id.
                Err(error) if error.is_session_not_found() && requested_id.is_none() => {}
                Ok(core) if requested_id.is_some() => {
                    core.expose_id();
                    return Ok(core);
                }
                result => return result,
            }
        }
    }
}

fn process_metadata(note: &str) -> String {
    let label = if note.is_empty() { "" } else { " note=" };
    format!("host={} pid={}{label}{note}", host_name(), process_id())
}
