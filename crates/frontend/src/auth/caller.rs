//! Who calls: by which door, from where, and what it has proved to be.

use std::net::SocketAddr;

use leasehold_state_machine::{Denied, LEVEL_ACCESS, Principal, Role, StateMachine, TokenHash};

use super::audit;
use crate::error::CallError;
use crate::metrics::{self, Door};

/// The tokens that `leasehold access grant` makes begin so.
const TOKEN_START: &[u8] = b"lht_";
const BEARER: &[u8] = b"bearer ";

/// The caller of one call, or of all operations of a stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) door: Door,
    pub(crate) address: Option<SocketAddr>,
    /// None: it has proved nothing. Such calls are *unnamed*.
    pub(crate) principal: Option<Principal>,
}

/// Which quotas apply to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// It has no token although the cluster requires one, or its token is unknown or revoked.
    Unauthenticated,
    /// It has the secret, or the cluster requires no tokens.
    Unrestricted,
    /// It has a valid token.
    Token(TokenHash),
}

impl Standing {
    pub(crate) fn of(principal: Option<Principal>, state: &StateMachine) -> Self {
        match principal {
            None if state.access_required() => Self::Unauthenticated,
            Some(token @ Principal::Token(hash)) if state.level() >= LEVEL_ACCESS => {
                if is_known(&token, state) {
                    Self::Token(hash)
                } else {
                    Self::Unauthenticated
                }
            }
            _ => Self::Unrestricted,
        }
    }
}

impl Caller {
    /// Refuses a caller that does not have a role in a namespace now.
    pub(crate) fn check(&self, state: &StateMachine, needed: Role, namespace: &str) -> Result<(), CallError> {
        let checked = state.check_access(self.principal.as_ref(), needed, namespace);
        checked.map_err(|why| state.denial(self.principal.as_ref(), why, (Some(namespace), None)).into())
    }

    /// Refuses a caller that may do nothing at all.
    pub(crate) fn check_known(&self, state: &StateMachine) -> Result<(), CallError> {
        match state.check_access(self.principal.as_ref(), Role::Read, "") {
            Err(why @ (Denied::Unnamed | Denied::Unknown)) => Err(self.denial(state, why)),
            _ => Ok(()),
        }
    }

    /// The error for a denied call that is aimed at no namespace.
    pub(crate) fn denial(&self, state: &StateMachine, why: Denied) -> CallError {
        state.denial(self.principal.as_ref(), why, (None, None)).into()
    }

    /// Notes that a call was refused, if that was for want of a right.
    pub(crate) fn note(&self, error: &CallError, call: &'static str) {
        if error.denied().is_some() {
            audit::denied(self, call, error);
        }
    }

    /// Counts a call that takes a right, so that an operator learns who still comes without a name.
    pub(crate) fn count(&self) {
        if self.principal.is_none() {
            metrics::UNNAMED.count(self.door);
        }
    }
}

/// The token in a header `Authorization: Bearer TOKEN`.
pub(crate) fn bearer_token(authorization: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = authorization.split_at_checked(BEARER.len())?;
    scheme.eq_ignore_ascii_case(BEARER).then(|| token.trim_ascii())
}

/// Whom a token names.
///
/// Programs also send tokens that are meant for a proxy on the way. As long as a cluster requires none, those name
/// nobody, and do no harm.
pub(crate) fn named_by(token: &[u8], state: &StateMachine) -> Option<Principal> {
    let principal = Principal::Token(TokenHash::of(token));
    let is_ours = looks_like_ours(token) || state.access_required() || is_known(&principal, state);
    is_ours.then_some(principal)
}

/// Whether somebody has this token.
pub(crate) fn is_known(principal: &Principal, state: &StateMachine) -> bool {
    // Below that level, nobody asks.
    state.level() >= LEVEL_ACCESS && state.check_access(Some(principal), Role::Read, "") != Err(Denied::Unknown)
}

/// Whether a text can only be a token of Leasehold.
pub(crate) fn looks_like_ours(token: &[u8]) -> bool {
    token.starts_with(TOKEN_START)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_is_read_in_any_letter_case() {
        for header in ["Bearer lht_x", "bearer lht_x", "BEARER   lht_x "] {
            assert_eq!(bearer_token(header.as_bytes()), Some(&b"lht_x"[..]), "{header:?}");
        }
        for other in ["", "Basic lht_x", "lht_x", "Bearer"] {
            assert_eq!(bearer_token(other.as_bytes()), None, "{other:?}");
        }
    }

    #[test]
    fn the_tokens_of_others_name_nobody() {
        let state = StateMachine::new();
        assert_eq!(named_by(b"eyJhbGciOiJIUzI1NiJ9.e30.x", &state), None);
        assert_eq!(named_by(b"lht_x", &state), Some(Principal::Token(TokenHash::of(b"lht_x"))));
    }
}
