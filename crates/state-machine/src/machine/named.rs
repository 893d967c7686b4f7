//! Grants that a command names by lock and token.

use super::state::StateMachine;
use crate::{FencingToken, LossReason, Refusal};

/// What a lock and a token name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NamedGrant {
    /// A grant of the lock.
    Held,
    /// A grant that has ended, of this lock or of one that is forgotten. The reason is there if it is remembered.
    Gone(Option<LossReason>),
}

impl StateMachine {
    /// Ends the grant if it is due, then tells what the token names. The token of another lock is refused, and so is
    /// one that was never given out.
    pub(super) fn named_grant(
        &mut self,
        namespace: &str,
        name: &str,
        token: FencingToken,
    ) -> Result<NamedGrant, Refusal> {
        self.touch_grant(token);
        let wrong = || Refusal::WrongToken { token, name: name.to_owned() };
        if token.0 == 0 || token.0 >= self.tables.header().next_token {
            return Err(wrong());
        }
        if let Some(grant) = self.tables.grants().get(&token) {
            return if self.tables.lock_of(grant).is(namespace, name) { Ok(NamedGrant::Held) } else { Err(wrong()) };
        }
        match self.tables.losses().of_token(token) {
            Some((lost, _)) if !lost.is(namespace, name) => Err(wrong()),
            Some((_, loss)) => Ok(NamedGrant::Gone(Some(loss.reason))),
            None => {
                let released = self.tables.was_released(token);
                Ok(NamedGrant::Gone(released.then_some(LossReason::Released)))
            }
        }
    }
}
