//! Locates the events that make up the history of a lock.
//!
//! Maintaining an index would slow down every apply, so readers do it: each call for a history first indexes the events
//! since the previous call. An event is thus indexed at most once, and never on a node whose history is not read.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use leasehold_state_machine::{Event, EventKind, FencingToken, LockView, RequestId, Revision};

/// A hash of a lock's namespace and name. Its seed is secret, so clients cannot choose names that collide.
type LockHash = u64;

/// The events that began a grant or a wait. They are unknown if they precede the index.
#[derive(Debug, Clone, Copy, Default)]
struct Start {
    queued: Option<Revision>,
    granted: Option<Revision>,
}

#[derive(Debug, Default)]
pub(super) struct HistoryIndex {
    /// All events up to this revision have been indexed, or have left the ring.
    pub(super) end_revision: Revision,
    /// The number of events that have been indexed, including those that have since left the ring.
    pub(super) event_count: usize,
    hasher: RandomState,
    open_waits: BTreeMap<(LockHash, RequestId), Revision>,
    open_grants: BTreeMap<FencingToken, Start>,
    /// The grants and failed waits that have ended, by the event that ended them.
    ended: BTreeMap<(LockHash, Revision), Start>,
}

impl HistoryIndex {
    pub(super) fn starting_after(end_revision: Revision) -> Self {
        Self { end_revision, ..Self::default() }
    }

    /// Adds the event that follows the last one.
    pub(super) fn add(&mut self, event: &Event) {
        self.event_count += 1;
        let hash = |name: &str| self.hasher.hash_one((&*event.namespace, name));
        match &event.kind {
            EventKind::Queued { request, locks, .. } => {
                // The event is repeated whenever the wait is extended.
                for lock in locks {
                    self.open_waits.entry((hash(&lock.name), *request)).or_insert(event.revision);
                }
            }
            EventKind::Granted { request, grant, .. } => {
                for lock in &*grant.grants {
                    let queued = self.open_waits.remove(&(hash(&lock.name), *request));
                    self.open_grants.insert(lock.token, Start { queued, granted: Some(event.revision) });
                }
            }
            EventKind::WaitEnded { request, names, .. } => {
                for lock in names.iter().map(|name| hash(name)) {
                    let queued = self.open_waits.remove(&(lock, *request));
                    self.ended.insert((lock, event.revision), Start { queued, granted: None });
                }
            }
            EventKind::GrantEnded { name, token, .. } | EventKind::Converted { name, old_token: token, .. } => {
                self.ended.insert((hash(name), event.revision), self.open_grants.remove(token).unwrap_or_default());
            }
            EventKind::ValueSet { .. }
            | EventKind::SessionOpened { .. }
            | EventKind::SessionEnded { .. }
            | EventKind::WaitAbandoned { .. } => {}
        }
    }

    /// Returns the revisions of the events for the holders of `lock`, which was read at `through`, and for the last
    /// `ended_max` grants and waits that had ended by then.
    pub(super) fn revisions_of(&self, lock: &LockView, through: Revision, ended_max: usize) -> BTreeSet<Revision> {
        let hash = self.hasher.hash_one((&*lock.namespace, &*lock.name));
        let newest = Revision { index: u64::MAX, ordinal: u32::MAX };
        let ended = self.ended.range((hash, Revision::default())..=(hash, through)).rev().take(ended_max);
        // The index can be ahead of `through`, so a holder's grant may already have ended here.
        let ended_since = self.ended.range((hash, through)..=(hash, newest));
        let holders = lock.holders.iter().filter_map(|holder| self.open_grants.get(&holder.token));
        let ends = ended.chain(ended_since).map(|((_, end), start)| (start, Some(*end)));
        let spans = ends.chain(holders.map(|start| (start, None)));
        let revisions = spans.flat_map(|(start, end)| [start.queued, start.granted, end]).flatten();
        revisions.filter(|revision| *revision <= through).collect()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{GrantOutcome, GrantedLock, LeaseId, LogTime, LossReason, Mode};

    use super::*;
    use crate::convert::free_lock_view;

    fn revision(index: u64) -> Revision {
        Revision { index, ordinal: 0 }
    }

    /// Adds a grant at the log index `token`, and its release at the next one.
    fn add_cycle(index: &mut HistoryIndex, namespace: &str, name: &str, token: u64) {
        let (lease, mode, owner) = (LeaseId(1), Mode::Exclusive, || "me".into());
        let grants = [GrantedLock { name: name.into(), mode, token: FencingToken(token), slots: Vec::new() }].into();
        let grant = GrantOutcome { lease, grants, left_ms: 0, confirm: false, forced: 0, min_hold_ms: 0 };
        let granted = EventKind::Granted { request: RequestId::default(), attempt: 1, grant, owner: owner() };
        let released = EventKind::GrantEnded {
            name: name.into(),
            token: FencingToken(token),
            mode,
            lease,
            owner: owner(),
            reason: LossReason::Released,
            note: String::new(),
            reserved_ms: 0,
            exit_status: None,
        };
        for (at, kind) in [(token, granted), (token + 1, released)] {
            index.add(&Event { revision: revision(at), time: LogTime(0), namespace: namespace.into(), kind });
        }
    }

    #[test]
    fn history_reads_only_the_events_that_it_returns() {
        let mut index = HistoryIndex::default();
        for token in (10..=1_000).step_by(10) {
            add_cycle(&mut index, "default", "a", token);
            add_cycle(&mut index, "default", "b", token + 2);
            add_cycle(&mut index, "other", "a", token + 4);
        }
        let lock = free_lock_view("default".into(), "a".into());
        let read = |through| Vec::from_iter(index.revisions_of(&lock, revision(through), 2));
        assert_eq!(read(2_000), [990, 991, 1_000, 1_001].map(revision));
        assert_eq!(read(500), [480, 481, 490, 491, 500].map(revision), "the holder at that time has since released");
    }
}
