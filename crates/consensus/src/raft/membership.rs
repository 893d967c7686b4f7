//! The latest membership in this node's log. It may not be committed yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;

use crate::raft::Raft;
use crate::types::{Member, NodeNumber, RaftId, StoredMembership};

pub(crate) fn latest(raft: &Raft) -> Arc<StoredMembership> {
    Arc::clone(&raft.server_metrics().borrow_watched().membership_config)
}

/// Calls `report` after each change of the membership, until Raft stops.
pub(crate) async fn on_change(raft: &Raft, report: impl Fn()) {
    let (mut metrics, mut known) = (raft.server_metrics(), latest(raft));
    while metrics.changed().await.is_ok() {
        let current = latest(raft);
        if current.log_id() != known.log_id() {
            known = current;
            report();
        }
    }
}

/// Returns all voters and learners, including this node.
pub(crate) fn members(raft: &Raft) -> Vec<(RaftId, Member)> {
    latest(raft).nodes().map(|(id, member)| (*id, member.clone())).collect()
}

/// During a membership change there are two sets, and each entry needs a majority of both.
pub(crate) fn voter_sets(raft: &Raft) -> Vec<BTreeSet<RaftId>> {
    latest(raft).get_joint_config().clone()
}

pub(crate) fn voter_node_numbers(raft: &Raft) -> BTreeSet<NodeNumber> {
    latest(raft).voter_ids().map(RaftId::number).collect()
}

/// Returns all voters and learners except this node.
pub(crate) fn peers(raft: &Raft) -> Vec<(RaftId, Member)> {
    members(raft).into_iter().filter(|(id, _)| id != raft.node_id()).collect()
}
