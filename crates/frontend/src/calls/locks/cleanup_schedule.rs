//! Decides when the leader cleans up after an absent member.

use std::collections::BTreeMap;

/// Number of polls between two cleanups for a member that stays absent. Cleanup is repeated because a request may have
/// been in flight at the first.
const POLLS_PER_CLEANUP: u32 = 4;

#[derive(Debug)]
pub(super) struct CleanupSchedule {
    skipped_polls: u32,
    /// The number of polls that remain before the next cleanup, for each member that the latest poll found absent.
    polls_left: BTreeMap<u64, u32>,
}

impl CleanupSchedule {
    /// The first `skipped_polls` polls that find a member absent cause no cleanup.
    pub(super) fn new(skipped_polls: u32) -> Self {
        Self { skipped_polls, polls_left: BTreeMap::new() }
    }

    /// Records the members that a poll found absent, and returns those whose cleanup is due.
    pub(super) fn record_poll(&mut self, absent: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let polls_left = |member| match self.polls_left.get(&member) {
            None => self.skipped_polls,
            Some(0) => POLLS_PER_CLEANUP - 1,
            Some(left) => left - 1,
        };
        self.polls_left = absent.into_iter().map(|member| (member, polls_left(member))).collect();
        self.polls_left.iter().filter(|(_, left)| **left == 0).map(|(member, _)| *member).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleanup_repeats_while_a_member_is_absent_and_starts_over_after_its_return() {
        for (skipped_polls, expected) in [(0, [0, 4, 8]), (1, [1, 5, 9])] {
            let mut schedule = CleanupSchedule::new(skipped_polls);
            let due: Vec<_> = (0..10).filter(|_| schedule.record_poll([2]) == [2]).collect();
            assert_eq!(due, expected);
            assert!(schedule.record_poll([]).is_empty());
            assert_eq!((0..10).find(|_| schedule.record_poll([2]) == [2]), Some(skipped_polls));
        }
    }
}
