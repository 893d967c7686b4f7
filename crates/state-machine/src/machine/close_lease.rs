use super::state::StateMachine;
use crate::{CloseLease, CloseLeaseOutcome, LeaseId, LossReason, Outcome};

impl StateMachine {
    /// Returns the number of grants and waits that closing `lease` would end, minus one. Ending the lease itself counts
    /// as one unit of work, which covers the first.
    #[must_use]
    pub fn close_lease_cost(&self, lease: LeaseId) -> usize {
        self.tables.close_lease_cost(lease)
    }

    /// Ends a lease with all its grants and waits. The outcome reports whether the lease existed.
    pub(super) fn close_lease(&mut self, close: &CloseLease) -> Outcome {
        self.expire_lease_if_due(close.lease);
        let closed = self.tables.leases().contains_key(&close.lease);
        let grants_ended = self.end_lease(close.lease, LossReason::LeaseClosed);
        Outcome::LeaseClosed(CloseLeaseOutcome { closed, grants_ended })
    }
}
