//! Tables that have more than the log, after a crash.
//!
//! A node may apply entries before they are on its own disk, if a majority without it has them. So its checkpoint can
//! hold more than its log. After a crash, the other nodes send what the log lacks once more. openraft is told that no
//! more is applied than log and snapshot show to be committed, and the tables pass over what they have already.
//!
//! The log could also be forgotten up to the checkpoint. But what is forgotten must be in a snapshot, and a full disk
//! has no room for another one.

use std::io;

use leasehold_state_machine::EntryId;
use parking_lot::Mutex;

use crate::types::{LogId, StoredMembership, conflicts_with_applied, log_id};

/// What the tables have that openraft does not know to be applied.
#[derive(Debug, Default)]
pub(crate) struct StateAheadOfLog(Mutex<Option<AppliedGap>>);

#[derive(Debug, Clone)]
struct AppliedGap {
    /// The last entry that the tables include.
    state_applied: EntryId,
    reported_applied: (Option<LogId>, StoredMembership),
}

impl StateAheadOfLog {
    /// The tables go up to `tables`. openraft is told that `committed` is the last applied entry, and the membership of
    /// that time.
    pub(crate) fn new(state_applied: EntryId, committed: LogId, membership: StoredMembership) -> Self {
        Self(Mutex::new(Some(AppliedGap { state_applied, reported_applied: (Some(committed), membership) })))
    }

    /// What openraft is told of the tables when it starts. None: what is so.
    pub(crate) fn reported_applied(&self) -> Option<(Option<LogId>, StoredMembership)> {
        self.0.lock().as_ref().map(|ahead| ahead.reported_applied.clone())
    }

    /// Whether the tables still have more than openraft knows. A snapshot of them would confuse it.
    pub(crate) fn is_active(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Whether the tables include this committed entry already. Ask for each entry, in order.
    pub(crate) fn check_already_applied(&self, entry: EntryId) -> io::Result<bool> {
        let mut ahead = self.0.lock();
        let Some(state_applied) = ahead.as_ref().map(|ahead| ahead.state_applied) else { return Ok(false) };
        let is_applied = entry.index <= state_applied.index;
        if conflicts_with_applied(entry, state_applied) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "this node's state includes log entry {}, but the cluster has committed conflicting entry {}: \
                     the other nodes have lost acknowledged entries",
                    log_id(state_applied),
                    log_id(entry)
                ),
            ));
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

    fn entry(term: u64, index: u64) -> EntryId {
        EntryId { leader: LeaderStamp { term, node: 1 }, index }
    }

    fn ahead() -> StateAheadOfLog {
        StateAheadOfLog::new(entry(2, 9), log_id(entry(1, 5)), StoredMembership::default())
    }

    #[test]
    fn already_applied_entries_are_skipped() {
        let state_ahead = ahead();
        assert_eq!(state_ahead.reported_applied().unwrap().0, Some(log_id(entry(1, 5))));
        for (term, index) in [(1, 6), (1, 7), (2, 8), (2, 9)] {
            assert!(state_ahead.is_active() && state_ahead.check_already_applied(entry(term, index)).unwrap());
        }
        assert!(!state_ahead.is_active() && state_ahead.reported_applied().is_none());
        assert!(!state_ahead.check_already_applied(entry(2, 10)).unwrap());
    }

    #[test]
    fn later_snapshot_closes_the_gap() {
        let state_ahead = ahead();
        assert!(!state_ahead.check_already_applied(entry(3, 30)).unwrap());
        assert!(!state_ahead.is_active());
    }

    #[test]
    fn conflicting_committed_entry_is_rejected() {
        for other in [entry(3, 7), entry(1, 9)] {
            assert!(ahead().check_already_applied(other).unwrap_err().to_string().contains("has committed"));
        }
    }
}
