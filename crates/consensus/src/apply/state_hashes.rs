//! State hashes of this node at the log positions that all nodes compare.

use std::collections::BTreeMap;

use leasehold_state_machine::{EntryId, LeaderStamp};

/// Every entry whose index is a multiple of this is a position. All nodes apply that entry, so all know their hash
/// after it.
pub(crate) const HASH_INTERVAL: u64 = 64;
/// How many positions are remembered. They cover 65,536 entries, which is more than a follower lags while it takes
/// calls.
const HASHES_MAX: usize = 1_024;
/// The most positions in one answer to a peer.
pub(crate) const HASHES_PER_RESPONSE_MAX: usize = 512;

/// The newest positions, by log index. Positions before a restart, or before a snapshot was installed, are not known.
#[derive(Debug, Default)]
pub(crate) struct StateHashes {
    hashes: BTreeMap<u64, StateHash>,
}

/// The state after one entry. Nodes whose logs differ there have different states, and no fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StateHash {
    /// Who wrote the entry.
    pub(crate) leader: LeaderStamp,
    pub(crate) hash: u128,
}

impl StateHashes {
    /// Whether the state after this entry is to be recorded.
    pub(crate) fn should_record(index: u64) -> bool {
        index.is_multiple_of(HASH_INTERVAL)
    }

    /// Records the hash of the state right after an entry.
    pub(crate) fn record(&mut self, entry: EntryId, hash: u128) {
        self.hashes.insert(entry.index, StateHash { leader: entry.leader, hash });
        if self.hashes.len() > HASHES_MAX {
            self.hashes.pop_first();
        }
    }

    /// Forgets everything, because another state replaced the tables.
    pub(crate) fn clear(&mut self) {
        self.hashes.clear();
    }

    /// The first positions after an entry, as many as one answer holds.
    pub(crate) fn after(&self, index: u64) -> Vec<(u64, StateHash)> {
        let from = index.saturating_add(1);
        self.hashes.range(from..).take(HASHES_PER_RESPONSE_MAX).map(|(index, hash)| (*index, *hash)).collect()
    }

    /// The oldest position that is known.
    pub(crate) fn first_index(&self) -> Option<u64> {
        self.hashes.keys().next().copied()
    }

    /// All known positions.
    pub(crate) fn all(&self) -> BTreeMap<u64, StateHash> {
        self.hashes.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_hashes_are_retained_and_returned_in_pages() {
        let mut hashes = StateHashes::default();
        let count = HASHES_MAX as u64 + 3;
        for position in 1..=count {
            assert!(StateHashes::should_record(position * HASH_INTERVAL));
            let entry = EntryId { leader: LeaderStamp { term: 1, node: 1 }, index: position * HASH_INTERVAL };
            hashes.record(entry, u128::from(position));
        }
        assert_eq!(hashes.first_index(), Some(4 * HASH_INTERVAL));
        let first = hashes.after(0);
        assert_eq!((first.len(), first[0].0, first[0].1.hash), (HASHES_PER_RESPONSE_MAX, 4 * HASH_INTERVAL, 4));
        let last = hashes.after((count - 1) * HASH_INTERVAL);
        assert_eq!((last.len(), last[0].0, last[0].1.hash), (1, count * HASH_INTERVAL, u128::from(count)));
        assert_eq!(hashes.after(u64::MAX), []);
        hashes.clear();
        assert_eq!((hashes.first_index(), hashes.after(0)), (None, vec![]));
    }
}
