//! Resolves the grant that a command identifies by lock name and token.

use super::state::StateMachine;
use crate::{FencingToken, LossReason, Rejection};

/// The status of the grant identified by a lock name and token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GrantStatus {
    /// The grant is a current grant of the lock.
    Held,
    /// The grant has ended, with the reason if it is still recorded. If there is no record, the token may have belonged
    /// to another lock.
    Ended(Option<LossReason>),
}

impl StateMachine {
    /// Expires the grant if it is due, then returns its status. Rejects a token that belongs to another lock or was
    /// never issued.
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
