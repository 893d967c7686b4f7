//! Finds out who sends a request over HTTP.

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use leasehold_platform::settings::Secret;
use leasehold_state_machine::{LEVEL_ACCESS, Role};
use subtle::{Choice, ConstantTimeEq};

use crate::accept::connections::Peer;
use crate::accept::streaming::StreamingFlag;
use crate::auth::{ClientContext, bearer_token, has_token_prefix, principal_for_token};
use crate::calls::{CallHandler, CallTiming};
use crate::error::CallError;
use crate::metrics::Api;

pub(super) struct HttpClient {
    pub(super) identity: ClientContext,
    /// It came with the password of the console.
    has_console_password: bool,
    /// Of its connection.
    pub(super) streaming: StreamingFlag,
}

impl HttpClient {
    pub(super) fn authenticate(peer: Peer, headers: &HeaderMap, calls: &CallHandler) -> Self {
        let authorization = headers.get(AUTHORIZATION).map(|value| value.as_bytes());
        // Some forget the word before the token.
        let bare_token = || authorization.filter(|token| has_token_prefix(token));
        let token = authorization.and_then(bearer_token).or_else(bare_token);
        let password = calls.options().console_password.as_ref();
        let has_console_password =
            token.zip(password).is_some_and(|(presented, password)| password_matches(password, presented));
        let state = calls.node().state();
        let token = token.filter(|_| !has_console_password || state.is_token_required());
        let principal = token.and_then(|token| principal_for_token(token, &state));
        Self {
            identity: ClientContext { api: Api::Http, address: Some(peer.address), principal },
            has_console_password,
            streaming: peer.streaming,
        }
    }

    /// Refuses who may not take locks from their holders. An address alone is never enough for that, though a cluster
    /// that requires no tokens would allow it.
    pub(super) async fn authorize_operator(
        &self,
        calls: &CallHandler,
        namespace: &str,
        time: CallTiming,
    ) -> Result<(), CallError> {
        let check = || {
            let state = calls.node().state();
            match self.identity.principal {
                // Below this level, the cluster knows no tokens.
                Some(_) if state.level() >= LEVEL_ACCESS => self.identity.check_role(&state, Role::Admin, namespace),
                _ if self.has_console_password && !state.is_token_required() => Ok(()),
                _ => Err(CallError::AdminRequired),
            }
        };
        if self.identity.principal.is_some() && check().is_err() {
            // This node may not know yet that the token was granted.
            calls.read_barrier(time).await?;
        }
        check()
    }
}

/// The time that this takes does not tell how close a wrong password is.
fn password_matches(password: &Secret, presented: &[u8]) -> bool {
    let equals = |text: &String| text.as_bytes().ct_eq(presented);
    let alternative_matches = password.cleaned.as_ref().map_or(Choice::from(0), equals);
    bool::from(equals(&password.raw) | alternative_matches)
}
