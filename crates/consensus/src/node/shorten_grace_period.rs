//! Lets an operator shorten the grace period of a restored cluster.
//!
//! A restore without `--grace-period` uses the longest grace period. A client can request a shorter one, and a
//! node that is restarted with one submits it to the cluster.

use std::time::Duration;

use leasehold_state_machine::{LogTime, Operation, Outcome, Principal, ShortenGracePeriod};

use tokio::time::Instant;

use super::Node;
use crate::types::SubmitError;
use crate::types::clock::deadline_after;
use crate::types::runtime::spawn;

/// The interval between checks, and the timeout for submitting the command.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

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

    /// Spawns a task that shortens the cluster's grace period to this node's setting, if it has one.
    pub(super) fn spawn_grace_period_task(&self) {
        let Some(grace_period) = self.instance.options.restore.as_ref().and_then(|restore| restore.grace_period) else {
            return;
        };
        let (node, shutdown) = (self.clone(), self.instance.shutdown.clone());
        let task = async move {
            let mut is_submitted = false;
            while let Some(current_end) = node.grace_period_end() {
                if current_end > end_of(grace_period) && !is_submitted {
                    is_submitted = node.submit_grace_period_setting(grace_period).await;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        spawn(async move { shutdown.run_until_cancelled(task).await });
    }

    /// Returns the end of the grace period, or `None` if it is over. Returns zero while the cluster is not bootstrapped
    /// yet.
    fn grace_period_end(&self) -> Option<LogTime> {
        let state = self.state();
        if state.cluster().is_none() {
            return Some(LogTime(0));
        }
        state.grace_period_left_ms().map(|left_ms| state.now().plus_ms(left_ms))
    }

    /// Returns false if the command got no outcome and must be retried.
    async fn submit_grace_period_setting(&self, length: Duration) -> bool {
        match self.shorten_grace_period(None, length, deadline_after(RETRY_INTERVAL)).await {
            Ok(Outcome::Rejected(refusal)) => tracing::warn!(%refusal, "failed to shorten the grace period"),
            Ok(_) => tracing::info!("shortened the cluster's grace period to this node's setting"),
            Err(_) => return false,
        }
        true
    }
}

/// Log time starts at zero when the cluster is restored.
fn end_of(length: Duration) -> LogTime {
    LogTime(u64::try_from(length.as_millis()).unwrap_or(u64::MAX))
}
