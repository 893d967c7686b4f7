//! The longest lease. A cluster that takes the place of this one grants nothing for as long.

use std::sync::Arc;

use super::state::StateMachine;
use crate::LeaseRequest;

/// Looks for the longest time that a lease or session has left now, or gets with a renewal; also one that a waiter asks
/// for. There can be millions, so this looks at some hundred at a time, and others can use the tables in between.
///
/// The answer counts every lease that was there at the beginning. Limits that were lowered before leave it as it is.
/// What is made or renewed meanwhile gets no more time than the limits allow, which the reader has to count, too.
#[derive(Debug)]
pub struct LongestLeaseScan {
    /// Which limits these tables had at the beginning.
    limits_version: Arc<()>,
    /// The parts of the tables that were looked at.
    next_waiter_chunk: usize,
    next_lease_chunk: usize,
    longest_ms: u64,
}

impl LongestLeaseScan {
    /// Begins with these tables, and looks at nothing yet.
    #[must_use]
    pub fn new(state: &StateMachine) -> Self {
        Self {
            limits_version: Arc::clone(state.tables.limits_in_force()),
            next_waiter_chunk: 0,
            next_lease_chunk: 0,
            longest_ms: 0,
        }
    }

    /// Looks at the next part. False: there is none.
    pub fn scan_next_chunk(&mut self, state: &StateMachine) -> bool {
        let tables = &state.tables;
        // Who waits may get its lease meanwhile. So leases come later, and it is seen as one of the two.
        if let Some(waiters) = tables.waiters().iter_chunk(self.next_waiter_chunk) {
            self.next_waiter_chunk += 1;
            let requested_ttls = waiters.map(|(_, waiter)| match waiter.claim.lease {
                LeaseRequest::Own { ttl_ms } | LeaseRequest::Hold { ttl_ms } => ttl_ms,
                LeaseRequest::Session { .. } | LeaseRequest::Convert { .. } => 0,
            });
            self.longest_ms = requested_ttls.fold(self.longest_ms, u64::max);
            return true;
        }
        let Some(leases) = tables.leases().iter_chunk(self.next_lease_chunk) else { return false };
        self.next_lease_chunk += 1;
        let durations = leases.map(|(_, lease)| lease.ttl_ms.max(state.now().ms_until(lease.deadline)));
        self.longest_ms = durations.fold(self.longest_ms, u64::max);
        true
    }

    /// Returns the time that was found, once there are no more parts. If limits have changed since the beginning, or a
    /// snapshot took the place of the tables, it looks at all of them at once.
    #[must_use]
    pub fn finish(self, state: &StateMachine) -> u64 {
        let is_unchanged = Arc::ptr_eq(&self.limits_version, state.tables.limits_in_force());
        if is_unchanged { self.longest_ms } else { state.longest_lease_ms() }
    }
}

impl StateMachine {
    /// Returns what [`LongestLeaseScan`] finds, in one go.
    #[must_use]
    pub fn longest_lease_ms(&self) -> u64 {
        let mut scan = LongestLeaseScan::new(self);
        while scan.scan_next_chunk(self) {}
        scan.longest_ms
    }
}
