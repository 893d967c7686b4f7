use super::state::StateMachine;
use crate::{CloseLease, CloseLeaseOutcome, LeaseId, LossReason, Outcome};

impl StateMachine {
    /// How many grants and waits would end with a lease.
    #[must_use]
    pub fn close_lease_cost(&self, lease: LeaseId) -> usize {
        self.tables.extra_dependent_count(lease)
    }

    /// Ends a lease with all that hangs on it. The answer says whether there was such a lease.
    pub(super) fn close_lease(&mut self, close: &CloseLease) -> Outcome {
        self.expire_lease_if_due(close.lease);
        let closed = self.tables.leases().contains_key(&close.lease);
        let grants_ended = self.end_lease(close.lease, LossReason::LeaseClosed);
        Outcome::Closed(CloseLeaseOutcome { closed, grants_ended })
    }
}
