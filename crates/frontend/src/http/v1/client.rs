//! Authenticates HTTP clients.

use axum::http::HeaderMap;
use axum::http::header::{AUTHORIZATION, ORIGIN};
use leasehold_platform::settings::Secret;
use subtle::{Choice, ConstantTimeEq};

use crate::accept::connections::Peer;
use crate::accept::streaming::StreamingFlag;
use crate::auth::{ClientContext, bearer_token, has_token_prefix, principal_for_token};
use crate::calls::Calls;
use crate::metrics::Api;

pub(crate) struct HttpClient {
    pub(crate) identity: ClientContext,
    /// Whether the request carried the console password.
    pub(super) has_console_password: bool,
    /// Used to mark the client's connection as carrying a streaming response.
    pub(super) streaming_flag: StreamingFlag,
}

impl HttpClient {
    pub(crate) fn authenticate(peer: Peer, headers: &HeaderMap, calls: &Calls) -> Self {
        let authorization = headers.get(AUTHORIZATION).map(|value| value.as_bytes());
        // Some clients omit the `Bearer` scheme.
        let bare_token = || authorization.filter(|token| has_token_prefix(token));
        let token = authorization.and_then(bearer_token).or_else(bare_token);
        let password = calls.context.options().console_password.as_ref();
        let has_console_password =
            token.zip(password).is_some_and(|(presented, password)| password_matches(password, presented));
        let state = calls.context.state();
        let token = token.filter(|_| !has_console_password || state.is_token_required());
        let principal = token.and_then(|token| principal_for_token(token, &state));
        let identity = ClientContext::new(Api::Http, Some(peer.address), principal);
        Self {
            identity: ClientContext { is_web_page: headers.contains_key(ORIGIN), ..identity },
            has_console_password,
            streaming_flag: peer.streaming,
        }
    }
}

/// Compares in constant time, so that timing does not reveal how close a wrong password is.
fn password_matches(password: &Secret, presented: &[u8]) -> bool {
    let equals = |text: &String| text.as_bytes().ct_eq(presented);
    let alternative_matches = password.cleaned.as_ref().map_or(Choice::from(0), equals);
    bool::from(equals(&password.raw) | alternative_matches)
}
