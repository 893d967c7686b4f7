//! Finds members that have stopped responding, or whose process has exited.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::Node;
use crate::raft::membership;
use crate::types::{NodeNumber, RaftId};

impl Node {
    /// Returns the numbers of the other members.
    #[must_use]
    pub fn other_members(&self) -> BTreeSet<NodeNumber> {
        membership::peers(&self.instance().raft).into_iter().map(|(id, _)| id.number()).collect()
    }

    /// Returns the other nodes that have not responded to a heartbeat for an election timeout. That is all of them on a
    /// node that is not the leader, or has just become it.
    #[must_use]
    pub fn silent_members(&self) -> BTreeSet<NodeNumber> {
        let (instance, silence) = (self.instance(), self.election_timeout());
        let peers = membership::peers(&instance.raft).into_iter().map(|(id, _)| id);
        let silent = peers.filter(|id| !instance.network.peer_stats.for_peer(*id).has_responded_within(silence));
        silent.map(RaftId::number).collect()
    }

    /// Returns the other nodes whose hosts refuse connections because no process is listening anymore. Excludes nodes
    /// that are merely unresponsive, and nodes that are rejoining with a new data directory.
    pub async fn exited_members(&self) -> Vec<NodeNumber> {
        let members: Vec<RaftId> = membership::latest(&self.instance().raft).nodes().map(|(id, _)| *id).collect();
        let book = &self.instance.transport.address_book;
        let probes = members.into_iter().filter(|id| id.number() != self.id()).map(|id| async move {
            // A refused connection proves nothing unless the member has responded at that address before.
            let refused = match book.verified_address(id) {
                Some(address) => self.instance.transport.is_connection_refused(&address, 1).await,
                None => false,
            };
            (id.number(), refused)
        });
        let probes = join_all(probes).await;
        let running: BTreeSet<NodeNumber> = probes.iter().filter(|(_, refused)| !refused).map(|(id, _)| *id).collect();
        let probed: BTreeSet<NodeNumber> = probes.iter().map(|(id, _)| *id).collect();
        probed.difference(&running).copied().collect()
    }
}
