//! How an operator opens a cluster earlier that took the place of a lost one.
//!
//! Whoever restores without `--grace-period` gets the longest quiet time. A node that is restarted with a shorter one
//! tells the cluster.

use std::time::Duration;

use leasehold_state_machine::{LogTime, Operation, Outcome, ShortenGracePeriod};

use super::Node;
use crate::types::clock::deadline_after;
use crate::types::runtime::spawn;

/// Between two looks, and the longest that the cluster may take for an answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Has the cluster open when the settings of this node say so.
    pub(super) fn spawn_shorten_grace_period(&self) {
        let Some(grace_period) = self.instance.options.restore.as_ref().and_then(|restore| restore.grace_period) else {
            return;
        };
        // Log time begins with the cluster.
        let until = LogTime(u64::try_from(grace_period.as_millis()).unwrap_or(u64::MAX));
        let (node, shutdown) = (self.clone(), self.instance.shutdown.clone());
        let task = async move {
            let mut is_submitted = false;
            while let Some(current_end) = node.grace_period_end() {
                if current_end > until && !is_submitted {
                    is_submitted = node.submit_shorten_grace_period(until).await;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        spawn(async move { shutdown.run_until_cancelled(task).await });
    }

    /// The end of the quiet time. None: the cluster is open.
    fn grace_period_end(&self) -> Option<LogTime> {
        let state = self.state();
        if state.cluster().is_none() {
            return Some(LogTime(0));
        }
        state.grace_period_left_ms().map(|left_ms| state.now().plus_ms(left_ms))
    }

    /// Returns false if nobody has heard it.
    async fn submit_shorten_grace_period(&self, until: LogTime) -> bool {
        let shorten = Operation::ShortenQuiet(ShortenGracePeriod { until });
        match self.submit(shorten, deadline_after(RETRY_INTERVAL)).await {
            Ok(Outcome::Refused(refusal)) => tracing::warn!(%refusal, "failed to shorten the grace period"),
            Ok(_) => tracing::info!("shortened the cluster's grace period to this node's setting"),
            Err(_) => return false,
        }
        true
    }
}
