//! Requests the removal of a node from the cluster. The leader's side is `cluster::remove`.

use std::time::Duration;

use futures_util::future::BoxFuture;
use leasehold_proto::peer as pb;
use tokio::time::Instant;

use super::{Node, RaftInstance};
use crate::cluster::remove::RemoveOutcome;
use crate::transport::ConnectionPurpose;
use crate::types::NodeNumber;
use crate::types::clock::time_until;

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
            let (mut was_member, mut in_doubt) = (false, false);
            loop {
                was_member |= self.instance().has_member(node).await;
                let has_leader = self.instance().leadership.current_leader().is_some();
                match self.instance().request_removal(node, force).await {
                    RemoveOutcome::Removed => return Ok(()),
                    // An earlier attempt removed the node, but its response was lost.
                    RemoveOutcome::UnknownNode(_) if was_member => return Ok(()),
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
}

impl RaftInstance {
    /// Returns whether the latest membership in this node's log has a member with this node number.
    async fn has_member(&self, node: NodeNumber) -> bool {
        let is_member = self.raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective().membership();
            membership.nodes().any(|(id, _)| id.number() == node)
        });
        is_member.await.unwrap_or(false)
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
        let response = match client.remove(request).await {
            Ok(response) => response.into_inner(),
            Err(status) if status.code() == tonic::Code::Unimplemented => {
                let reason = "the leader runs an older build that cannot remove nodes: upgrade it";
                return RemoveOutcome::Rejected(reason.to_owned());
            }
            Err(_) => return RemoveOutcome::NotLeader,
        };
        match response.outcome() {
            Wire::Removed => RemoveOutcome::Removed,
            Wire::Unknown => RemoveOutcome::UnknownNode(response.why),
            Wire::Refused => RemoveOutcome::Rejected(response.why),
            Wire::NotLeading | Wire::Unspecified => RemoveOutcome::NotLeader,
        }
    }
}
