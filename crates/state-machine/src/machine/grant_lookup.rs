//! Grants that a command names by lock and token.

use super::state::StateMachine;
use crate::{FencingToken, LossReason, Rejection};

/// What a lock and a token name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GrantStatus {
    /// A grant of the lock.
    Held,
    /// A grant that has ended, of this lock or of one that is forgotten. The reason is there if it is remembered.
    Ended(Option<LossReason>),
}

impl StateMachine {
    /// Ends the grant if it is due, then tells what the token names. The token of another lock is refused, and so is
    /// one that was never given out.
    pub(super) fn resolve_grant(
        &mut self,
        namespace: &str,
        name: &str,
        token: FencingToken,
    ) -> Result<GrantStatus, Rejection> {
        self.expire_grant_if_due(token);
        let wrong_token = || Rejection::WrongToken { token, name: name.to_owned() };
        if token.0 == 0 || token.0 >= self.tables.header().next_token {
            return Err(wrong_token());
        }
        if let Some(grant) = self.tables.grants().get(&token) {
            return if self.tables.lock_of(grant).matches(namespace, name) {
                Ok(GrantStatus::Held)
            } else {
                Err(wrong_token())
            };
        }
        match self.tables.losses().get_by_token(token) {
            Some((lost, _)) if !lost.matches(namespace, name) => Err(wrong_token()),
            Some((_, loss)) => Ok(GrantStatus::Ended(Some(loss.reason))),
            None => {
                let released = self.tables.was_released(token);
                Ok(GrantStatus::Ended(released.then_some(LossReason::Released)))
            }
        }
    }
}
