//! Counts the slots and minimum holds that crossed the peer protocol: a follower returns the outcome of a try-lock as
//! it received it from the leader.

use std::fmt;

use leasehold_proto::v1::{self, acquire_response::Result as AcquireResult};
use leasehold_testkit::workload::TryLockObserver;

use super::monitor::Monitor;

pub(super) struct ForwardedGrantCounter(pub(super) Monitor);

impl TryLockObserver for ForwardedGrantCounter {
    fn on_response(&self, endpoint_index: usize, response: &v1::AcquireResponse) {
        let Some(AcquireResult::Granted(granted)) = &response.result else { return };
        if !matches!(self.0.leaders()[..], [leader] if leader != endpoint_index as u64 + 1) {
            return;
        }
        if granted.min_hold_ms > 0 {
            self.0.record_cases("min-hold-through-follower", 1);
        }
        if granted.grants.iter().any(|grant| grant.slot.is_some()) {
            self.0.record_cases("slot-through-follower", 1);
        }
    }
}

impl fmt::Debug for ForwardedGrantCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForwardedGrantCounter").finish_non_exhaustive()
    }
}
