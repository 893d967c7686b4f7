//! Tracks a state hash mismatch until it is resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::verdict::{Verdict, evaluate};
use crate::storage::remedy::REPLACE_DIR_ADVICE;
use crate::types::RaftId;

/// How many rounds to wait for the voters whose hashes would resolve a mismatch.
const UNDECIDED_ROUNDS_MAX: u32 = 2;

/// State hashes by log index.
pub(crate) type Hashes = BTreeMap<u64, u128>;

/// An unresolved mismatch at one log index. A node that has restarted no longer has its hash for that index, so
/// sometimes only the hashes at a later index can resolve the mismatch.
#[derive(Debug)]
pub(crate) struct Mismatch {
    /// The first log index at which the hashes differ.
    index: u64,
    /// The hashes at `index` by node, including this node's.
    first_hashes: BTreeMap<RaftId, u128>,
    round_count: u32,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MismatchAction {
    /// Wait for the nodes that have not responded.
    Wait,
    /// Keep serving, because this node has the correct hash.
    Continue,
    /// Stop, because this node's state cannot be trusted.
    Stop(String),
}

impl Mismatch {
    pub(crate) fn new(index: u64, first_hashes: BTreeMap<RaftId, u128>) -> Self {
        assert!(first_hashes.values().min() < first_hashes.values().max(), "a mismatch needs two different hashes");
        Self { index, first_hashes, round_count: 0 }
    }

    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// Decides on an action from the hashes that each node, including this one, reported from [`Self::index`] onward. A
    /// hash reported for that index in an earlier round still counts, even if its node has since stopped.
    pub(crate) fn decide(
        &mut self,
        own: RaftId,
        voters: &BTreeSet<RaftId>,
        reported: &BTreeMap<RaftId, Hashes>,
    ) -> MismatchAction {
        self.round_count += 1;
        self.first_hashes.extend(hashes_at(self.index, reported));
        let later = reported.get(&own).into_iter().flat_map(|hashes| hashes.range(self.index + 1..));
        let later = later.map(|(index, _)| (*index, hashes_at(*index, reported)));
        for (index, hashes) in std::iter::once((self.index, self.first_hashes.clone())).chain(later) {
            let verdict = evaluate(own, voters, &hashes);
            match verdict {
                Verdict::OthersDiffer(_) => return MismatchAction::Continue,
                Verdict::OwnDiffers { .. } | Verdict::NoMajority => {
                    return MismatchAction::Stop(stop_message(own, index, &hashes, &verdict));
                }
                Verdict::Agreed if self.is_resolved_by(&hashes, voters, reported) => return MismatchAction::Continue,
                Verdict::Agreed | Verdict::Undecided => {}
            }
        }
        if self.round_count < UNDECIDED_ROUNDS_MAX {
            return MismatchAction::Wait;
        }
        MismatchAction::Stop(stop_message(own, self.index, &self.first_hashes, &Verdict::Undecided))
    }

