use super::state::StateMachine;
use crate::{CloseLease, Closed, LeaseId, LossReason, Outcome};

impl StateMachine {
    /// How many grants and waits would end with a lease.
    #[must_use]
    pub fn ends_with(&self, lease: LeaseId) -> usize {
        self.tables.hanging_on(lease)
    }

    /// Ends a lease with all that hangs on it. The answer says whether there was such a lease.
    pub(super) fn close_lease(&mut self, close: &CloseLease) -> Outcome {
        self.touch_lease(close.lease);
        let closed = self.tables.leases().contains_key(&close.lease);
        let grants_ended = self.end_lease(close.lease, LossReason::LeaseClosed);
        Outcome::Closed(Closed { closed, grants_ended })
    }
}
