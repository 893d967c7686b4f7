//! Whether the cluster has memory for more locks (`peers::memory` says how nodes tell each other).

use super::{Node, Parts};
use crate::types::{Role, slot_of};

impl Node {
    /// Tells the cluster whether the memory of this node is full. Returns a voter that has no memory for more locks, by
    /// its number, if one is known. Call this often: the leader looks at its followers only here.
    pub fn share_memory(&self, is_full: bool) -> Option<u64> {
        let parts = self.parts();
        let memory = &parts.network.memory;
        memory.note_own(is_full);
        if parts.leadership.role() == Role::Leader {
            memory.note_voter_without(parts.voter_without_memory().unwrap_or(0));
        }
        // What an earlier leader told may have changed since.
        let has_leader = parts.known_leader.slot().borrow().is_some();
        Some(memory.voter_without()).filter(|number| has_leader && *number != 0)
    }
}

impl Parts {
    /// As the leader knows it. A voter that is silent does not count: it must not keep others from their locks.
    fn voter_without_memory(&self) -> Option<u64> {
        let answers = self.network.times.peers();
        let silence_max = self.options.tuning.election_max * 2;
        let is_without = |id: &u64| {
            let answer = || answers.get(id).filter(|peer| peer.has_answered_within(silence_max));
            if *id == *self.raft.node_id() {
                self.network.memory.is_full()
            } else {
                answer().is_some_and(|peer| peer.is_without_memory())
            }
        };
        self.voters().into_iter().flatten().find(is_without).map(slot_of)
    }
}
