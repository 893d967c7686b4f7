//! The caller of a call: what it says of itself, and by which port it came.

use std::sync::Arc;

use subtle::ConstantTimeEq;

use super::error::Failure;
use super::options::{AppIdFrom, DaprStore, DaprToken, check_part};
use crate::caller;

/// The header, or gRPC metadata, with the token.
pub(crate) const TOKEN_HEADER: &str = "dapr-api-token";
/// The header, or gRPC metadata, with the application.
pub(super) const APP_ID_HEADER: &str = "dapr-app-id";
/// The answer to a caller without a valid token.
pub(super) const UNAUTHENTICATED: &str = "invalid api token";

#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(super) who: caller::Caller,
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

/// Finds the token of a call. The time that this takes does not tell how close a wrong token is.
pub(crate) fn find_token<'a>(tokens: &'a [DaprToken], sent: &[u8]) -> Option<&'a DaprToken> {
    let mut found = None;
    for token in tokens {
        if bool::from(token.token.as_bytes().ct_eq(sent)) {
            found = Some(token);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_found_whole_or_not_at_all() {
        let token = |token: &str, app: &str| DaprToken { token: token.into(), app_id: Some(app.into()) };
        let tokens = [token("one", "a"), token("other", "b")];
        let app = |sent: &str| find_token(&tokens, sent.as_bytes()).and_then(|token| token.app_id.as_deref());
        assert_eq!((app("one"), app("other")), (Some("a"), Some("b")));
        for wrong in ["", "on", "one ", "onE", "ones"] {
            assert_eq!(app(wrong), None, "{wrong:?}");
        }
    }
}
