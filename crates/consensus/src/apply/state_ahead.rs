//! Handles a recovered state that is ahead of the log after a crash.
//!
//! A node may apply entries before they are on its own disk, if a majority of other nodes has stored them. Its
//! checkpoint can therefore be ahead of its log. After a crash, the leader resends the missing entries. The applied
//! index reported to openraft is the last entry that the log or the snapshot shows to be committed, and the applier
//! skips entries that the state already includes.
//!
//! The alternative is to purge the log up to the checkpoint. However, purged entries must be covered by a snapshot, and
//! a full disk has no space for a new one.

use std::io;

use leasehold_state_machine::EntryId;
use parking_lot::Mutex;

use crate::types::{LogId, StoredMembership, conflicts_with_applied, log_id};

/// Tracks entries that the state includes but that openraft does not consider applied.
#[derive(Debug, Default)]
pub(crate) struct StateAheadOfLog(Mutex<Option<AppliedGap>>);

#[derive(Debug, Clone)]
struct AppliedGap {
    /// The last entry that the state includes.
    actual_applied: EntryId,
    reported_applied: (Option<LogId>, StoredMembership),
}

impl StateAheadOfLog {
    /// Creates a tracker for a state that includes entries up to `actual_applied`. `committed` is reported to openraft
    /// as the last applied entry, and `membership` must be the membership at that entry.
    pub(crate) fn new(actual_applied: EntryId, committed: LogId, membership: StoredMembership) -> Self {
        Self(Mutex::new(Some(AppliedGap { actual_applied, reported_applied: (Some(committed), membership) })))
    }

    /// Returns the applied entry and membership to report to openraft at startup, or `None` if the state is not ahead.
    pub(crate) fn reported_applied(&self) -> Option<(Option<LogId>, StoredMembership)> {
        self.0.lock().as_ref().map(|ahead| ahead.reported_applied.clone())
    }

    /// Returns whether the state is still ahead of openraft's applied index. No snapshot should be built during that
    /// time, because openraft would not expect its index.
    pub(crate) fn is_active(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Returns whether the state already includes this committed entry. Must be called for every entry, in log order.
    pub(crate) fn check_already_applied(&self, entry: EntryId) -> io::Result<bool> {
        let mut ahead = self.0.lock();
        let Some(state_applied) = ahead.as_ref().map(|ahead| ahead.actual_applied) else { return Ok(false) };
        let is_applied = entry.index <= state_applied.index;
        if conflicts_with_applied(entry, state_applied) {
            let (included, committed) = (log_id(state_applied), log_id(entry));
            let message = format!(
                "this node's state includes log entry {included}, but the cluster has committed conflicting entry \
                 {committed}: the other nodes have lost acknowledged entries"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        if entry.index >= state_applied.index {
            *ahead = None;
        }
        Ok(is_applied)
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::LeaderStamp;

    use super::*;

    fn entry_id(term: u64, index: u64) -> EntryId {
        EntryId { leader: LeaderStamp { term, node: 1 }, index }
    }

    fn state_ahead_of_log() -> StateAheadOfLog {
        StateAheadOfLog::new(entry_id(2, 9), log_id(entry_id(1, 5)), StoredMembership::default())
    }

    #[test]
    fn already_applied_entries_are_skipped() {
        let state_ahead = state_ahead_of_log();
        assert_eq!(state_ahead.reported_applied().unwrap().0, Some(log_id(entry_id(1, 5))));
        for (term, index) in [(1, 6), (1, 7), (2, 8), (2, 9)] {
            assert!(state_ahead.is_active() && state_ahead.check_already_applied(entry_id(term, index)).unwrap());
        }
        assert!(!state_ahead.is_active() && state_ahead.reported_applied().is_none());
        assert!(!state_ahead.check_already_applied(entry_id(2, 10)).unwrap());
    }

    #[test]
    fn later_snapshot_closes_the_gap() {
        let state_ahead = state_ahead_of_log();
        assert!(!state_ahead.check_already_applied(entry_id(3, 30)).unwrap());
        assert!(!state_ahead.is_active());
    }

    #[test]
    fn conflicting_committed_entry_is_rejected() {
        for other in [entry_id(3, 7), entry_id(1, 9)] {
            assert!(
                state_ahead_of_log().check_already_applied(other).unwrap_err().to_string().contains("has committed")
            );
        }
    }
}
