//! How an operator opens a cluster earlier that took the place of a lost one.
//!
//! Whoever restores without `--grace-period` gets the longest quiet time. A node that is restarted with a shorter one
//! tells the cluster.

use std::time::Duration;

use leasehold_state_machine::{LogTime, Operation, Outcome, ShortenQuiet};

use super::Node;
use crate::types::clock::deadline_after;
use crate::types::runtime::spawn;

/// Between two looks, and the longest that the cluster may take for an answer.
const PAUSE: Duration = Duration::from_secs(1);

impl Node {
    /// Has the cluster open when the settings of this node say so.
    pub(super) fn shorten_quiet(&self) {
        let Some(quiet) = self.parts.options.anew.as_ref().and_then(|anew| anew.quiet) else { return };
        // Log time begins with the cluster.
        let until = LogTime(u64::try_from(quiet.as_millis()).unwrap_or(u64::MAX));
        let (node, life) = (self.clone(), self.parts.life.clone());
        let telling = async move {
            let mut is_told = false;
            while let Some(lasts) = node.closed_until() {
                if lasts > until && !is_told {
                    is_told = node.tell_shorter_quiet(until).await;
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        spawn(async move { life.run_until_cancelled(telling).await });
    }

    /// The end of the quiet time. None: the cluster is open.
    fn closed_until(&self) -> Option<LogTime> {
        let state = self.state();
        if state.cluster().is_none() {
            return Some(LogTime(0));
        }
        state.quiet_left_ms().map(|left_ms| state.now().plus_ms(left_ms))
    }

    /// Returns false if nobody has heard it.
    async fn tell_shorter_quiet(&self, until: LogTime) -> bool {
        let shorten = Operation::ShortenQuiet(ShortenQuiet { until });
        match self.submit(shorten, deadline_after(PAUSE)).await {
            Ok(Outcome::Refused(refusal)) => tracing::warn!(%refusal, "failed to shorten the grace period"),
            Ok(_) => tracing::info!("shortened the cluster's grace period to this node's setting"),
            Err(_) => return false,
        }
        true
    }
}
