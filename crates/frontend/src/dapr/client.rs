//! The identity of a Dapr client and the sources of its app id.

use std::sync::Arc;

use super::error::LockFailure;
use crate::auth;
use crate::options::{AppIdSource, DaprStore, check_name_part};

/// The HTTP header or gRPC metadata key that carries the app id.
pub(super) const APP_ID_HEADER: &str = "dapr-app-id";
/// The error message for a missing or invalid token.
pub(super) const UNAUTHENTICATED_MESSAGE: &str = "invalid api token";

#[derive(Debug, Clone)]
pub(crate) struct DaprClient {
    pub(super) identity: auth::ClientContext,
    /// The app id configured for the client's token.
    pub(super) token_app_id: Option<String>,
    /// The app id configured for the listener that the client connected to.
    pub(super) listener_app_id: Option<Arc<str>>,
    /// The raw app id header, not yet validated.
    pub(super) header_app_id: Option<Vec<u8>>,
}

impl DaprClient {
    /// Returns the app id from the source that `store` specifies, or else the store's default app id, if any.
    pub(super) fn app_id(&self, store: &DaprStore) -> Result<Option<String>, LockFailure> {
        let from = store.app_id_source;
        let app = match from {
            AppIdSource::Token => self.token_app_id.clone(),
            AppIdSource::Listener => self.listener_app_id.as_deref().map(str::to_owned),
            AppIdSource::Header => self.validated_header_app_id()?,
            AppIdSource::Fixed => None,
        };
        Ok(app.or_else(|| store.app_id.clone()))
    }

    /// Validates and returns the app id header. An empty header is treated as absent.
    pub(super) fn validated_header_app_id(&self) -> Result<Option<String>, LockFailure> {
        let invalid = |problem: String| LockFailure::InvalidAppId { origin: AppIdSource::Header, problem };
        let Some(bytes) = self.header_app_id.as_ref().filter(|bytes| !bytes.is_empty()) else { return Ok(None) };
        let text = std::str::from_utf8(bytes).map_err(|error| invalid(format!("is not valid UTF-8: {error}")))?;
        check_name_part(text).map_err(invalid)?;
        Ok(Some(text.to_owned()))
    }
}
