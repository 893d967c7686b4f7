//! Whether the cluster has memory for more locks (`peers::memory` says how nodes tell each other).

use super::{Node, RaftInstance};
use crate::types::{Role, node_number};

impl Node {
    /// Tells the cluster whether the memory of this node is full. Returns a voter that has no memory for more locks, by
    /// its number, if one is known. Call this often: the leader looks at its followers only here.
    pub fn sync_memory_status(&self, is_full: bool) -> Option<u64> {
        let instance = self.instance();
        let memory = &instance.network.memory;
        memory.set_full(is_full);
        if instance.leadership.role() == Role::Leader {
            memory.set_out_of_memory_voter(instance.find_out_of_memory_voter().unwrap_or(0));
        }
        // What an earlier leader told may have changed since.
        let has_leader = instance.known_leader.node_number().borrow().is_some();
        Some(memory.out_of_memory_voter()).filter(|number| has_leader && *number != 0)
    }
}

impl RaftInstance {
    /// As the leader knows it. A voter that is silent does not count: it must not keep others from their locks.
    fn find_out_of_memory_voter(&self) -> Option<u64> {
        let peers = self.network.peer_stats.peers();
        let contact_timeout = self.options.tuning.election_max * 2;
        let is_out_of_memory = |id: &u64| {
            let responsive_peer = || peers.get(id).filter(|peer| peer.has_responded_within(contact_timeout));
            if *id == *self.raft.node_id() {
                self.network.memory.is_full()
            } else {
                responsive_peer().is_some_and(|peer| peer.is_out_of_memory())
            }
        };
        self.voter_sets().into_iter().flatten().find(is_out_of_memory).map(node_number)
    }
}
