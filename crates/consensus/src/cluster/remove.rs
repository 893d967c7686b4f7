//! How the leader removes a node because a person says so.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use crate::cluster::changes::{Changes, departure, is_joint};
use crate::transport::Transport;
use crate::types::{NodeId, list, slot_of};

/// Removes nodes while this node leads.
#[derive(Clone)]
pub(crate) struct Departure {
    pub(crate) changes: Arc<Changes>,
    pub(crate) transport: Arc<Transport>,
}

/// What came of a removal. The texts are for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Removed,
    /// This node does not lead, or cannot change the membership yet. Ask again.
    NotLeading,
    /// The cluster has no such node.
    Unknown(String),
    Refused(String),
}

impl Departure {
    /// Removes a node, and all that is left of its earlier folders.
    pub(crate) async fn remove(&self, slot: u64) -> Outcome {
        let Some(now) = self.changes.settled().filter(|now| !is_joint(now.membership())) else {
            return Outcome::NotLeading;
        };
        let membership = now.membership();
        let is_its = |id: &NodeId| slot_of(*id) == slot;
        if !membership.nodes().any(|(id, _)| is_its(id)) {
            let nodes: BTreeSet<u64> = membership.nodes().map(|(id, _)| slot_of(*id)).collect();
            return Outcome::Unknown(format!("the cluster has no node {slot}; its nodes are {}", list(&nodes)));
        }
        let looked = join_all(membership.nodes().map(|(id, member)| async move {
            let is_up = *id == self.changes.own()
                || self.transport.is_at(&self.transport.book.address(*id, member), *id, member).await;
            (*id, is_up)
        }));
        let (voters, learners): (Vec<(NodeId, bool)>, Vec<_>) = {
            let all: BTreeSet<NodeId> = membership.voter_ids().collect();
            looked.await.into_iter().partition(|(id, _)| all.contains(id))
        };
        if let Err(why) = check_majorities(slot, &voters) {
            return Outcome::Refused(why);
        }
        if !voters.iter().any(|(id, _)| is_its(id)) && learners.iter().any(|(id, is_up)| is_its(id) && *is_up) {
            return Outcome::Refused(format!("node {slot} is joining and would rejoin if removed: stop it first"));
        }
        if is_its(&self.changes.own()) {
            // Another leader removes this node.
            self.changes.hand_over().await;
            return Outcome::NotLeading;
        }
        tracing::info!(node = slot, "removing a node from the cluster");
        self.changes.make(&now, departure(membership, slot)).await;
        let gone = self.changes.settled().is_some_and(|now| !now.membership().nodes().any(|(id, _)| is_its(id)));
        if gone { Outcome::Removed } else { Outcome::NotLeading }
    }
}

/// Refuses if the voters that are up would not be a majority of those that are left. They must be one of the present
/// voters, too: the removal is their decision.
fn check_majorities(slot: u64, voters: &[(NodeId, bool)]) -> Result<(), String> {
    let rest: Vec<(NodeId, bool)> = voters.iter().copied().filter(|(id, _)| slot_of(*id) != slot).collect();
    let has_majority = |voters: &[(NodeId, bool)]| 2 * voters.iter().filter(|(_, is_up)| *is_up).count() > voters.len();
    if rest.is_empty() {
        return Err(format!("node {slot} is the only node in the cluster"));
    }
    let when = match (has_majority(voters), has_majority(&rest)) {
        (true, true) => return Ok(()),
        (false, _) => "the cluster has no majority".to_owned(),
        (true, false) => format!("without node {slot} the cluster would have no majority"),
    };
    let silent: BTreeSet<u64> = voters.iter().filter(|(_, is_up)| !is_up).map(|(id, _)| slot_of(*id)).collect();
    Err(format!("{when}, because these nodes are unreachable: {}. Start them first", list(&silent)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_that_are_up_must_stay_a_majority() {
        let told = |slot, up: &[bool]| {
            let voters: Vec<(NodeId, bool)> = (1..).zip(up.iter().copied()).collect();
            check_majorities(slot, &voters).err().unwrap_or_default()
        };
        assert_eq!((told(3, &[true, true, false]), told(2, &[true, true])), (String::new(), String::new()));
        assert!(told(3, &[true, false, true]).contains("without node 3 the cluster would have no majority"));
        assert!(told(1, &[true]).contains("the only node"));
    }

    /// The change would be begun, and hang until the lost node comes back and is removed.
    #[test]
    fn a_node_whose_loss_has_stopped_the_cluster_is_not_removed() {
        let refused = check_majorities(2, &[(1, true), (2, false)]).unwrap_err();
        assert!(refused.starts_with("the cluster has no majority") && refused.contains("unreachable: 2"), "{refused}");
    }
}
