//! This node's state hashes at the log indexes that all nodes compare.

use std::collections::BTreeMap;

use leasehold_state_machine::{EntryId, LeaderStamp};

/// The number of entries between state hashes. A hash is recorded after every entry whose index is a multiple of this,
/// so all nodes hash at the same indexes.
pub(crate) const HASH_INTERVAL: u64 = 64;
/// Number of hashes to keep. They cover 65,536 entries, which exceeds the lag of any follower that is serving requests.
const HASHES_MAX: usize = 1_024;
pub(crate) const HASHES_PER_RESPONSE_MAX: usize = 512;

/// The most recent state hashes, by log index. Hashes from before a restart or a snapshot installation are not kept.
#[derive(Debug, Default)]
pub(crate) struct StateHashes {
    hashes: BTreeMap<u64, StateHash>,
}

/// The hash of the state after one entry. Hashes are only comparable between nodes that have the same entry at that
/// index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StateHash {
    /// The leader that wrote the entry.
    pub(crate) leader: LeaderStamp,
    pub(crate) hash: u128,
}

impl StateHashes {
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

    /// Discards all hashes. Called when a snapshot replaces the state.
    pub(crate) fn clear(&mut self) {
        self.hashes.clear();
    }

    /// Returns the oldest hashes after `index`, up to the limit for one response.
    pub(crate) fn page_after(&self, index: u64) -> Vec<(u64, StateHash)> {
        let from = index.saturating_add(1);
        self.hashes.range(from..).take(HASHES_PER_RESPONSE_MAX).map(|(index, hash)| (*index, *hash)).collect()
    }

    pub(crate) fn first_index(&self) -> Option<u64> {
        self.hashes.keys().next().copied()
    }

    pub(crate) fn to_map(&self) -> BTreeMap<u64, StateHash> {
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
        let first = hashes.page_after(0);
        assert_eq!((first.len(), first[0].0, first[0].1.hash), (HASHES_PER_RESPONSE_MAX, 4 * HASH_INTERVAL, 4));
        let last = hashes.page_after((count - 1) * HASH_INTERVAL);
        assert_eq!((last.len(), last[0].0, last[0].1.hash), (1, count * HASH_INTERVAL, u128::from(count)));
        assert_eq!(hashes.page_after(u64::MAX), []);
        hashes.clear();
        assert_eq!((hashes.first_index(), hashes.page_after(0)), (None, vec![]));
    }
}
