//! How a node has another one removed from the cluster. The leader's side is `membership::departure`.

use std::time::Duration;

use futures_util::future::BoxFuture;
use leasehold_proto::peer as pb;
use tokio::time::Instant;

use super::{Node, Parts};
use crate::cluster::remove::Outcome;
use crate::transport::Purpose;
use crate::types::clock::time_until;
use crate::types::slot_of;

/// The pause before the leader is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// Why a node was not removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoveError {
    /// The leader refused. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// A leader received the request, and its outcome is unknown.
    #[error("the outcome is unknown; run `leasehold cluster status` to see whether the node was removed")]
    OutcomeUnknown,
    /// There was no leader to send the request to.
    #[error("timed out waiting for a leader")]
    NoLeader {
        /// When to try again.
        retry_after: Duration,
    },
}

impl Node {
    /// Removes a node from the cluster, for good. It is refused if the nodes that are up would not be a majority
    /// without that node. If that node leads, another one leads first.
    pub fn remove(&self, node: u64, deadline: Instant) -> BoxFuture<'_, Result<(), RemoveError>> {
        Box::pin(async move {
            let (mut was_member, mut in_doubt) = (false, false);
            loop {
                was_member |= self.parts().knows(node).await;
                let has_leader = self.parts().leadership.target().is_some();
                match self.parts().ask_to_remove(node).await {
                    Outcome::Removed => return Ok(()),
                    // It went with an earlier question, whose answer was lost.
                    Outcome::Unknown(_) if was_member => return Ok(()),
                    Outcome::Unknown(why) | Outcome::Refused(why) => return Err(RemoveError::Refused(why)),
                    // The leader may have failed after it proposed the change.
                    Outcome::NotLeading => in_doubt |= has_leader,
                }
                if time_until(deadline) <= PAUSE {
                    if in_doubt {
                        return Err(RemoveError::OutcomeUnknown);
                    }
                    return Err(RemoveError::NoLeader { retry_after: self.parts.options.tuning.election_max });
                }
                tokio::time::sleep(PAUSE).await;
            }
        })
    }
}

impl Parts {
    /// Whether the log of this node has a node as a member, on whichever data folder.
    async fn knows(&self, node: u64) -> bool {
        let known = self.raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective().membership();
            membership.nodes().any(|(id, _)| slot_of(*id) == node)
        });
        known.await.unwrap_or(false)
    }

    async fn ask_to_remove(&self, node: u64) -> Outcome {
        use pb::remove_response::Outcome as Wire;
        let Some((leader, member)) = self.leadership.target() else { return Outcome::NotLeading };
        if leader == *self.raft.node_id() {
            return self.departure().remove(node).await;
        }
        let Ok(mut client) = self.transport.client_of(leader, &member, Purpose::Control) else {
            return Outcome::NotLeading;
        };
        match client.remove(self.transport.request(leader, &member, pb::RemoveRequest { node })).await {
            Ok(answer) => {
                let answer = answer.into_inner();
                match answer.outcome() {
                    Wire::Removed => Outcome::Removed,
                    Wire::Unknown => Outcome::Unknown(answer.why),
                    Wire::Refused => Outcome::Refused(answer.why),
                    Wire::NotLeading | Wire::Unspecified => Outcome::NotLeading,
                }
            }
            Err(status) if status.code() == tonic::Code::Unimplemented => {
                Outcome::Refused("the leader runs an older build that cannot remove nodes: upgrade it".to_owned())
            }
            Err(_) => Outcome::NotLeading,
        }
    }
}
