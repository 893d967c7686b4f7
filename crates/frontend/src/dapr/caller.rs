//! The caller of a call: what it says of itself, and by which port it came.

use std::sync::Arc;

use super::error::Failure;
use crate::auth;
use crate::options::{AppIdFrom, DaprStore, check_part};

/// The header, or gRPC metadata, with the application.
pub(super) const APP_ID_HEADER: &str = "dapr-app-id";
/// The answer to a caller without a valid token.
pub(super) const UNAUTHENTICATED: &str = "invalid api token";

#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(super) who: auth::Caller,
    /// The application of its token.
    pub(super) token_app: Option<String>,
    /// The application of its port.
    pub(super) listener_app: Option<Arc<str>>,
    /// The header, unchecked.
    pub(super) header_app: Option<Vec<u8>>,
}

impl Caller {
    /// The application, by the rule of a store. None: the caller names none, and the store has no default.
    pub(super) fn app_id(&self, store: &DaprStore) -> Result<Option<String>, Failure> {
        let from = store.app_id_from;
        let app = match from {
            AppIdFrom::Token => self.token_app.clone(),
            AppIdFrom::Listener => self.listener_app.as_deref().map(str::to_owned),
            AppIdFrom::Header => self.checked_header_app()?,
            AppIdFrom::Fixed => None,
        };
        Ok(app.or_else(|| store.app_id.clone()))
    }

    /// The application in the header. An empty header counts as none.
    pub(super) fn checked_header_app(&self) -> Result<Option<String>, Failure> {
        let bad = |problem: String| Failure::BadAppId { from: AppIdFrom::Header, problem };
        let Some(bytes) = self.header_app.as_ref().filter(|bytes| !bytes.is_empty()) else { return Ok(None) };
        let text = std::str::from_utf8(bytes).map_err(|error| bad(format!("is not valid UTF-8: {error}")))?;
        check_part(text).map_err(bad)?;
        Ok(Some(text.to_owned()))
    }
}
