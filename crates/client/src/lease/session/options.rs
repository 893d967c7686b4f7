//! What session to open, and how to open it under an id that is free.

use std::sync::Arc;
use std::time::Duration;

use super::{SessionCore, SessionSpec};
use crate::error::Error;
use crate::ids::SessionId;
use crate::lease::inner::Inner;
use crate::options::ClientOptions;
use crate::process::{host_name, process_id};

/// A session that is not open yet.
#[derive(Debug, Clone)]
pub(crate) struct SessionOptions {
    /// `None` asks for a random id.
    pub(crate) id: Option<SessionId>,
    pub(crate) ttl: Duration,
    pub(crate) owner: String,
    pub(crate) note: String,
    /// What others see instead of host, process id and note.
    pub(crate) metadata: Option<String>,
}

impl SessionOptions {
    /// Returns a session as the options of the client describe it.
    pub(crate) fn new(options: &ClientOptions) -> Self {
        let (ttl, owner, note) = (options.session_ttl, options.owner.clone(), options.session_note.clone());
        Self { id: None, ttl, owner, note, metadata: None }
    }

    pub(crate) async fn open(self, inner: Arc<Inner>) -> Result<Arc<SessionCore>, Error> {
        let Self { id: requested_id, ttl, owner, note, metadata } = self;
        let metadata = metadata.unwrap_or_else(|| process_metadata(&note));
        let deadline = inner.call_deadline();
        loop {
            let id = requested_id.unwrap_or_else(SessionId::random);
            let spec = SessionSpec { id, ttl, owner: owner.clone(), metadata: metadata.clone() };
            match SessionCore::open(&inner, &spec, deadline).await {
                // A send whose answer was lost had opened it, and it ran out before the next answer came.
                Err(error) if error.is_session_not_found() && requested_id.is_none() => {}
                Ok(core) if requested_id.is_some() => {
                    core.share_id();
                    return Ok(core);
                }
                result => return result,
            }
        }
    }
}

fn process_metadata(note: &str) -> String {
    let mut text = format!("host={} pid={}", host_name(), process_id());
    if !note.is_empty() {
        text.push_str(" note=");
        text.push_str(note);
    }
    text
}
