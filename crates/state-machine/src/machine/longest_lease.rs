//! Finds the longest lease, which determines the grace period of a cluster that replaces this one.

use std::sync::Arc;

use super::state::StateMachine;
use crate::LeaseRequest;

/// An incremental scan for the longest duration of any lease or session: its remaining time, the TTL that a renewal
/// would give it, or the TTL requested by a waiter. There can be millions of leases, so the scan reads a few hundred at
/// a time and lets others access the state in between.
///
/// The result covers every lease that existed when the scan began, even if the limits had been lowered before then.
/// Leases created or renewed during the scan are bounded by the limits, which the caller must also take into account.
#[derive(Debug)]
pub struct LongestLeaseScan {
    /// Identifies the limits in effect when the scan began. Compared by pointer.
    limits_version: Arc<()>,
    next_waiter_chunk: usize,
    next_lease_chunk: usize,
    longest_ms: u64,
}

impl LongestLeaseScan {
    /// Starts a scan of `state` without reading any rows yet.
    #[must_use]
    pub fn new(state: &StateMachine) -> Self {
        let limits_version = Arc::clone(state.tables.limits_version());
        Self { limits_version, next_waiter_chunk: 0, next_lease_chunk: 0, longest_ms: 0 }
    }

    /// Scans the next chunk. Returns false if no chunks remain.
    pub fn scan_next_chunk(&mut self, state: &StateMachine) -> bool {
        let tables = &state.tables;
        // A waiter may be granted its lease during the scan. Scanning waiters before leases ensures that it is seen as
        // one or the other.
        if let Some(waiters) = tables.waiters().iter_chunk(self.next_waiter_chunk) {
            self.next_waiter_chunk += 1;
            let requested_ttls = waiters.map(|(_, waiter)| match waiter.claim.lease {
                LeaseRequest::Dedicated { ttl_ms } | LeaseRequest::Hold { ttl_ms } => ttl_ms,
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

    /// Returns the longest duration in ms. Call this after all chunks have been scanned. If the limits changed or a
    /// snapshot was installed during the scan, rescans everything in a single pass.
    #[must_use]
    pub fn finish(self, state: &StateMachine) -> u64 {
        let is_unchanged = Arc::ptr_eq(&self.limits_version, state.tables.limits_version());
        if is_unchanged { self.longest_ms } else { state.longest_lease_ms() }
    }
}

impl StateMachine {
    /// Runs a complete [`LongestLeaseScan`] in a single pass.
    #[must_use]
    pub fn longest_lease_ms(&self) -> u64 {
        let mut scan = LongestLeaseScan::new(self);
        while scan.scan_next_chunk(self) {}
        scan.longest_ms
    }
}
