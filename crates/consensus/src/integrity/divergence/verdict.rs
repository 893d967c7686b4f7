//! Decides which nodes must stop when state hashes differ. These are pure functions of the reported hashes.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::RaftId;

/// The result of comparing this node's state hashes with a peer's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct HashComparison {
    /// The number of log indexes that were compared.
    pub(crate) comparison_count: u64,
    /// The highest compared index before the first mismatch.
    pub(crate) agreed_index: Option<u64>,
    /// The lowest index at which the hashes differ. Later indexes are not compared.
    pub(crate) mismatch_index: Option<u64>,
}

/// Compares the hashes at the indexes that both nodes have, in log order.
pub(crate) fn compare(own: &BTreeMap<u64, u128>, peer: &BTreeMap<u64, u128>) -> HashComparison {
    let mut comparison = HashComparison::default();
    for (index, hash) in peer {
        let Some(own) = own.get(index) else { continue };
        comparison.comparison_count += 1;
        if own != hash {
            comparison.mismatch_index = Some(*index);
            break;
        }
        comparison.agreed_index = Some(*index);
    }
    comparison
}

/// One node's conclusion from the hashes that the nodes reported for one log index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// All reported hashes are equal.
    Agreed,
    /// A majority of the voters has this node's hash. The listed nodes have a different hash and must stop.
    OthersDiffer(BTreeSet<RaftId>),
    /// A majority of the voters has a different hash, so this node must stop.
    OwnDiffers {
        /// The voters that have the majority hash.
        majority: BTreeSet<RaftId>,
    },
    /// No hash can reach a majority of the voters. There is no way to tell which node is correct, so all must stop.
    NoMajority,
    /// The hashes differ, and the verdict depends on voters that have not responded yet.
    Undecided,
}

/// Evaluates the hashes at one log index. `hashes` includes this node's hash. A learner's hash affects only the verdict
/// on that learner.
pub(crate) fn evaluate(own: RaftId, voters: &BTreeSet<RaftId>, hashes: &BTreeMap<RaftId, u128>) -> Verdict {
    let Some(own_hash) = hashes.get(&own) else { return Verdict::Undecided };
    if hashes.values().all(|hash| hash == own_hash) {
        return Verdict::Agreed;
    }
    let mut votes: BTreeMap<u128, usize> = BTreeMap::new();
    for hash in hashes.iter().filter(|(node, _)| voters.contains(node)).map(|(_, hash)| *hash) {
        *votes.entry(hash).or_default() += 1;
    }
    let majority = voters.len() / 2 + 1;
    let undisputed = votes.len() == 1 && voters.contains(&own);
    let best = votes.iter().max_by_key(|(_, count)| **count).map(|(hash, count)| (*hash, *count));
    let nodes_with = |wanted: u128| hashes.iter().filter(move |(_, hash)| **hash == wanted).map(|(node, _)| *node);
    match best {
        // If a voter differs only from learners, the learners must stop.
        Some((hash, count)) if (count >= majority || undisputed) && hash == *own_hash => {
            let correct: BTreeSet<RaftId> = nodes_with(hash).collect();
            Verdict::OthersDiffer(hashes.keys().filter(|node| !correct.contains(node)).copied().collect())
        }
        Some((hash, count)) if count >= majority => {
            Verdict::OwnDiffers { majority: nodes_with(hash).filter(|node| voters.contains(node)).collect() }
        }
        best => {
            let missing = voters.iter().filter(|voter| !hashes.contains_key(voter)).count();
            let votes_max = best.map_or(0, |(_, count)| count) + missing;
            if votes_max >= majority { Verdict::Undecided } else { Verdict::NoMajority }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes_by_index(pairs: &[(u64, u128)]) -> BTreeMap<u64, u128> {
        pairs.iter().copied().collect()
    }

    #[test]
    fn only_common_indexes_are_compared() {
        let own = hashes_by_index(&[(64, 1), (128, 2), (192, 3)]);
        let none = compare(&own, &hashes_by_index(&[(256, 9)]));
        assert_eq!(none, HashComparison::default());
        let some = compare(&own, &hashes_by_index(&[(100, 9), (128, 2), (192, 3), (256, 9)]));
        assert_eq!(some, HashComparison { comparison_count: 2, agreed_index: Some(192), mismatch_index: None });
    }

    #[test]
    fn comparison_stops_at_first_mismatch() {
        let own = hashes_by_index(&[(64, 1), (128, 2), (192, 3)]);
        let differs = compare(&own, &hashes_by_index(&[(64, 1), (128, 7), (192, 3)]));
        assert_eq!(differs, HashComparison { comparison_count: 2, agreed_index: Some(64), mismatch_index: Some(128) });
    }

    fn verdict_for(own: u64, voters: u64, hashes: &[(u64, u128)]) -> Verdict {
        let hashes = hashes.iter().map(|(node, hash)| (RaftId(*node), *hash)).collect();
        evaluate(RaftId(own), &(1..=voters).map(RaftId).collect(), &hashes)
    }

    #[test]
    fn minority_node_is_identified_as_diverged() {
        let hashes = [(1, 5), (2, 5), (3, 6)];
        assert_eq!(verdict_for(3, 3, &hashes), Verdict::OwnDiffers { majority: [1, 2].map(RaftId).into() });
        for own in [1, 2] {
            assert_eq!(verdict_for(own, 3, &hashes), Verdict::OthersDiffer([3].map(RaftId).into()));
        }
        assert_eq!(verdict_for(1, 3, &[(1, 5), (2, 5), (3, 5)]), Verdict::Agreed);
    }

    #[test]
    fn verdict_is_undecided_while_missing_voters_could_decide() {
        assert_eq!(verdict_for(1, 3, &[(1, 5), (2, 6)]), Verdict::Undecided);
        assert_eq!(verdict_for(1, 5, &[(1, 5), (2, 6), (3, 6)]), Verdict::Undecided);
        assert_eq!(
            verdict_for(1, 5, &[(1, 5), (2, 6), (3, 6), (4, 6)]),
            Verdict::OwnDiffers { majority: [2, 3, 4].map(RaftId).into() }
        );
    }

    #[test]
    fn split_hashes_yield_no_majority() {
        for own in [1, 2, 3] {
            assert_eq!(verdict_for(own, 3, &[(1, 5), (2, 6), (3, 7)]), Verdict::NoMajority);
        }
        assert_eq!(verdict_for(2, 2, &[(1, 5), (2, 6)]), Verdict::NoMajority);
        assert_eq!(verdict_for(5, 5, &[(1, 5), (2, 5), (3, 6), (4, 6), (5, 7)]), Verdict::NoMajority);
    }

    #[test]
    fn learner_can_diverge_but_does_not_count_toward_majority() {
        assert_eq!(
            verdict_for(4, 3, &[(1, 5), (2, 5), (4, 6)]),
            Verdict::OwnDiffers { majority: [1, 2].map(RaftId).into() }
        );
        assert_eq!(verdict_for(1, 3, &[(1, 5), (2, 5), (4, 6)]), Verdict::OthersDiffer([4].map(RaftId).into()));
        assert_eq!(verdict_for(1, 3, &[(1, 5), (4, 6), (5, 6)]), Verdict::OthersDiffer([4, 5].map(RaftId).into()));
        assert_eq!(verdict_for(4, 3, &[(1, 5), (4, 6), (5, 6)]), Verdict::Undecided);
        assert_eq!(verdict_for(1, 1, &[(1, 5), (4, 6), (5, 6)]), Verdict::OthersDiffer([4, 5].map(RaftId).into()));
    }
}
