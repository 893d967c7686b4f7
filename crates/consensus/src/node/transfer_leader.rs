//! Makes the node that an operator names the leader, or the best follower.

use leasehold_proto::peer as pb;
use tokio::time::Instant;
use tonic::Code;

use super::{Node, Parts};
use crate::leader::transfer::{Initiator, hand_over_to};
use crate::node::status::{NodeState, by_node};
use crate::transport::Purpose;
use crate::types::{Member, NodeId, ReadError, named, slot_of};

/// The most entries that the next leader may lack. While it takes them, nothing new is written.
const LAG_MAX: u64 = 1_000;

/// What became of the leadership. Nodes are named by their numbers, as everywhere here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransferredLeader {
    /// The leader now.
    pub leader: u64,
    /// The leader before. It may be the same.
    pub before: u64,
}

/// Why the leadership was not transferred.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferLeaderError {
    /// No node has this number.
    #[error("the cluster has no node {node}; its members are {}", named(.members))]
    Unknown {
        /// The number that was asked for.
        node: u64,
        /// The numbers that there are.
        members: Vec<u64>,
    },
    /// There is no other member.
    #[error("the cluster has no other node that could become the leader")]
    Single,
    /// The node does not answer.
    #[error("node {node} is unreachable, so it cannot become the leader")]
    Silent {
        /// Its id.
        node: u64,
    },
    /// The node has no vote.
    #[error("node {node} is not a voter, so it cannot become the leader")]
    NoVote {
        /// Its id.
        node: u64,
    },
    /// The node has not caught up.
    #[error("node {node} is {behind} entries behind the leader (maximum: {LAG_MAX}): wait until it has caught up")]
    Behind {
        /// Its id.
        node: u64,
        /// How many entries it lacks.
        behind: u64,
    },
    /// The build of the leader is too old.
    #[error(
        "node {leader} is the leader, but its build cannot transfer leadership on request: stop it to trigger a \
         transfer"
    )]
    Unsupported {
        /// The leader.
        leader: u64,
    },
    /// The node did not become the leader in time.
    #[error("node {node} did not take over in time; {}", leading(*.leader))]
    Failed {
        /// The node that was to lead.
        node: u64,
        /// The leader now, if one is known.
        leader: Option<u64>,
    },
    /// There is no leader.
    #[error(transparent)]
    Read(#[from] ReadError),
}

fn leading(leader: Option<u64>) -> String {
    leader.map_or_else(
        || "there is currently no known leader".to_owned(),
        |leader| format!("node {leader} is the leader"),
    )
}

/// Chooses the next leader: `asked`, or the follower that has applied most.
fn target(asked: Option<u64>, leader: u64, members: &[NodeState]) -> Result<u64, TransferLeaderError> {
    if asked == Some(leader) {
        return Ok(leader);
    }
    let applied = members.iter().find(|member| member.id == leader).map_or(0, |leader| leader.applied);
    let fits = |member: &NodeState| {
        let (node, behind) = (member.id, applied.saturating_sub(member.applied));
        match member {
            _ if !member.up => Err(TransferLeaderError::Silent { node }),
            _ if !member.is_voter => Err(TransferLeaderError::NoVote { node }),
            _ if behind > LAG_MAX => Err(TransferLeaderError::Behind { node, behind }),
            _ => Ok(node),
        }
    };
    if let Some(node) = asked {
        let unknown =
            || TransferLeaderError::Unknown { node, members: members.iter().map(|member| member.id).collect() };
        return fits(members.iter().find(|member| member.id == node).ok_or_else(unknown)?);
    }
    // If none can lead, the error is about the one that is nearest to it.
    let followers = members.iter().filter(|member| member.id != leader);
    let best = followers.max_by_key(|member| (member.up && member.is_voter, member.applied));
    fits(best.ok_or(TransferLeaderError::Single)?)
}

