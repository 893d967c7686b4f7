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

use crate::types::{LogId, StoredMembership, contradicts, log_id};

/// What the tables have that openraft does not know to be applied.
#[derive(Debug, Default)]
pub(crate) struct HeadStart(Mutex<Option<Ahead>>);

#[derive(Debug, Clone)]
struct Ahead {
    /// The last entry that the tables include.
    tables: EntryId,
    told: (Option<LogId>, StoredMembership),
}

impl HeadStart {
    /// The tables go up to `tables`. openraft is told that `committed` is the last applied entry, and the membership of
    /// that time.
    pub(crate) fn new(tables: EntryId, committed: LogId, membership: StoredMembership) -> Self {
        Self(Mutex::new(Some(Ahead { tables, told: (Some(committed), membership) })))
    }

    /// What openraft is told of the tables when it starts. None: what is so.
    pub(crate) fn told(&self) -> Option<(Option<LogId>, StoredMembership)> {
        self.0.lock().as_ref().map(|ahead| ahead.told.clone())
    }

    /// Whether the tables still have more than openraft knows. A snapshot of them would confuse it.
    pub(crate) fn is_on(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Whether the tables include this committed entry already. Ask for each entry, in order.
    pub(crate) fn covers(&self, entry: EntryId) -> io::Result<bool> {
        let mut ahead = self.0.lock();
        let Some(tables) = ahead.as_ref().map(|ahead| ahead.tables) else { return Ok(false) };
        let is_covered = entry.index <= tables.index;
        if contradicts(entry, tables) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "this node's state includes log entry {}, but the cluster has committed conflicting entry {}: \
                     the other nodes have lost acknowledged entries",
                    log_id(tables),
                    log_id(entry)
                ),
            ));
        }
        if entry.index >= tables.index {
            *ahead = None;
        }
        Ok(is_covered)
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::LeaderStamp;

    use super::*;

    fn entry(term: u64, index: u64) -> EntryId {
        EntryId { leader: LeaderStamp { term, node: 1 }, index }
    }

    fn ahead() -> HeadStart {
        HeadStart::new(entry(2, 9), log_id(entry(1, 5)), StoredMembership::default())
    }

    #[test]
    fn what_the_tables_have_is_passed_over_once() {
        let start = ahead();
        assert_eq!(start.told().unwrap().0, Some(log_id(entry(1, 5))));
        for (term, index) in [(1, 6), (1, 7), (2, 8), (2, 9)] {
            assert!(start.is_on() && start.covers(entry(term, index)).unwrap());
        }
        assert!(!start.is_on() && start.told().is_none());
        assert!(!start.covers(entry(2, 10)).unwrap());
    }

    #[test]
    fn a_later_snapshot_ends_it() {
        let start = ahead();
        assert!(!start.covers(entry(3, 30)).unwrap());
        assert!(!start.is_on());
    }

    #[test]
    fn a_log_that_goes_on_otherwise_is_refused() {
        for other in [entry(3, 7), entry(1, 9)] {
            assert!(ahead().covers(other).unwrap_err().to_string().contains("has committed"));
        }
    }
}
