use super::state::StateMachine;
use crate::{FencingToken, Outcome, RAISED_COUNTER_MAX, RaiseCounters};

impl StateMachine {
    /// Raises the token and lease counters. Never lowers them.
    pub(super) fn raise_counters(&mut self, raise: RaiseCounters) -> Outcome {
        let header = self.tables.header_mut();
        header.next_lease = header.next_lease.max(raise.minimum.min(RAISED_COUNTER_MAX));
        self.raise_tokens(raise.minimum)
    }

    /// Raises the token counter. Never lowers it.
    pub(super) fn raise_tokens(&mut self, minimum: u64) -> Outcome {
        let header = self.tables.header_mut();
        header.next_token = header.next_token.max(minimum.min(RAISED_COUNTER_MAX));
        Outcome::Done
    }

    /// Returns the lowest token that a future grant can have.
    #[must_use]
    pub fn next_token(&self) -> FencingToken {
        FencingToken(self.tables.header().next_token)
    }

    /// Returns whether all future tokens and lease numbers will be at least `number`.
    #[must_use]
    pub fn are_counters_at_least(&self, number: u64) -> bool {
        self.tables.header().next_token.min(self.tables.header().next_lease) >= number
    }
}
