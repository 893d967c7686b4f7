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
pub struct LongestLease {
    /// Which limits these tables had at the beginning.
    limits: Arc<()>,
    /// The parts of the tables that were looked at.
    waiters: usize,
    leases: usize,
    found_ms: u64,
}

impl LongestLease {
    /// Begins with these tables, and looks at nothing yet.
    #[must_use]
    pub fn of(state: &StateMachine) -> Self {
        Self { limits: Arc::clone(state.tables.limits_in_force()), waiters: 0, leases: 0, found_ms: 0 }
    }

    /// Looks at the next part. False: there is none.
    pub fn look_on(&mut self, state: &StateMachine) -> bool {
        let tables = &state.tables;
        // Who waits may get its lease meanwhile. So leases come later, and it is seen as one of the two.
        if let Some(waiters) = tables.waiters().part(self.waiters) {
            self.waiters += 1;
            let asked = waiters.map(|(_, waiter)| match waiter.claim.lease {
                LeaseRequest::Own { ttl_ms } | LeaseRequest::Hold { ttl_ms } => ttl_ms,
                LeaseRequest::Session { .. } | LeaseRequest::Convert { .. } => 0,
            });
            self.found_ms = asked.fold(self.found_ms, u64::max);
            return true;
        }
        let Some(leases) = tables.leases().part(self.leases) else { return false };
        self.leases += 1;
        let left = leases.map(|(_, lease)| lease.ttl_ms.max(state.now().ms_until(lease.deadline)));
        self.found_ms = left.fold(self.found_ms, u64::max);
        true
    }

    /// Returns the time that was found, once there are no more parts. If limits have changed since the beginning, or a
    /// snapshot took the place of the tables, it looks at all of them at once.
    #[must_use]
    pub fn ms(self, state: &StateMachine) -> u64 {
        let is_as_before = Arc::ptr_eq(&self.limits, state.tables.limits_in_force());
        if is_as_before { self.found_ms } else { state.longest_lease_ms() }
    }
}

impl StateMachine {
    /// Returns what [`LongestLease`] finds, in one go.
    #[must_use]
    pub fn longest_lease_ms(&self) -> u64 {
        let mut longest = LongestLease::of(self);
        while longest.look_on(self) {}
        longest.found_ms
    }
}
