//! Which nodes take Redis clients, and where. The clients of a node that fails are sent to another one by that.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use tonic::Code;

use super::{Node, Parts};
use crate::raft::membership;
use crate::transport::convert::role_from_pb;
use crate::types::{Member, Role, slot_of};

/// Whether a node takes Redis clients.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RedisNode {
    /// It takes none, or its process has ended.
    Closed,
    /// It did not answer in time. It may only be busy.
    Silent,
    /// It takes them at this address, and knows no leader now. There is none for a moment whenever a leader fails.
    Leaderless(String),
    /// It takes them at this address.
    Open(String),
}

impl Node {
    /// Notes where Redis clients reach this node, for the other nodes. None: it takes none, or none any more.
    pub fn take_redis_clients(&self, address: Option<String>) {
        self.parts().transport.book.set_redis(address.unwrap_or_default());
    }

    /// Asks all nodes whether they take Redis clients. Waits only briefly for their answers.
    pub async fn redis_nodes(&self) -> BTreeMap<u64, RedisNode> {
        let parts = self.parts();
        let others = membership::peers(&parts.raft).into_iter();
        let asked = others.map(|(id, member)| async move { (slot_of(id), parts.ask_for_redis(id, &member).await) });
        let has_leader = self.leader().borrow().is_some();
        let mut nodes = BTreeMap::from([(self.id(), judge(parts.transport.book.redis(), has_leader))]);
        for (node, state) in join_all(asked).await {
            // A node that joins again with a new data folder has two members for a while.
            let known = nodes.entry(node).or_insert(RedisNode::Closed);
            *known = state.max(known.clone());
        }
        nodes
    }
}

impl Parts {
    async fn ask_for_redis(&self, id: u64, member: &Member) -> RedisNode {
        let book = &self.transport.book;
        let is_it = |answer: &pb::IdentifyResponse| answer.node_id == id && answer.incarnation == member.incarnation;
        match self.transport.identify(&book.address(id, member)).await {
            Ok(answer) if is_it(&answer) && role_from_pb(answer.role()) != Role::Learner => {
                judge(answer.redis_address, answer.leader.is_some())
            }
            Ok(_) => RedisNode::Closed,
            Err(status) => {
                book.doubt(id);
                if status.code() == Code::DeadlineExceeded { RedisNode::Silent } else { RedisNode::Closed }
            }
        }
    }
}

fn judge(address: String, has_leader: bool) -> RedisNode {
    match address {
        none if none.is_empty() => RedisNode::Closed,
        address if has_leader => RedisNode::Open(address),
        address => RedisNode::Leaderless(address),
    }
}
