//! The caller of a call: what it says of itself, and by which port it came.

use std::sync::Arc;

use super::error::LockFailure;
use crate::auth;
use crate::options::{AppIdSource, DaprStore, check_name_part};

/// The header, or gRPC metadata, with the application.
pub(super) const APP_ID_HEADER: &str = "dapr-app-id";
/// The answer to a caller without a valid token.
pub(super) const UNAUTHENTICATED_MESSAGE: &str = "invalid api token";

#[derive(Debug, Clone)]
pub(crate) struct DaprClient {
    pub(super) identity: auth::ClientContext,
    /// The application of its token.
    pub(super) token_app_id: Option<String>,
    /// The application of its port.
    pub(super) listener_app_id: Option<Arc<str>>,
    /// The header, unchecked.
    pub(super) header_app_id: Option<Vec<u8>>,
}

impl DaprClient {
    /// The application, by the rule of a store. None: the caller names none, and the store has no default.
    pub(super) fn app_id(&self, store: &DaprStore) -> Result<Option<String>, LockFailure> {
        let from = store.app_id_from;
        let app = match from {
            AppIdSource::Token => self.token_app_id.clone(),
            AppIdSource::Listener => self.listener_app_id.as_deref().map(str::to_owned),
            AppIdSource::Header => self.validated_header_app_id()?,
            AppIdSource::Fixed => None,
        };
        Ok(app.or_else(|| store.app_id.clone()))
    }

    /// The application in the header. An empty header counts as none.
    pub(super) fn validated_header_app_id(&self) -> Result<Option<String>, LockFailure> {
        let invalid = |problem: String| LockFailure::InvalidAppId { from: AppIdSource::Header, problem };
        let Some(bytes) = self.header_app_id.as_ref().filter(|bytes| !bytes.is_empty()) else { return Ok(None) };
        let text = std::str::from_utf8(bytes).map_err(|error| invalid(format!("is not valid UTF-8: {error}")))?;
        check_name_part(text).map_err(invalid)?;
        Ok(Some(text.to_owned()))
    }
}
