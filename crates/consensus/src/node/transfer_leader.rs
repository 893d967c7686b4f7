//! Transfers leadership at an operator's request, to a given node or to the best follower.

use leasehold_proto::peer as pb;
use tokio::time::Instant;

use super::{Node, RaftInstance};
use crate::leader::transfer::{TransferInitiator, transfer_leadership};
use crate::node::status::{NodeState, dedup_by_node};
use crate::transport::ConnectionPurpose;
use crate::types::{Member, NodeNumber, RaftId, ReadError, format_nodes};

/// The maximum number of entries by which the successor may lag. Writes are paused while it catches up.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// The result of a leadership transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderChange {
    /// The current leader.
    pub leader: NodeNumber,
    /// The previous leader, which may be the same node.
    pub previous_leader: NodeNumber,
}

/// An error from transferring leadership.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferLeaderError {
    /// No node has this number.
    #[error("the cluster has no node {node}; its members are {}", format_nodes(.members))]
    UnknownNode {
        /// The requested node number.
        node: NodeNumber,
        /// The node numbers of all members.
        members: Vec<NodeNumber>,
    },
    /// There is no other member.
    #[error("the cluster has no other node that could become the leader")]
    SingleNode,
    /// The target node did not respond.
    #[error("node {node} is unreachable, so it cannot become the leader")]
    Unreachable { node: NodeNumber },
    #[error("node {node} is not a voter, so it cannot become the leader")]
    NotVoter { node: NodeNumber },
    /// The target node lags too far behind the leader.
    #[error("node {node} is {lag} entries behind the leader (maximum: {LAG_ENTRIES_MAX}): wait until it has caught up")]
    Lagging {
        node: NodeNumber,
        /// The lag, in entries.
        lag: u64,
    },
    /// The node did not become the leader in time.
    #[error("node {node} did not take over in time; {}", describe_leader(*.leader))]
    Failed {
        /// The target node.
        node: NodeNumber,
        /// The current leader, if known.
        leader: Option<NodeNumber>,
    },
    /// No leader could be confirmed.
    #[error(transparent)]
    Read(#[from] ReadError),
}

type TransferResult<T> = Result<T, TransferLeaderError>;

fn describe_leader(leader: Option<NodeNumber>) -> String {
    leader.map_or_else(
        || "there is currently no known leader".to_owned(),
        |leader| format!("node {leader} is the leader"),
    )
}

/// Chooses the next leader: node `to`, or by default the healthy follower with the highest applied index.
fn choose_successor(to: Option<NodeNumber>, leader: NodeNumber, members: &[NodeState]) -> TransferResult<NodeNumber> {
    if to == Some(leader) {
        return Ok(leader);
    }
    let applied = members.iter().find(|member| member.id == leader).map_or(0, |leader| leader.applied);
    let check_eligible = |member: &NodeState| {
        let (node, lag) = (member.id, applied.saturating_sub(member.applied));
        match member {
            _ if !member.is_up => Err(TransferLeaderError::Unreachable { node }),
            _ if !member.is_voter => Err(TransferLeaderError::NotVoter { node }),
            _ if lag > LAG_ENTRIES_MAX => Err(TransferLeaderError::Lagging { node, lag }),
            _ => Ok(node),
        }
    };
    if let Some(node) = to {
        let unknown =
            || TransferLeaderError::UnknownNode { node, members: members.iter().map(|member| member.id).collect() };
        return check_eligible(members.iter().find(|member| member.id == node).ok_or_else(unknown)?);
    }
    // If no follower is eligible, the error describes the best one.
    let followers = members.iter().filter(|member| member.id != leader);
    let best =
        followers.max_by_key(|member| (member.is_up && member.is_voter, member.problem.is_none(), member.applied));
    check_eligible(best.ok_or(TransferLeaderError::SingleNode)?)
}

