//! The leader's side of removing a node at an operator's request.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use crate::cluster::changes::{MembershipChanger, is_joint, removal_change};
use crate::transport::Transport;
use crate::types::{NodeNumber, RaftId, format_node_numbers};

/// Removes nodes while this node is the leader.
#[derive(Clone)]
pub(crate) struct NodeRemover {
    pub(crate) changer: Arc<MembershipChanger>,
    pub(crate) transport: Arc<Transport>,
}

/// The result of a removal request. The strings are messages for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RemoveOutcome {
    Removed,
    /// This node is not the leader, or cannot change the membership yet. The caller should retry.
    NotLeader,
    UnknownNode(String),
    Rejected(String),
}

impl NodeRemover {
    /// Removes a node, including any members left over from its earlier data directories.
    pub(crate) async fn remove(&self, number: NodeNumber) -> RemoveOutcome {
        let committed = self.changer.committed_membership().filter(|committed| !is_joint(committed.membership()));
        let Some(committed) = committed else { return RemoveOutcome::NotLeader };
        let membership = committed.membership();
        let belongs_to_node = |id: &RaftId| id.number() == number;
        if !membership.nodes().any(|(id, _)| belongs_to_node(id)) {
            let nodes: BTreeSet<NodeNumber> = membership.nodes().map(|(id, _)| id.number()).collect();
            let nodes = format_node_numbers(&nodes);
            return RemoveOutcome::UnknownNode(format!("the cluster has no node {number}; its nodes are {nodes}"));
        }
        let probes = join_all(membership.nodes().map(|(id, member)| async move {
            let is_up = *id == self.changer.own_id()
                || self.transport.is_member_at(&self.transport.address_book.address(*id, member), *id, member).await;
            (*id, is_up)
        }));
        let voter_ids: BTreeSet<RaftId> = membership.voter_ids().collect();
        let (voters, learners): (Vec<_>, Vec<_>) = probes.await.into_iter().partition(|(id, _)| voter_ids.contains(id));
        if let Err(reason) = check_quorum_after_removal(number, &voters) {
            return RemoveOutcome::Rejected(reason);
        }
        let is_voter = voters.iter().any(|(id, _)| belongs_to_node(id));
        if !is_voter && learners.iter().any(|(id, is_up)| belongs_to_node(id) && *is_up) {
            let reason = format!("node {number} is joining and would rejoin if removed: stop it first");
            return RemoveOutcome::Rejected(reason);
        }
        if belongs_to_node(&self.changer.own_id()) {
            // The leader does not remove itself. The caller retries with the new leader.
            self.changer.transfer_leadership().await;
            return RemoveOutcome::NotLeader;
        }
        tracing::info!(node = number, "removing a node from the cluster");
        self.changer.change_membership(&committed, removal_change(membership, number)).await;
        let after = self.changer.committed_membership();
        let is_removed = after.is_some_and(|after| !after.nodes().any(|(id, _)| belongs_to_node(id)));
        if is_removed { RemoveOutcome::Removed } else { RemoveOutcome::NotLeader }
    }
}

/// Returns an error unless the reachable voters are a majority of the remaining voters. They must also be a majority of
/// the current voters, without which the leader accepts no change.
fn check_quorum_after_removal(number: NodeNumber, voters: &[(RaftId, bool)]) -> Result<(), String> {
    let remaining: Vec<(RaftId, bool)> = voters.iter().copied().filter(|(id, _)| id.number() != number).collect();
    let has_majority = |voters: &[(RaftId, bool)]| 2 * voters.iter().filter(|(_, is_up)| *is_up).count() > voters.len();
    if remaining.is_empty() {
        return Err(format!("node {number} is the only node in the cluster"));
    }
    let problem = match (has_majority(voters), has_majority(&remaining)) {
        (true, true) => return Ok(()),
        (false, _) => "the cluster has no majority".to_owned(),
        (true, false) => format!("without node {number} the cluster would have no majority"),
    };
    let unreachable: BTreeSet<NodeNumber> =
        voters.iter().filter(|(_, is_up)| !is_up).map(|(id, _)| id.number()).collect();
    Err(format!(
        "{problem}, because these nodes are unreachable: {}. Start them first",
        format_node_numbers(&unreachable)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_requires_quorum_of_remaining_voters() {
        let error_for = |node_number, up: &[bool]| {
            let voters: Vec<(RaftId, bool)> = (1..).map(RaftId).zip(up.iter().copied()).collect();
            check_quorum_after_removal(node_number, &voters).err().unwrap_or_default()
        };
        assert_eq!((error_for(3, &[true, true, false]), error_for(2, &[true, true])), (String::new(), String::new()));
        assert!(error_for(3, &[true, false, true]).contains("without node 3 the cluster would have no majority"));
        assert!(error_for(1, &[true]).contains("the only node"));
    }

    #[test]
    fn removal_without_current_quorum_is_rejected() {
        let error = check_quorum_after_removal(2, &[(RaftId(1), true), (RaftId(2), false)]).unwrap_err();
        assert!(error.starts_with("the cluster has no majority") && error.contains("unreachable: 2"), "{error}");
    }
}