    /// Returns whether the nodes in `agreeing`, which have the same hash at a later index, resolve the mismatch. They
    /// must be a majority of the voters, and must not still differ at [`Self::index`]: states that become equal again,
    /// as when the affected lock expires, do not show which node is faulty.
    fn is_resolved_by(
        &self,
        agreeing: &BTreeMap<RaftId, u128>,
        voters: &BTreeSet<RaftId>,
        reported: &BTreeMap<RaftId, Hashes>,
    ) -> bool {
        let first_hashes: BTreeSet<_> =
            agreeing.keys().filter_map(|node| reported.get(node)?.get(&self.index)).collect();
        first_hashes.len() <= 1 && 2 * voters.iter().filter(|voter| agreeing.contains_key(voter)).count() > voters.len()
    }
}

/// Returns each node's hash at `index`.
pub(super) fn hashes_at(index: u64, reported: &BTreeMap<RaftId, Hashes>) -> BTreeMap<RaftId, u128> {
    reported.iter().filter_map(|(node, hashes)| Some((*node, *hashes.get(&index)?))).collect()
}

fn stop_message(own: RaftId, index: u64, hashes: &BTreeMap<RaftId, u128>, verdict: &Verdict) -> String {
    let mut text = format!("node states have diverged: after log entry {index} the state hash is");
    for (position, (node, hash)) in hashes.iter().enumerate() {
        let comma = if position == 0 { "" } else { "," };
        let suffix = if *node == own { " (this node)" } else { "" };
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{comma} {hash:032x} on node {}{suffix}", node.number());
    }
    text.push_str(match verdict {
        Verdict::OwnDiffers { .. } => ". A majority of the voters disagrees with this node, so this node is stopping",
        _ => ". No hash is confirmed by a majority of the voters, so every node with a mismatch is stopping",
    });
    text.push_str(
        ". This node will not restart with the diverged state. Report a bug and attach the output of `leasehold debug \
         log` for this data directory. ",
    );
    text.push_str(REPLACE_DIR_ADVICE);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes(pairs: &[(u64, u128)]) -> BTreeMap<RaftId, u128> {
        pairs.iter().map(|(node, hash)| (RaftId(*node), *hash)).collect()
    }

    fn voters() -> BTreeSet<RaftId> {
        [1, 2, 3].map(RaftId).into()
    }

    /// Builds the nodes' reports for a single log index.
    fn reported(index: u64, pairs: &[(u64, u128)]) -> BTreeMap<RaftId, Hashes> {
        pairs.iter().map(|(node, hash)| (RaftId(*node), [(index, *hash)].into())).collect()
    }

    #[test]
    fn minority_node_stops_immediately_with_reason() {
        let mut mismatch = Mismatch::new(128, hashes(&[(2, 5), (3, 6)]));
        let MismatchAction::Stop(message) = mismatch.decide(RaftId(3), &voters(), &reported(128, &[(1, 5)])) else {
            panic!("{mismatch:?}")
        };
        for part in
            ["entry 128", "6 on node 3 (this node)", "5 on node 1,", "5 on node 2,", "majority", "it will rejoin"]
        {
            assert!(message.contains(part), "{part}: {message}");
        }
        let mut same = Mismatch::new(128, hashes(&[(2, 5), (3, 6)]));
        assert_eq!(same.decide(RaftId(2), &voters(), &reported(128, &[(1, 5)])), MismatchAction::Continue);
    }

    #[test]
    fn undecided_mismatch_waits_one_round_then_stops() {
        let mut resolved = Mismatch::new(64, hashes(&[(1, 5), (2, 6)]));
        assert_eq!(resolved.decide(RaftId(1), &voters(), &reported(64, &[(2, 6)])), MismatchAction::Wait);
        assert_eq!(resolved.decide(RaftId(1), &voters(), &reported(64, &[(3, 5)])), MismatchAction::Continue);

        let mut unresolved = Mismatch::new(64, hashes(&[(1, 5), (2, 6)]));
        assert_eq!(unresolved.decide(RaftId(1), &voters(), &reported(64, &[])), MismatchAction::Wait);
        // The other node may have stopped in the meantime, which does not resolve the mismatch.
        let MismatchAction::Stop(message) = unresolved.decide(RaftId(1), &voters(), &reported(64, &[])) else {
            panic!("{unresolved:?}")
        };
        assert!(message.contains("No hash is confirmed"), "{message}");
    }

    #[test]
    fn restarted_voter_breaks_tie_at_later_index() {
        let mut reports = reported(64, &[(1, 5), (2, 6)]);
        for (node, hash) in [(1, 50), (2, 60), (3, 60)] {
            reports.entry(RaftId(node)).or_default().insert(128, hash);
        }
        let mismatch = || Mismatch::new(64, hashes(&[(1, 5), (2, 6)]));
        assert_eq!(mismatch().decide(RaftId(2), &voters(), &reports), MismatchAction::Continue);
        let MismatchAction::Stop(message) = mismatch().decide(RaftId(1), &voters(), &reports) else {
            panic!("{reports:?}")
        };
        assert!(message.contains("entry 128") && message.contains("on node 3"), "{message}");
    }

    #[test]
    fn majority_at_later_index_resolves_mismatch_with_stopped_node() {
        let decide = |peer: u64, peer_hashes: &[(u64, u128)]| {
            let reports =
                [(RaftId(1), [(64, 5), (128, 50)].into()), (RaftId(peer), peer_hashes.iter().copied().collect())];
            Mismatch::new(64, hashes(&[(1, 5), (2, 6)])).decide(RaftId(1), &voters(), &reports.into())
        };
        assert_eq!(decide(3, &[(128, 50)]), MismatchAction::Continue);
        assert_eq!(decide(3, &[]), MismatchAction::Wait, "a node cannot confirm itself");
        assert_eq!(decide(4, &[(128, 50)]), MismatchAction::Wait, "a learner does not count");
        assert_eq!(decide(2, &[(64, 6), (128, 50)]), MismatchAction::Wait, "either node may be faulty");
    }

    #[test]
    fn all_nodes_stop_when_all_hashes_differ() {
        for own in 1..=3 {
            let mut mismatch = Mismatch::new(64, hashes(&[(1, 5), (2, 6), (3, 7)]));
            assert!(matches!(mismatch.decide(RaftId(own), &voters(), &reported(64, &[])), MismatchAction::Stop(_)));
        }
    }
}
