//! Requests the removal of a node from the cluster. The leader's side is `cluster::remove`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use leasehold_proto::peer as pb;
use tokio::time::Instant;

use super::{Node, RaftInstance};
use crate::cluster::remove::RemoveOutcome;
use crate::transport::ConnectionPurpose;
use crate::types::clock::time_until;
use crate::types::{NodeNumber, StoredMembership};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// An error from removing a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoveError {
    /// The leader rejected the request. The message includes advice for the operator.
    #[error("{0}")]
    Rejected(String),
    /// A leader may have received the request, and its outcome is unknown.
    #[error("the outcome is unknown; run `leasehold cluster status` to see whether the node was removed")]
    OutcomeUnknown,
    /// There was no leader to send the request to.
    #[error("timed out waiting for a leader")]
    NoLeader {
        /// How long to wait before retrying.
        retry_after: Duration,
    },
}

impl Node {
    /// Permanently removes a node from the cluster. Fails unless the working voters are a majority both with
    /// and without it. With `force`, every voter that responds counts. A leader transfers its leadership first.
    pub fn remove(&self, node: NodeNumber, force: bool, deadline: Instant) -> BoxFuture<'_, Result<(), RemoveError>> {
        Box::pin(async move {
            let (mut was_member, mut in_doubt, mut first_index) = (false, false, None);
            loop {
                let latest = self.instance().latest_membership().await;
                was_member |= latest.iter().flat_map(|it| it.membership().nodes()).any(|(id, _)| id.number() == node);
                let first_index = *first_index.get_or_insert(log_index(latest));
                let has_leader = self.instance().leadership.current_leader().is_some();
                match self.instance().request_removal(node, force).await {
                    RemoveOutcome::Removed => return Ok(()),
                    // An earlier attempt removed the node, but its response was lost.
                    RemoveOutcome::UnknownNode(_) if was_member => return Ok(()),
                    // If this node lags, it may have missed both the addition of the member and its removal.
                    RemoveOutcome::UnknownNode(_)
                        if in_doubt && !self.is_membership_at(first_index, deadline).await =>
                    {
                        return Err(RemoveError::OutcomeUnknown);
                    }
                    RemoveOutcome::UnknownNode(reason) | RemoveOutcome::Rejected(reason) => {
                        return Err(RemoveError::Rejected(reason));
                    }
                    // The leader may have failed after it proposed the change.
                    RemoveOutcome::NotLeader => in_doubt |= has_leader,
                }
                if time_until(deadline) <= RETRY_INTERVAL {
                    if in_doubt {
                        return Err(RemoveError::OutcomeUnknown);
                    }
                    return Err(RemoveError::NoLeader { retry_after: self.instance.options.tuning.election_max });
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        })
    }

    /// Returns whether the cluster's current membership is known to be the one at this log index.
    async fn is_membership_at(&self, index: Option<u64>, deadline: Instant) -> bool {
        let is_latest = || async { index.is_some() && log_index(self.instance().latest_membership().await) == index };
        is_latest().await && self.read_barrier(deadline).await.is_ok() && is_latest().await
    }
}

fn log_index(membership: Option<Arc<StoredMembership>>) -> Option<u64> {
    membership?.log_id().map(|id| id.index)
}

impl RaftInstance {
    /// Returns the latest membership in this node's log. Unlike `membership::latest`, it cannot be older than an entry
    /// that has been applied.
    async fn latest_membership(&self) -> Option<Arc<StoredMembership>> {
        self.raft.with_raft_state(|state| Arc::clone(state.membership_state.effective())).await.ok()
    }

    async fn request_removal(&self, node: NodeNumber, force: bool) -> RemoveOutcome {
        use pb::remove_response::Outcome as Wire;
        let Some((leader, member)) = self.leadership.current_leader() else { return RemoveOutcome::NotLeader };
        if leader == *self.raft.node_id() {
            return self.node_remover().remove(node, force).await;
        }
        let Ok(mut client) = self.transport.member_client(leader, &member, ConnectionPurpose::Control) else {
            return RemoveOutcome::NotLeader;
        };
        let request = self.transport.request_to(leader, &member, pb::RemoveRequest { node, force });
        let Ok(response) = client.remove(request).await else { return RemoveOutcome::NotLeader };
        let response = response.into_inner();
        match response.outcome() {
            Wire::Removed => RemoveOutcome::Removed,
            Wire::Unknown => RemoveOutcome::UnknownNode(response.why),
            Wire::Refused => RemoveOutcome::Rejected(response.why),
            Wire::NotLeading | Wire::Unspecified => RemoveOutcome::NotLeader,
        }
    }
}