impl Node {
    /// Transfers leadership to node `to`, or by default to the best follower. New commands are paused briefly during
    /// the transfer, so clients see only a short delay.
    pub async fn transfer_leader(&self, to: Option<NodeNumber>, deadline: Instant) -> TransferResult<LeaderChange> {
        // The barrier confirms that the known leader is still the leader.
        self.read_barrier(deadline).await?;
        let instance = self.instance();
        let Some((leader_id, member)) = instance.leadership.current_leader() else {
            return Err(instance.no_leader_read_error().into());
        };
        let previous_leader = leader_id.number();
        let members = dedup_by_node(instance.query_health().await.0);
        let node = choose_successor(to, previous_leader, &members)?;
        let successor = members.iter().find(|member| member.id == node).map(|member| member.raft_id);
        let Some(successor) = successor.filter(|_| node != previous_leader) else {
            return Ok(LeaderChange { leader: node, previous_leader });
        };
        let result = tokio::time::timeout_at(deadline, instance.request_transfer(leader_id, &member, successor)).await;
        let leader =
            result.unwrap_or(None).or_else(|| *instance.leadership.known_leader().borrow()).map(RaftId::number);
        if leader == Some(node) {
            tracing::info!(leader, before = previous_leader, "transferred leadership on request");
            return Ok(LeaderChange { leader: node, previous_leader });
        }
        Err(TransferLeaderError::Failed { node, leader })
    }
}

impl RaftInstance {
    /// Requests that `leader` transfer leadership to `to`. Returns the leader afterward, if known.
    async fn request_transfer(&self, leader: RaftId, member: &Member, to: RaftId) -> Option<RaftId> {
        if leader == *self.raft.node_id() {
            return transfer_leadership(&self.leadership, Some(to), TransferInitiator::Operator).await;
        }
        let mut client = self.transport.member_client(leader, member, ConnectionPurpose::Control).ok()?;
        let request = self.transport.request_to(leader, member, pb::HandOverRequest { to: to.0 });
        let leader = leader.number();
        match client.hand_over(request).await {
            Ok(response) => response.into_inner().leader.map(RaftId),
            Err(status) => {
                tracing::warn!(leader, %status, "the leadership transfer request to the leader failed");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{CancelAcquire, CancelOutcome, Operation, Outcome, RequestId};

    use super::*;
    use crate::node::status::test_node;
    use crate::testing::{self, TEST_TIMEOUT};
    use crate::types::clock::deadline_after;

    fn member(id: u64, applied: u64) -> NodeState {
        NodeState { applied, ..test_node(id, applied > 0) }
    }

    #[test]
    fn successor_defaults_to_most_up_to_date_follower() {
        let members = [member(1, 5_000), member(2, 4_800), member(3, 4_900)];
        assert_eq!(choose_successor(None, 1, &members), Ok(3));
        assert_eq!(choose_successor(Some(2), 1, &members), Ok(2));
        assert_eq!(choose_successor(Some(1), 1, &members), Ok(1), "already the leader");
        assert_eq!(choose_successor(Some(1), 1, &members[..1]), Ok(1));
    }

    /// openraft accepts no more entries once a transfer has started, so a transfer to a node that never catches up must
    /// not start.
    #[tokio::test]
    async fn leader_keeps_serving_if_successor_does_not_catch_up() {
        let dir = tempfile::tempdir().unwrap();
        let (node, _) = testing::start_node(dir.path()).await;
        assert_eq!(
            transfer_leadership(&node.instance.leadership, Some(RaftId(2)), TransferInitiator::Operator).await,
            Some(RaftId(1))
        );
        let cancel = CancelAcquire { request: RequestId { client: 7, counter: 5 }, attempt: 1, unless_renewed: false };
        let outcome = node.submit(Operation::CancelAcquire(cancel), deadline_after(TEST_TIMEOUT)).await;
        assert_eq!(outcome, Ok(Outcome::Cancelled(CancelOutcome::NotFound)));
        node.shutdown().await;
    }

    #[test]
    fn ineligible_successor_is_rejected_with_reason() {
        let learner = NodeState { is_voter: false, ..member(4, 5_000) };
        let members = [member(1, 5_000), member(2, 0), member(3, 3_999), learner];
        assert_eq!(choose_successor(Some(2), 1, &members), Err(TransferLeaderError::Unreachable { node: 2 }));
        assert_eq!(choose_successor(Some(3), 1, &members), Err(TransferLeaderError::Lagging { node: 3, lag: 1_001 }));
        assert_eq!(choose_successor(Some(4), 1, &members), Err(TransferLeaderError::NotVoter { node: 4 }));
        assert_eq!(choose_successor(None, 1, &members), Err(TransferLeaderError::Lagging { node: 3, lag: 1_001 }));
        assert_eq!(choose_successor(None, 1, &members[..2]), Err(TransferLeaderError::Unreachable { node: 2 }));
        assert_eq!(choose_successor(None, 1, &members[..1]), Err(TransferLeaderError::SingleNode));
        let unknown = choose_successor(Some(9), 1, &members[..2]).unwrap_err();
        assert!(unknown.to_string().ends_with("has no node 9; its members are node 1, node 2"), "{unknown}");
    }
}
