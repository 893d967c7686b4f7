//! Keeps openraft from adopting a vote for this node that the node has lost in a rollback of its data directory.
//!
//! Node 3 campaigns in term 9, and node 2 stores that vote. Node 3 is rolled back to term 7, and is elected in term 8
//! while node 2 is down. (Terms normally hold the time, which prevents this, unless a wall clock once pushed them
//! ahead.) Node 2 returns, and rejects node 3's appends with "term 9, node 3". openraft adopts that vote, but steps
//! down only for a vote that names another node:
//!
//! - If the vote is not committed, node 3 stays the leader of term 8 without knowing a leader. Its heartbeats keep node
//!   1 from campaigning, and node 2 never gets an entry.
//! - If it is committed, node 3 leads term 9 again without an election, and reuses the ids of the entries that it lost.
//!
//! The invariant is that a node leads only a term that its current data directory has won.
//!
//! Tested by `leader_is_elected_anew_if_peer_has_its_lost_vote` in `tests/nodes/peers.rs`. Remove this file when that
//! test passes without it. `raft/link_tests.rs` tests the responses to votes and snapshots.

use crate::types::{LeaderId, RaftId, Vote};

/// Not the id of any member, and lower than all of them.
const NOBODY: RaftId = RaftId(0);

/// Returns the vote to pass to openraft for a peer's response to a request that was sent as `sender`.
///
/// A later vote for the sender itself becomes a vote for nobody in that term. The sender then steps down, and its next
/// election has a higher term. If it has not lost the vote, and the response is merely late, openraft ignores the
/// replacement, which is lower than the vote that it has.
pub(crate) fn disown_lost_vote(response: Vote, sender: LeaderId) -> Vote {
    let LeaderId { term, node_id } = response.leader_id;
    if node_id == sender.node_id && term > sender.term { Vote::new(term, NOBODY) } else { response }
}
