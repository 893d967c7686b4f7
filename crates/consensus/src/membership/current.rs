//! The latest membership in this node's log. It may not be committed yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;

use crate::apply::applier::Raft;
use crate::membership::slot::slot_of;
use crate::types::{Member, NodeId, StoredMembership};

pub(crate) fn membership(raft: &Raft) -> Arc<StoredMembership> {
    Arc::clone(&raft.server_metrics().borrow_watched().membership_config)
}

/// All voters and learners, including this node.
pub(crate) fn members(raft: &Raft) -> Vec<(NodeId, Member)> {
    membership(raft).nodes().map(|(id, member)| (*id, member.clone())).collect()
}

pub(crate) fn voter_slots(raft: &Raft) -> BTreeSet<u64> {
    membership(raft).voter_ids().map(slot_of).collect()
}
