use super::state::StateMachine;
use crate::{Outcome, RAISED_COUNTER_MAX, RaiseCounters};

impl StateMachine {
    /// Raises the token and lease counters. Never lowers them.
    pub(super) fn raise_counters(&mut self, raise: RaiseCounters) -> Outcome {
        let (header, to) = (self.tables.header_mut(), raise.minimum.min(RAISED_COUNTER_MAX));
        header.next_token = header.next_token.max(to);
        header.next_lease = header.next_lease.max(to);
        Outcome::Done
    }

    /// Returns whether all future tokens and lease numbers will be at least `number`.
    #[must_use]
    pub fn are_counters_at_least(&self, number: u64) -> bool {
        self.tables.header().next_token.min(self.tables.header().next_lease) >= number
    }
}
