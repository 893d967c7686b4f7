//! Describes what keeps a `Lock` from its lock.

use std::time::Duration;

use leasehold_platform::duration;
use leasehold_proto::v1;

/// Returns the end of the sentence "lock 'a' is busy".
pub(super) fn describe(busy: &v1::Busy) -> String {
    let left = |ms| duration::format(Duration::from_millis(ms));
    match busy.holders.as_slice() {
        [] if busy.min_hold_left_ms > 0 => format!(": its minimum hold ends in {}", left(busy.min_hold_left_ms)),
        [] if busy.delay_left_ms > 0 => format!(": its lock delay ends in {}", left(busy.delay_left_ms)),
        [] => String::new(),
        [holder] => format!(": held by '{}' (token {})", holder.owner, holder.token),
        [holder, ..] => format!(": held by '{}' (token {}) and others", holder.owner, holder.token),
    }
}
