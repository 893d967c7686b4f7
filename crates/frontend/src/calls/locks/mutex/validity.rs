//! The two times of a `Lock` or `Renew` response.

use std::time::Duration;

use leasehold_consensus::clock::time_until;
use tokio::time::Instant;

use crate::calls::locks::hold::minus_drift;

/// How long a client may rely on its lock.
///
/// The client counts from when it sent its request, which was before the call arrived. Whatever delayed the request or
/// the response therefore only makes the client stop earlier (M49).
pub(super) struct Validity {
    /// When the lease ends at the earliest, by this node's clock.
    ends_at: Instant,
    /// The time from the arrival of the call to `ends_at`, by any client's clock.
    valid_for_ms: u64,
}

impl Validity {
    /// `ttl_ms` is that of the `held` response to a hold request that started at `sent_at`.
    pub(super) fn new(arrived_at: Instant, sent_at: Instant, ttl_ms: u64) -> Self {
        // This node's clock measured the wait, and may run faster than the client's. `ttl_ms` already has that margin.
        let waited_ms = minus_drift(saturating_ms(sent_at.duration_since(arrived_at).as_millis()).into());
        Self { ends_at: sent_at + Duration::from_millis(ttl_ms), valid_for_ms: waited_ms + ttl_ms }
    }

    pub(super) fn left(&self) -> Duration {
        time_until(self.ends_at)
    }

    pub(super) fn valid_for_ms(&self) -> u32 {
        saturating_ms(self.valid_for_ms.into())
    }

    /// Leaves two thirds of the remaining time for the renewal and its retries.
    pub(super) fn renew_after_ms(&self) -> u32 {
        saturating_ms(self.left().as_millis() / 3)
    }
}

/// The API's times have 32 bits, which every language maps to a plain number. That is enough for 49 days.
fn saturating_ms(ms: u128) -> u32 {
    ms.try_into().unwrap_or(u32::MAX)
}
