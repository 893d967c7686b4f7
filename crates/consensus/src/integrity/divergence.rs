//! Detects that this node's state has diverged from the rest of the cluster, and stops the node (RULES.md, M64).
//!
//! The applier records the state hash after every 64th log entry. Every two seconds, each node fetches these hashes
//! from all members. It also fetches the hash at their last applied entry, so that an idle cluster is checked too. A
//! node whose hash differs from that of a majority of the voters stops and marks its data directory, which prevents a
//! restart on it. If no hash has a majority, all nodes stop: the service becomes unavailable, but a lock never has two
//! holders.
//!
//! Errors that are identical on all nodes go undetected, such as a bug in `apply` itself or a snapshot from a node that
//! had already diverged. The hash is updated incrementally, row by row, so in-memory corruption of a row is detected
//! only when the row is next written or is loaded from a checkpoint.

mod mismatch;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};

use self::mismatch::{Hashes, Mismatch, MismatchAction};
use self::verdict::compare;
use super::{Action, Query};
use crate::apply::state_hashes::StateHash;
use crate::storage::stop_marker::StopMarker;
use crate::types::RaftId;

pub(super) type StateHashesByIndex = BTreeMap<u64, StateHash>;

/// The results of comparing state hashes with one member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerAgreement {
    /// The highest log index at which both nodes had the same state hash.
    pub agreed_index: Option<u64>,
    /// The log index at which the hashes differed, if the latest comparison found a mismatch.
    pub mismatch_index: Option<u64>,
}

/// Statistics on state hash comparisons since this node started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DivergenceStats {
    /// The number of peer state hashes that were compared with this node's.
    pub comparison_count: u64,
    pub mismatch_count: u64,
    pub members: BTreeMap<RaftId, PeerAgreement>,
}

/// The result of one round of queries.
#[derive(Debug)]
pub(super) struct HashReports {
    pub(super) voters: BTreeSet<RaftId>,
    pub(super) own_hashes: StateHashesByIndex,
    /// The hashes of every other member, or `None` if it did not respond.
    pub(super) peer_hashes: BTreeMap<RaftId, Option<StateHashesByIndex>>,
}

impl HashReports {
    /// Returns the hashes that can be compared, by node, including this node's.
    fn comparable_hashes(&self, own_id: RaftId) -> BTreeMap<RaftId, Hashes> {
        assert!(!self.peer_hashes.contains_key(&own_id), "a node must not confirm its own hashes");
        let own = self.own_hashes.iter().map(|(index, state)| (*index, state.hash)).collect();
        let peers = self.peer_hashes.iter().filter_map(|(id, hashes)| Some((*id, hashes.as_ref()?)));
        peers
            .map(|(id, hashes)| (id, filter_matching_entries(&self.own_hashes, hashes)))
            .chain([(own_id, own)])
            .collect()
    }
}

#[derive(Debug, Default)]
pub(crate) struct DivergenceCheck {
    pub(crate) stats: DivergenceStats,
    mismatch: Option<Mismatch>,
}

impl DivergenceCheck {
    pub(super) fn on_hashes(&mut self, own_id: RaftId, reports: &HashReports) -> Vec<Action> {
        let (stats, hashes) = (&mut self.stats, reports.comparable_hashes(own_id));
        stats.members.retain(|member, _| reports.peer_hashes.contains_key(member));
        let mut mismatch_indexes = BTreeSet::new();
        for (member, peer_hashes) in hashes.iter().filter(|(member, _)| **member != own_id) {
            let comparison = compare(&hashes[&own_id], peer_hashes);
            let agreement = stats.members.entry(*member).or_default();
            if let Some(index) = comparison.mismatch_index {
                if agreement.mismatch_index != Some(index) {
                    let (node_id, member) = (own_id.number(), member.number());
                    tracing::error!(node_id, member, log_index = index, "this node's state has diverged from a peer's");
                }
                stats.mismatch_count += 1;
                mismatch_indexes.insert(index);
            }
            stats.comparison_count += comparison.comparison_count;
            agreement.agreed_index = agreement.agreed_index.max(comparison.agreed_index);
            if comparison.comparison_count > 0 {
                agreement.mismatch_index = comparison.mismatch_index;
            }
        }
        if let Some(&index) = mismatch_indexes.first() {
            self.mismatch.get_or_insert_with(|| Mismatch::new(index, mismatch::hashes_at(index, &hashes)));
        }
        Vec::from_iter(self.mismatch.as_ref().map(|mismatch| Action::Query(Query::HashesFrom(mismatch.index()))))
    }

    pub(super) fn on_recheck(&mut self, own_id: RaftId, reports: &HashReports) -> Vec<Action> {
        let Some(mismatch) = &mut self.mismatch else { unreachable!("hashes are rechecked only after a mismatch") };
        match mismatch.decide(own_id, &reports.voters, &reports.comparable_hashes(own_id)) {
            MismatchAction::Wait => {}
            // The diverged nodes reach the same verdict and stop themselves.
            MismatchAction::Continue => self.mismatch = None,
            MismatchAction::Stop(message) => return vec![Action::Stop(StopMarker::Diverged, message)],
        }
        Vec::new()
    }
}

/// Drops the peer's hashes at indexes where the two logs have different entries. Logs can differ after a data directory
/// was rolled back. The states are then expected to differ, and `integrity::log_conflict` resolves the conflict in
/// favor of the majority.
fn filter_matching_entries(own: &StateHashesByIndex, peer_hashes: &StateHashesByIndex) -> Hashes {
    let matching =
        peer_hashes.iter().filter(|(index, peer)| own.get(*index).is_none_or(|own| own.leader == peer.leader));
    matching.map(|(index, peer)| (*index, peer.hash)).collect()
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::LeaderStamp;

    use super::*;

    #[test]
    fn hashes_of_conflicting_entries_are_not_compared() {
        let leader = |term| LeaderStamp { term, node: 1 };
        let own: StateHashesByIndex = [(64, 1), (128, 1), (192, 2)]
            .map(|(index, term)| (index, StateHash { leader: leader(term), hash: 7 }))
            .into();
        let compared_indexes = |terms: [u64; 4]| {
            let peer_hashes =
                (1_u64..).zip(terms).map(|(at, term)| (64 * at, StateHash { leader: leader(term), hash: 8 })).collect();
            filter_matching_entries(&own, &peer_hashes).into_keys().collect::<Vec<_>>()
        };
        assert_eq!(compared_indexes([1, 1, 2, 9]), [64, 128, 192, 256]);
        assert_eq!(compared_indexes([1, 3, 3, 3]), [64, 256]);
        assert_eq!(compared_indexes([1, 3, 2, 3]), [64, 192, 256], "one log was repaired, but its state was not");
    }
}
