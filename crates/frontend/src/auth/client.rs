//! The client of a call: its API, its address, and the principal that it has authenticated as.

use std::net::SocketAddr;

use leasehold_consensus::Sender;
use leasehold_state_machine::{DenialReason, LEVEL_ACCESS, Principal, RedisSender, Role, StateMachine, TokenHash};

use super::audit;
use crate::error::{CallError, CallResult};
use crate::metrics::{self, Api};

/// Prefix of the tokens that `leasehold access grant` generates.
const TOKEN_PREFIX: &[u8] = b"lht_";
const BEARER_PREFIX: &[u8] = b"bearer ";

/// The client of one call, or of all operations on a stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientContext {
    pub(crate) api: Api,
    pub(crate) address: Option<SocketAddr>,
    /// `None` if the client is anonymous.
    pub(crate) principal: Option<Principal>,
    /// Set for a client of the Redis port.
    pub(crate) redis: Option<RedisSender>,
    /// Set for a force-release or the close of a session that the console password has authorized.
    pub(crate) is_console_operator: bool,
    /// Set for a request that a browser sent, as for the console.
    pub(crate) is_web_page: bool,
}

/// Determines which quotas apply to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QuotaClass {
    /// The client has no token although the cluster requires one, or its token is unknown or revoked.
    Unauthenticated,
    /// The client has the cluster secret, or the cluster does not require tokens.
    Unrestricted,
    /// The client has a valid token.
    Token(TokenHash),
}

impl QuotaClass {
    pub(crate) fn from_principal(principal: Option<Principal>, state: &StateMachine) -> Self {
        match principal {
            None if state.is_token_required() => Self::Unauthenticated,
            Some(token @ Principal::Token(hash)) if state.level() >= LEVEL_ACCESS => {
                if is_known_principal(&token, state) { Self::Token(hash) } else { Self::Unauthenticated }
            }
            _ => Self::Unrestricted,
        }
    }
}

impl ClientContext {
    pub(crate) fn new(api: Api, address: Option<SocketAddr>, principal: Option<Principal>) -> Self {
        Self { api, address, principal, redis: None, is_console_operator: false, is_web_page: false }
    }

    /// Every command that a Redis client can cause must be submitted with this, so that it obeys M131.
    pub(crate) fn sender(&self) -> Sender {
        Sender { principal: self.principal, redis: self.redis }
    }

    /// Checks that the client currently has `required_role` in `namespace`.
    pub(crate) fn check_role(&self, state: &StateMachine, required_role: Role, namespace: &str) -> CallResult<()> {
        let checked = state.check_access(self.principal.as_ref(), required_role, namespace);
        checked.map_err(|reason| state.lock_denial(self.principal.as_ref(), reason, (Some(namespace), None)).into())
    }

    /// Rejects a client whose token is unknown, or is missing although required.
    pub(crate) fn check_authenticated(&self, state: &StateMachine) -> CallResult<()> {
        match state.check_access(self.principal.as_ref(), Role::Read, "") {
            Err(reason @ (DenialReason::TokenRequired | DenialReason::UnknownToken)) => {
                Err(self.denial_error(state, reason))
            }
            _ => Ok(()),
        }
    }

    /// Builds the error for a denied call that does not target a namespace.
    pub(crate) fn denial_error(&self, state: &StateMachine, reason: DenialReason) -> CallError {
        state.lock_denial(self.principal.as_ref(), reason, (None, None)).into()
    }

    /// Writes an audit line if `error` is a permission denial.
    pub(crate) fn audit_if_denied(&self, error: &CallError, call: &'static str) {
        if error.denial_reason().is_some() {
            audit::log_denial(self, call, error);
        }
    }

    /// Counts an anonymous call that needs a permission, so that operators can see whether any clients still lack a
    /// token.
    pub(crate) fn count_if_anonymous(&self) {
        if self.principal.is_none() {
            metrics::ANONYMOUS_CALLS.increment(self.api);
        }
    }
}

/// Extracts the token from an `Authorization: Bearer TOKEN` header.
pub(crate) fn bearer_token(authorization: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = authorization.split_at_checked(BEARER_PREFIX.len())?;
    scheme.eq_ignore_ascii_case(BEARER_PREFIX).then(|| token.trim_ascii())
}

/// Returns the principal that a token identifies.
///
/// Clients may also send tokens that are meant for a proxy. As long as the cluster does not require tokens, those are
/// ignored and the client is anonymous.
pub(crate) fn principal_for_token(token: &[u8], state: &StateMachine) -> Option<Principal> {
    let principal = Principal::Token(TokenHash::from_token(token));
    let is_leasehold_token =
        has_token_prefix(token) || state.is_token_required() || is_known_principal(&principal, state);
    is_leasehold_token.then_some(principal)
}

/// Returns whether the cluster recognizes this principal.
pub(crate) fn is_known_principal(principal: &Principal, state: &StateMachine) -> bool {
    // A state that has not caught up with the log may be below this level, where `check_access` accepts any token.
    state.level() >= LEVEL_ACCESS
        && state.check_access(Some(principal), Role::Read, "") != Err(DenialReason::UnknownToken)
}

/// Returns whether `token` has the prefix of a Leasehold token.
pub(crate) fn has_token_prefix(token: &[u8]) -> bool {
    token.starts_with(TOKEN_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bearer_scheme_is_case_insensitive() {
        for header in ["Bearer lht_x", "bearer lht_x", "BEARER   lht_x "] {
            assert_eq!(bearer_token(header.as_bytes()), Some(&b"lht_x"[..]), "{header:?}");
        }
        for other in ["", "Basic lht_x", "lht_x", "Bearer"] {
            assert_eq!(bearer_token(other.as_bytes()), None, "{other:?}");
        }
    }

    #[test]
    fn third_party_token_has_no_principal() {
        let state = StateMachine::new();
        assert_eq!(principal_for_token(b"eyJhbGciOiJIUzI1NiJ9.e30.x", &state), None);
        assert_eq!(principal_for_token(b"lht_x", &state), Some(Principal::Token(TokenHash::from_token(b"lht_x"))));
    }
}
