//! Tracks which nodes accept Redis clients, and at which addresses. This is used to redirect the clients of a failed
//! node.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tonic::Code;

use super::{Node, RaftInstance};
use crate::raft::membership;
use crate::transport::convert::role_from_pb;
use crate::transport::is_from_member;
use crate::types::redis_addresses::{AdvertisedAddress, RedisAddresses};
use crate::types::{Member, NodeNumber, RaftId, Role};

/// Whether a node accepts Redis clients.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RedisNodeState {
    /// The node does not accept Redis clients, or its process has exited.
    NotListening,
    /// The node did not respond in time. It may only be busy.
    Unresponsive,
    /// The node accepts clients at these addresses, but currently has no leader. This happens briefly during every
    /// failover.
    Leaderless(RedisAddresses),
    /// The node accepts clients at these addresses.
    Listening(RedisAddresses),
}

impl Node {
    /// Sets the Redis addresses that this node advertises to its peers. `None` means that it does not accept Redis
    /// clients.
    pub fn set_redis_addresses(&self, addresses: Option<RedisAddresses>) {
        self.instance().transport.address_book.set_redis_addresses(addresses);
    }

    /// Queries all nodes for their Redis state, with a short timeout.
    pub async fn redis_nodes(&self) -> BTreeMap<NodeNumber, RedisNodeState> {
        let instance = self.instance();
        let others = membership::peers(&instance.raft).into_iter();
        let requests =
            others.map(|(id, member)| async move { (id.number(), instance.query_redis_state(id, &member).await) });
        let has_leader = self.watch_leader().borrow().is_some();
        let mut nodes =
            BTreeMap::from([(self.id(), redis_state(instance.transport.address_book.redis_addresses(), has_leader))]);
        for (node, state) in join_all(requests).await {
            // A node that is rejoining with a new data directory appears in the membership twice. Keep the more
            // available state.
            let known = nodes.entry(node).or_insert(RedisNodeState::NotListening);
            *known = state.max(known.clone());
        }
        nodes
    }
}

impl RaftInstance {
    async fn query_redis_state(&self, id: RaftId, member: &Member) -> RedisNodeState {
        let book = &self.transport.address_book;
        let address = book.address(id, member);
        let response = match self.transport.identify(&address).await {
            // The connection may date from before the node's restart.
            Err(status) if status.code() != Code::DeadlineExceeded => self.transport.identify(&address).await,
            response => response,
        };
        match response {
            Ok(response) if is_from_member(&response, id, member) && role_from_pb(response.role()) != Role::Learner => {
                let data = address_from_pb(response.redis_address, response.is_redis_address_configured);
                let sentinel = address_from_pb(response.sentinel_address, response.is_sentinel_address_configured);
                redis_state(data.map(|data| RedisAddresses { data, sentinel }), response.leader.is_some())
            }
            Ok(_) => RedisNodeState::NotListening,
            Err(status) => {
                book.mark_suspect(id);
                let has_timed_out = status.code() == Code::DeadlineExceeded;
                if has_timed_out { RedisNodeState::Unresponsive } else { RedisNodeState::NotListening }
            }
        }
    }
}

fn address_from_pb(address: String, is_configured: bool) -> Option<AdvertisedAddress> {
    (!address.is_empty()).then_some(AdvertisedAddress { address, is_configured })
}

fn redis_state(addresses: Option<RedisAddresses>, has_leader: bool) -> RedisNodeState {
    match addresses {
        None => RedisNodeState::NotListening,
        Some(addresses) if has_leader => RedisNodeState::Listening(addresses),
        Some(addresses) => RedisNodeState::Leaderless(addresses),
    }
}
