//! Which nodes take Redis clients, and where. The clients of a node that fails are sent to another one by that.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use tonic::Code;

use super::{Node, RaftInstance};
use crate::raft::membership;
use crate::transport::convert::role_from_pb;
use crate::types::{Member, Role, node_number};

/// Whether a node takes Redis clients.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RedisNodeState {
    /// It takes none, or its process has ended.
    Closed,
    /// It did not answer in time. It may only be busy.
    Unresponsive,
    /// It takes them at this address, and knows no leader now. There is none for a moment whenever a leader fails.
    Leaderless(String),
    /// It takes them at this address.
    Open(String),
}

impl Node {
    /// Notes where Redis clients reach this node, for the other nodes. None: it takes none, or none any more.
    pub fn set_redis_address(&self, address: Option<String>) {
        self.instance().transport.address_book.set_redis_address(address.unwrap_or_default());
    }

    /// Asks all nodes whether they take Redis clients. Waits only briefly for their answers.
    pub async fn redis_nodes(&self) -> BTreeMap<u64, RedisNodeState> {
        let instance = self.instance();
        let others = membership::peers(&instance.raft).into_iter();
        let requests =
            others.map(|(id, member)| async move { (node_number(id), instance.query_redis_state(id, &member).await) });
        let has_leader = self.leader().borrow().is_some();
        let mut nodes =
            BTreeMap::from([(self.id(), redis_state(instance.transport.address_book.redis_address(), has_leader))]);
        for (node, state) in join_all(requests).await {
            // A node that joins again with a new data folder has two members for a while.
            let known = nodes.entry(node).or_insert(RedisNodeState::Closed);
            *known = state.max(known.clone());
        }
        nodes
    }
}

impl RaftInstance {
    async fn query_redis_state(&self, id: u64, member: &Member) -> RedisNodeState {
        let book = &self.transport.address_book;
        let is_from_member =
            |response: &pb::IdentifyResponse| response.node_id == id && response.incarnation == member.incarnation;
        match self.transport.identify(&book.address(id, member)).await {
            Ok(response) if is_from_member(&response) && role_from_pb(response.role()) != Role::Learner => {
                redis_state(response.redis_address, response.leader.is_some())
            }
            Ok(_) => RedisNodeState::Closed,
            Err(status) => {
                book.mark_suspect(id);
                if status.code() == Code::DeadlineExceeded {
                    RedisNodeState::Unresponsive
                } else {
                    RedisNodeState::Closed
                }
            }
        }
    }
}

fn redis_state(address: String, has_leader: bool) -> RedisNodeState {
    match address {
        none if none.is_empty() => RedisNodeState::Closed,
        address if has_leader => RedisNodeState::Open(address),
        address => RedisNodeState::Leaderless(address),
    }
}
