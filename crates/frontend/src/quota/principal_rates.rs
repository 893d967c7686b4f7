//! Enforces a rate for each principal (the generic cell rate algorithm).
//!
//! Unlike `rate_limiter`, this rejects work. Only a call that may wait for a lock also waits for the rate. Delaying
//! any other would delay the renewals that follow it on a Redis connection, or use up the operations that a stream may
//! have in flight.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::{CallError, CallResult};

const BURST: Duration = Duration::from_secs(1);

/// For each principal, the time at which its full burst is available again.
#[derive(Debug, Default)]
pub(crate) struct PrincipalRates(Mutex<BTreeMap<String, Instant>>);

impl PrincipalRates {
    /// Charges one acquire. A rejected one costs nothing.
    pub(crate) fn try_charge(&self, principal: &str, per_second: u32) -> CallResult<()> {
        let (now, cost) = (deadline_after(Duration::ZERO), Duration::from_secs(1) / per_second.max(1));
        let mut principals = self.0.lock();
        let Some(refilled_at) = principals.get_mut(principal) else {
            principals.retain(|_, refilled_at| *refilled_at > now);
            principals.insert(principal.to_owned(), now + cost);
            return Ok(());
        };
        let backlog = refilled_at.saturating_duration_since(now) + cost;
        if backlog > BURST {
            let retry_after = backlog - BURST;
            return Err(CallError::RateLimited { principal: principal.into(), per_second, retry_after });
        }
        *refilled_at = now + backlog;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_principal_gets_its_rate_and_a_burst_of_one_second() {
        let rates = PrincipalRates::default();
        let admitted = |principal| (0..100).filter(|_| rates.try_charge(principal, 4).is_ok()).count();
        assert_eq!((admitted("a"), admitted("b")), (4, 4));
        assert_eq!(rates.try_charge("a", 4).unwrap_err().retry_after(), Some(BURST / 4));
        tokio::time::advance(BURST / 2).await;
        assert_eq!(admitted("a"), 2);
        tokio::time::advance(60 * BURST).await;
        assert_eq!(admitted("a"), 4);
    }
}
