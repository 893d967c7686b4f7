use super::state::StateMachine;
use crate::{Outcome, RAISED_COUNTER_MAX, RaiseCounters};

impl StateMachine {
    /// Never lowers them.
    pub(super) fn raise_counters(&mut self, raise: RaiseCounters) -> Outcome {
        let (header, to) = (self.tables.header_mut(), raise.to.min(RAISED_COUNTER_MAX));
        header.next_token = header.next_token.max(to);
        header.next_lease = header.next_lease.max(to);
        Outcome::Done
    }

    /// Whether all new tokens and leases have this number or a higher one.
    #[must_use]
    pub fn are_counters_at_least(&self, number: u64) -> bool {
        self.tables.header().next_token.min(self.tables.header().next_lease) >= number
    }
}
