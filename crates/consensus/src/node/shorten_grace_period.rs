//! Lets an operator shorten the grace period of a restored cluster.

use std::time::Duration;

use leasehold_state_machine::{LogTime, Operation, Outcome, Principal, ShortenGracePeriod};

use tokio::time::Instant;

use super::Node;
use crate::types::SubmitError;

impl Node {
    /// Shortens the grace period to `length`, counted from the restore.
    pub async fn shorten_grace_period(
        &self,
        principal: Option<Principal>,
        length: Duration,
        deadline: Instant,
    ) -> Result<Outcome, SubmitError> {
        let shorten = Operation::ShortenGracePeriod(ShortenGracePeriod { until: end_of(length) });
        self.submit_as(principal, shorten, deadline).await?.into_certain()
    }
}

/// Log time starts at zero when the cluster is restored.
fn end_of(length: Duration) -> LogTime {
    LogTime(u64::try_from(length.as_millis()).unwrap_or(u64::MAX))
}
