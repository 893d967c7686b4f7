//! Finds out who sends a request over HTTP.

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use leasehold_platform::settings::Secret;
use leasehold_state_machine::{LEVEL_ACCESS, Role};
use subtle::{Choice, ConstantTimeEq};

use crate::accept::connections::Peer;
use crate::accept::endless::EndlessAnswer;
use crate::auth::{Caller, bearer_token, looks_like_ours, named_by};
use crate::calls::{CallTime, Calls};
use crate::error::CallError;
use crate::metrics::Door;

pub(super) struct HttpCaller {
    pub(super) who: Caller,
    /// It came with the password of the console.
    has_password: bool,
    /// Of its connection.
    pub(super) endless: EndlessAnswer,
}

impl HttpCaller {
    pub(super) fn of(peer: Peer, headers: &HeaderMap, calls: &Calls) -> Self {
        let authorization = headers.get(AUTHORIZATION).map(|value| value.as_bytes());
        // Some forget the word before the token.
        let bare = || authorization.filter(|token| looks_like_ours(token));
        let token = authorization.and_then(bearer_token).or_else(bare);
        let password = calls.options().console_password.as_ref();
        let has_password = token.zip(password).is_some_and(|(sent, password)| is_password(password, sent));
        let state = calls.node().state();
        let token = token.filter(|_| !has_password || state.access_required());
        let principal = token.and_then(|token| named_by(token, &state));
        Self {
            who: Caller { door: Door::Http, address: Some(peer.address), principal },
            has_password,
            endless: peer.endless,
        }
    }

    /// Refuses who may not take locks from their holders. An address alone is never enough for that, though a cluster
    /// that requires no tokens would allow it.
    pub(super) async fn check_operator(&self, calls: &Calls, namespace: &str, time: CallTime) -> Result<(), CallError> {
        let check = || {
            let state = calls.node().state();
            match self.who.principal {
                // Below this level, the cluster knows no tokens.
                Some(_) if state.level() >= LEVEL_ACCESS => self.who.check(&state, Role::Admin, namespace),
                _ if self.has_password && !state.access_required() => Ok(()),
                _ => Err(CallError::OperatorNeeded),
            }
        };
        if self.who.principal.is_some() && check().is_err() {
            // This node may not know yet that the token was granted.
            calls.barrier(time).await?;
        }
        check()
    }
}

/// The time that this takes does not tell how close a wrong password is.
fn is_password(password: &Secret, sent: &[u8]) -> bool {
    let is = |text: &String| text.as_bytes().ct_eq(sent);
    let meant = password.meant.as_ref().map_or(Choice::from(0), is);
    bool::from(is(&password.as_written) | meant)
}