impl Node {
    /// Makes node `to` the leader, or the best follower. The leader holds new commands meanwhile, for a short time at
    /// most. Their callers notice only that.
    pub async fn transfer_leader(
        &self,
        to: Option<u64>,
        deadline: Instant,
    ) -> Result<TransferredLeader, TransferLeaderError> {
        // After this, the leader that this node knows does lead.
        self.read_barrier(deadline).await?;
        let parts = self.parts();
        let Some((leading, member)) = parts.leadership.target() else {
            return Err(parts.unconfirmed().into());
        };
        let before = slot_of(leading);
        let members = by_node(parts.ask_members().await);
        let node = target(to, before, &members)?;
        let successor = members.iter().find(|member| member.id == node).map(|member| member.member_id);
        let Some(successor) = successor.filter(|_| node != before) else {
            return Ok(TransferredLeader { leader: node, before });
        };
        let asked = tokio::time::timeout_at(deadline, parts.ask_to_hand_over(leading, &member, successor)).await;
        let leader = asked.unwrap_or(Ok(None))?.or_else(|| *parts.leadership.known().borrow()).map(slot_of);
        if leader == Some(node) {
            tracing::info!(leader, before, "transferred leadership on request");
            return Ok(TransferredLeader { leader: node, before });
        }
        Err(TransferLeaderError::Failed { node, leader })
    }
}

impl Parts {
    /// Tells `leader` to make `to` the leader. Returns who leads then, if that is known.
    async fn ask_to_hand_over(
        &self,
        leader: NodeId,
        member: &Member,
        to: NodeId,
    ) -> Result<Option<NodeId>, TransferLeaderError> {
        if leader == *self.raft.node_id() {
            return Ok(hand_over_to(&self.leadership, Some(to), Initiator::Operator).await);
        }
        let Ok(mut client) = self.transport.client_of(leader, member, Purpose::Control) else { return Ok(None) };
        let request = self.transport.request(leader, member, pb::HandOverRequest { to });
        let leader = slot_of(leader);
        match client.hand_over(request).await {
            Ok(answer) => Ok(answer.into_inner().leader),
            Err(status) if status.code() == Code::Unimplemented => Err(TransferLeaderError::Unsupported { leader }),
            Err(status) => {
                tracing::warn!(leader, %status, "the leadership transfer request to the leader failed");
                Ok(None)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{CancelAcquire, Cancelled, Operation, Outcome, RequestId};

    use super::*;
    use crate::node::status::node;
    use crate::testing::{self, SOON};
    use crate::types::clock::deadline_after;

    fn member(id: u64, applied: u64) -> NodeState {
        NodeState { applied, ..node(id, applied > 0) }
    }

    #[test]
    fn the_best_follower_leads_next_unless_another_one_is_named() {
        let members = [member(1, 5_000), member(2, 4_800), member(3, 4_900)];
        assert_eq!(target(None, 1, &members), Ok(3));
        assert_eq!(target(Some(2), 1, &members), Ok(2));
        assert_eq!(target(Some(1), 1, &members), Ok(1), "it leads already");
        assert_eq!(target(Some(1), 1, &members[..1]), Ok(1));
    }

    /// openraft takes no more entries once a transfer has begun, so this one must not begin.
    #[tokio::test]
    async fn a_leader_whose_successor_does_not_take_the_last_entry_goes_on() {
        let folder = tempfile::tempdir().unwrap();
        let (node, _) = testing::start(folder.path()).await;
        assert_eq!(hand_over_to(&node.parts.leadership, Some(2), Initiator::Operator).await, Some(1));
        let cancel = CancelAcquire { request: RequestId { client: 7, counter: 5 }, attempt: 1, unless_renewed: false };
        let outcome = node.submit(Operation::CancelAcquire(cancel), deadline_after(SOON)).await;
        assert_eq!(outcome, Ok(Outcome::Cancelled(Cancelled::NotFound)));
        node.shutdown().await;
    }

    #[test]
    fn a_node_that_cannot_lead_is_refused_with_the_reason() {
        let learner = NodeState { is_voter: false, ..member(4, 5_000) };
        let members = [member(1, 5_000), member(2, 0), member(3, 3_999), learner];
        assert_eq!(target(Some(2), 1, &members), Err(TransferLeaderError::Silent { node: 2 }));
        assert_eq!(target(Some(3), 1, &members), Err(TransferLeaderError::Behind { node: 3, behind: 1_001 }));
        assert_eq!(target(Some(4), 1, &members), Err(TransferLeaderError::NoVote { node: 4 }));
        assert_eq!(target(None, 1, &members), Err(TransferLeaderError::Behind { node: 3, behind: 1_001 }));
        assert_eq!(target(None, 1, &members[..2]), Err(TransferLeaderError::Silent { node: 2 }));
        assert_eq!(target(None, 1, &members[..1]), Err(TransferLeaderError::Single));
        let unknown = target(Some(9), 1, &members[..2]).unwrap_err();
        assert!(unknown.to_string().ends_with("has no node 9; its members are node 1, node 2"), "{unknown}");
    }
}
