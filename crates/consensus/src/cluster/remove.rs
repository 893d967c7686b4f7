//! The leader's side of removing a node at an operator's request.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use leasehold_proto::stop_queue::{self, EntryKind};
use leasehold_state_machine::StateMachine;

use crate::cluster::changes::{MembershipChanger, is_joint, removal_change};
use crate::leader::failover::limits::SAMPLE_INTERVAL;
use crate::leader::failover::monitor::StallMonitor;
use crate::raft::progress::Evidence;
use crate::transport::{Transport, is_from_member};
use crate::types::clock::{deadline_after, time_until};
use crate::types::{Membership, NodeNumber, RaftId, Role, format_node_numbers};

/// Removes nodes while this node is the leader.
#[derive(Clone)]
pub(crate) struct NodeRemover {
    pub(crate) changer: Arc<MembershipChanger>,
    pub(crate) stalls: Arc<StallMonitor>,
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
    pub(crate) async fn remove(&self, number: NodeNumber, force: bool) -> RemoveOutcome {
        let committed = self.changer.committed_membership().filter(|committed| !is_joint(committed.membership()));
        let Some(committed) = committed else { return RemoveOutcome::NotLeader };
        let membership = committed.membership();
        let belongs_to_node = |id: &RaftId| id.number() == number;
        if !membership.nodes().any(|(id, _)| belongs_to_node(id)) {
            let nodes: BTreeSet<NodeNumber> = membership.nodes().map(|(id, _)| id.number()).collect();
            let nodes = format_node_numbers(&nodes);
            return RemoveOutcome::UnknownNode(format!("the cluster has no node {number}; its nodes are {nodes}"));
        }
        if let Err(outcome) = self.check(membership, number, force).await {
            return outcome;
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

    /// A node that has just started, joined or been elected needs a moment to show that it works, so a lack of evidence
    /// is checked again for a while.
    async fn check(&self, membership: &Membership, number: NodeNumber, force: bool) -> Result<(), RemoveOutcome> {
        let leadership = &self.stalls.leadership;
        let deadline = deadline_after(leadership.limits().removal_check());
        loop {
            let catch_up_index = leadership.catch_up_index();
            let evidence = self.query_members(membership, number).await;
            let is_voter = membership.voter_ids().any(|id| id.number() == number);
            let is_joining = !is_voter && evidence.iter().any(|(id, _)| id.number() == number);
            let health = self.stalls.health(evidence, catch_up_index);
            health.check_removal(number, true).map_err(RemoveOutcome::Rejected)?;
            if is_joining {
                let reason = format!("node {number} is joining and would rejoin if removed: stop it first");
                return Err(RemoveOutcome::Rejected(reason));
            }
            match health.check_removal(number, force) {
                Err(_) if leadership.role() != Role::Leader => return Err(RemoveOutcome::NotLeader),
                Err(_) if !time_until(deadline).is_zero() => tokio::time::sleep(SAMPLE_INTERVAL).await,
                checked => return checked.map_err(RemoveOutcome::Rejected),
            }
        }
    }

    /// Returns the evidence of the members that respond. An approved stop of `removed` itself does not count.
    async fn query_members(&self, membership: &Membership, removed: NodeNumber) -> Vec<(RaftId, Evidence)> {
        let queries = membership.nodes().map(|(id, member)| async move {
            if *id == self.changer.own_id() {
                return Some((*id, Evidence::from(self.stalls.progress())));
            }
            let response = self.transport.identify(&self.transport.address_book.address(*id, member)).await.ok()?;
            is_from_member(&response, *id, member).then(|| (*id, Evidence::from(&response)))
        });
        let mut evidence: Vec<_> = join_all(queries).await.into_iter().flatten().collect();
        let entries = read_stop_queue(&self.stalls.leadership.published.state.read());
        for (id, known) in &mut evidence {
            known.is_approved = id.number() != removed && entries.contains(&(id.number(), EntryKind::Claim));
        }
        evidence
    }
}

/// Returns the nodes that are approved or waiting to stop.
pub(crate) fn read_stop_queue(state: &StateMachine) -> Vec<(NodeNumber, EntryKind)> {
    let queue = state.get_lock(stop_queue::NAMESPACE, stop_queue::LOCK_NAME);
    queue.iter().flat_map(|queue| &queue.holders).filter_map(|holder| stop_queue::parse_owner(&holder.owner)).collect()
}
