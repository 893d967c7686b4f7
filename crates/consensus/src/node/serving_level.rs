//! Raises a cluster of an old release to [`LEVEL_SERVING_MIN`], and keeps it from serving until then (RULES.md, M73).
//!
//! The raise is a log entry, so every node switches rules at the same index. A migration at start could not do that:
//! each node resumes from its own checkpoint, and the end of its log may be uncommitted.

use std::time::Duration;

use leasehold_state_machine::{LEVEL_SERVING_MIN, Operation, SetLevel};

use super::status::{NodeState, describe_quorum_loss};
use super::{Node, RaftInstance};
use crate::types::SubmitError;
use crate::types::clock::deadline_after;

const RETRY_DELAY: Duration = Duration::from_millis(250);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

impl RaftInstance {
    /// Returns why this node does not serve, if its state is of an old level. Before the bootstrap, the level reads as 1,
    /// but is not known yet.
    pub(super) fn old_level_reason(&self) -> Option<String> {
        let level = self.published.current_level();
        (level < LEVEL_SERVING_MIN && self.published.state.read().cluster().is_some()).then(|| {
            format!(
                "the cluster is at format level {level}, and serves once it has raised that to {LEVEL_SERVING_MIN}: \
                 start a majority of the nodes, and upgrade or stop every node that is older than 0.5.0 or has a \
                 lower level-max"
            )
        })
    }
}

impl Node {
    /// Returns once this node's state is of a level that serves. Every node runs this, and a second raise has no
    /// effect.
    pub(super) async fn raise_to_serving_level(self) {
        let published = &self.instance.published;
        let mut applied = published.watch_applied_index();
        while published.current_level() < LEVEL_SERVING_MIN {
            if self.instance.old_level_reason().is_none() {
                // Wait for the bootstrap. The sender lives as long as `published`.
                let _ = applied.changed().await;
                continue;
            }
            if let Err(error) = self.try_raise_to_serving_level().await {
                tracing::debug!(%error, "cannot raise the format level yet");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_raise_to_serving_level(&self) -> Result<(), SubmitError> {
        let (instance, deadline) = (&self.instance, deadline_after(ATTEMPT_TIMEOUT));
        // A node that replays the log passes through levels that the cluster has left.
        self.wait_for_catch_up(deadline).await?;
        let from = instance.published.current_level();
        if from < LEVEL_SERVING_MIN && can_raise(&instance.query_members().await) {
            tracing::info!(from, to = LEVEL_SERVING_MIN, "raising the format level");
            // `Node::submit` rejects every operation at this level.
            let raise = Operation::SetLevel(SetLevel { level: LEVEL_SERVING_MIN });
            let command = instance.encode_command(None.into(), raise, deadline)?;
            // The outcome does not matter: the caller reads the level again.
            let _outcome = instance.submit_encoded(&command, deadline, false, false).await?;
        }
        Ok(())
    }
}

/// Unlike `raise-level`, this does not wait for an unreachable member, or a cluster with a dead node would never serve.
/// If that member returns with an old build, it stops before the entry, and keeps its data.
fn can_raise(members: &[NodeState]) -> bool {
    let mut responding = members.iter().filter(|member| member.is_up);
    describe_quorum_loss(members).is_none() && responding.all(|member| member.level_max >= LEVEL_SERVING_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::status::test_node;

    #[test]
    fn raise_needs_a_majority_and_no_running_member_of_an_old_build() {
        // An unreachable member has the level 0.
        for (levels, expected) in [([9, 8, 9], true), ([9, 8, 0], true), ([9, 9, 7], false), ([9, 0, 0], false)] {
            let member = |(id, level_max)| NodeState { level_max, ..test_node(id, level_max > 0) };
            let members: Vec<NodeState> = (1..).zip(levels).map(member).collect();
            assert_eq!(can_raise(&members), expected, "{levels:?}");
        }
    }
}
