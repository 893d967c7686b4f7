//! Determines whether the cluster has enough memory for more locks. `raft::memory` describes how nodes exchange this
//! status.

use super::{Node, RaftInstance};
use crate::raft::membership;
use crate::types::{NodeNumber, RaftId, Role};

impl Node {
    /// Publishes whether this node is out of memory. Returns the node number of a voter that has no memory for more
    /// locks, if any is known. Call this frequently: the leader checks its followers only here.
    pub fn sync_memory_status(&self, is_full: bool) -> Option<NodeNumber> {
        let instance = self.instance();
        let memory = &instance.network.memory_status;
        memory.set_full(is_full);
        if instance.leadership.role() == Role::Leader {
            memory.set_out_of_memory_voter(instance.find_out_of_memory_voter().unwrap_or(0));
        }
        // Without a leader, the status reported by the previous leader may be stale.
        let has_leader = instance.known_leader.node_number().borrow().is_some();
        Some(memory.out_of_memory_voter()).filter(|number| has_leader && *number != 0)
    }
}

impl RaftInstance {
    /// Returns a voter that is out of memory, from the leader's view. Unresponsive voters are ignored, so that they
    /// cannot block new locks.
    fn find_out_of_memory_voter(&self) -> Option<NodeNumber> {
        let peers = self.leadership.responsive_peers();
        let is_out_of_memory = |id: &RaftId| {
            if *id == *self.raft.node_id() {
                self.network.memory_status.is_full()
            } else {
                peers.get(id).is_some_and(|peer| peer.is_out_of_memory())
            }
        };
        membership::latest(&self.raft).voter_ids().find(is_out_of_memory).map(RaftId::number)
    }
}
