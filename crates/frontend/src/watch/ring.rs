//! A ring buffer of a node's recent events, bounded by count and by size.
//!
//! After a restart, the ring starts at the newest event that the checkpoint includes, and is refilled by the entries
//! after the checkpoint. After a snapshot is installed, the ring starts at the snapshot, and a watch that missed the
//! skipped events ends with `OUT_OF_RANGE`.

use std::collections::VecDeque;
use std::sync::Arc;

use leasehold_state_machine::{Event, Revision};

use super::entry_events::EntryEvents;

/// Approximate number of events per read. It is limited because packed events are unpacked on every read.
const EVENTS_PER_READ: usize = 1_024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RingLimits {
    pub(crate) events_max: usize,
    pub(crate) bytes_max: usize,
}

/// The events of one log entry.
#[derive(Debug)]
struct RingEntry {
    index: u64,
    events: EntryEvents,
}

/// Events in revision order. The newest entry with events is always retained, regardless of its size.
#[derive(Debug, Default)]
pub(crate) struct EventRing {
    limits: RingLimits,
    entries: VecDeque<RingEntry>,
    event_count: usize,
    bytes: usize,
    /// The oldest revision from which a watch can resume. The ring has all events after it.
    oldest_revision: Revision,
    /// The revision at which the ring started. Earlier events were skipped rather than evicted.
    start_revision: Revision,
    last_index: u64,
}

/// A contiguous range of entries from the ring.
#[derive(Debug, Default)]
pub(crate) struct EventChunk<E = Arc<[Event]>> {
    /// The events of each entry, in order. The reader may already have seen some events of the first entry.
    pub(crate) entries: Vec<E>,
    /// The chunk covers all events up to this revision.
    pub(crate) end_revision: Revision,
    /// Whether the ring has more events after these.
    pub(crate) has_more: bool,
}

impl EventChunk<EntryEvents> {
    /// Unpacks the events. Call this without holding the ring's lock, so that apply is not blocked.
    pub(crate) fn unpack(self) -> EventChunk {
        let Self { entries, end_revision, has_more } = self;
        EventChunk { entries: entries.iter().map(EntryEvents::unpack).collect(), end_revision, has_more }
    }
}

/// The error returned when the ring lacks some of the events after a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EventGap {
    /// The oldest revision from which a watch can resume.
    pub(crate) oldest_revision: Revision,
    /// Whether the requested revision precedes the start of the ring, because a snapshot skipped the events or the node
    /// started after them.
    pub(crate) is_before_start: bool,
}

/// Returns the highest possible revision of the entry at `index`.
pub(crate) fn last_revision_of(index: u64) -> Revision {
    Revision { index, ordinal: u32::MAX }
}

pub(crate) fn previous_revision(revision: Revision) -> Revision {
    match revision.ordinal.checked_sub(1) {
        Some(ordinal) => Revision { ordinal, ..revision },
        None => last_revision_of(revision.index.saturating_sub(1)),
    }
}

impl EventRing {
    pub(crate) fn new(limits: RingLimits) -> Self {
        // No event has the zero revision, so a watch that starts after it sees every event.
        Self { limits, oldest_revision: Revision::default(), ..Self::default() }
    }

    /// Drops all events, and restarts after the entry at `index`. `newest` must be an upper bound on the revisions of
    /// all events up to that entry.
    pub(crate) fn reset_after(&mut self, index: u64, newest: Revision) {
        *self = Self { oldest_revision: newest, start_revision: newest, last_index: index, ..Self::new(self.limits) };
    }

    /// Adds the events of the next entry.
    pub(crate) fn push(&mut self, index: u64, events: EntryEvents) {
        self.last_index = index;
        if events.count() == 0 {
            return;
        }
        self.event_count += events.count();
        self.bytes += events.size_bytes();
        self.entries.push_back(RingEntry { index, events });
        while (self.event_count > self.limits.events_max || self.bytes > self.limits.bytes_max)
            && self.entries.len() > 1
        {
            let Some(dropped) = self.entries.pop_front() else { return };
            self.event_count -= dropped.events.count();
            self.bytes -= dropped.events.size_bytes();
            // Events of an entry are numbered from 0.
            self.oldest_revision = Revision { index: dropped.index, ordinal: dropped.events.count() as u32 - 1 };
        }
    }

    /// Returns the events after `revision`. The chunk ends after `limit` entries, or with the entry that reaches
    /// [`EVENTS_PER_READ`] events.
    pub(crate) fn events_after(&self, revision: Revision, limit: usize) -> Result<EventChunk<EntryEvents>, EventGap> {
        if revision < self.oldest_revision {
            return Err(EventGap {
                oldest_revision: self.oldest_revision,
                is_before_start: revision < self.start_revision,
            });
        }
        let start = self.entries.partition_point(|entry| last_revision_of(entry.index) <= revision);
        let mut budget = EVENTS_PER_READ;
        let has_room = |entry: &&RingEntry| {
            let had_room = budget > 0;
            budget = budget.saturating_sub(entry.events.count());
            had_room
        };
        let entries = self.entries.range(start..).take(limit).take_while(has_room);
        let entries: Vec<_> = entries.map(|entry| entry.events.clone()).collect();
        let has_more = start + entries.len() < self.entries.len();
        let last = if has_more { self.entries.get(start + entries.len() - 1).map(|entry| entry.index) } else { None };
        Ok(EventChunk {
            entries,
            end_revision: last_revision_of(last.unwrap_or(self.last_index)).max(revision),
            has_more,
        })
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{EventKind, LeaseId, LogTime};

    use super::*;

    fn entry_events(index: u64, count: u32) -> EntryEvents {
        let kind = || EventKind::SessionOpened { lease: LeaseId(1), owner: "".into() };
        let event = |ordinal| Event {
            revision: Revision { index, ordinal },
            time: LogTime(index),
            namespace: "".into(),
            kind: kind(),
        };
        // Every other entry is packed.
        EntryEvents::new((0..count).map(event).collect(), index.is_multiple_of(2))
    }

    fn new_ring(events_max: usize) -> EventRing {
        EventRing::new(RingLimits { events_max, bytes_max: 1 << 20 })
    }

    fn entry_indexes(chunk: &EventChunk<EntryEvents>) -> Vec<u64> {
        chunk.entries.iter().map(|events| events.unpack()[0].revision.index).collect()
    }

    #[test]
    fn events_after_returns_all_events_or_reports_gap() {
        let mut ring = new_ring(4);
        for index in [3, 5, 6] {
            ring.push(index, entry_events(index, 2));
        }
        ring.push(9, entry_events(9, 0));
        // The two events of entry 3 were evicted.
        let last_dropped = Revision { index: 3, ordinal: 1 };
        assert_eq!(
            ring.events_after(Revision { index: 3, ordinal: 0 }, 9).unwrap_err(),
            EventGap { oldest_revision: last_dropped, is_before_start: false }
        );
        let chunk = ring.events_after(last_dropped, 9).unwrap();
        assert_eq!(
            (entry_indexes(&chunk), chunk.end_revision, chunk.has_more),
            (vec![5, 6], last_revision_of(9), false)
        );
        let chunk = ring.events_after(Revision { index: 5, ordinal: 0 }, 1).unwrap();
        assert_eq!(
            (entry_indexes(&chunk), chunk.end_revision, chunk.has_more),
            (vec![5], last_revision_of(5), true),
            "resumes within entry 5"
        );
        let chunk = ring.events_after(last_revision_of(9), 9).unwrap();
        assert_eq!((entry_indexes(&chunk), chunk.end_revision), (vec![], last_revision_of(9)));
        let ahead = last_revision_of(12);
        assert_eq!(ring.events_after(ahead, 9).unwrap().end_revision, ahead, "a reader never moves back");
    }

    #[test]
    fn large_backlog_is_read_in_chunks() {
        let mut ring = new_ring(100_000);
        for index in 1..=9 {
            ring.push(index, entry_events(index, 700));
        }
        let chunk = ring.events_after(last_revision_of(0), 256).unwrap();
        assert_eq!(
            (entry_indexes(&chunk), chunk.end_revision, chunk.has_more),
            (vec![1, 2], last_revision_of(2), true)
        );
        let chunk = ring.events_after(last_revision_of(7), 256).unwrap();
        assert_eq!(
            (entry_indexes(&chunk), chunk.end_revision, chunk.has_more),
            (vec![8, 9], last_revision_of(9), false)
        );
    }

    #[test]
    fn oversized_entry_is_kept_until_next_push() {
        let mut ring = new_ring(4);
        ring.push(1, entry_events(1, 50));
        assert_eq!(ring.events_after(last_revision_of(0), 9).unwrap().entries[0].unpack().len(), 50);
        ring.push(2, entry_events(2, 1));
        assert_eq!(
            ring.events_after(last_revision_of(0), 9).unwrap_err().oldest_revision,
            Revision { index: 1, ordinal: 49 }
        );
    }

    #[test]
    fn read_from_zero_revision_returns_all_events() {
        let mut ring = new_ring(4);
        ring.reset_after(0, Revision::default());
        ring.push(1, entry_events(1, 1));
        assert_eq!(entry_indexes(&ring.events_after(Revision::default(), 9).unwrap()), [1]);
    }

    #[test]
    fn ring_evicts_entries_above_byte_limit() {
        let mut ring = EventRing::new(RingLimits { events_max: 1_000, bytes_max: 10_000 });
        for index in 1..=200 {
            ring.push(index, entry_events(index, 1));
        }
        assert!(ring.bytes <= 10_000 && ring.entries.len() < 150 && ring.entries.len() > 10, "{}", ring.entries.len());
    }

    #[test]
    fn revision_before_snapshot_is_reported_as_skipped() {
        let mut ring = new_ring(100);
        ring.push(3, entry_events(3, 1));
        ring.reset_after(40, last_revision_of(40));
        ring.push(41, entry_events(41, 1));
        assert_eq!(
            ring.events_after(last_revision_of(39), 9).unwrap_err(),
            EventGap { oldest_revision: last_revision_of(40), is_before_start: true }
        );
        assert_eq!(entry_indexes(&ring.events_after(last_revision_of(40), 9).unwrap()), [41]);
    }

    #[test]
    fn watch_resumes_from_newest_event_after_restart() {
        let mut ring = new_ring(100);
        let newest = Revision { index: 7, ordinal: 1 };
        ring.reset_after(40, newest);
        ring.push(41, entry_events(41, 1));
        for seen in [newest, last_revision_of(7), last_revision_of(30)] {
            assert_eq!(entry_indexes(&ring.events_after(seen, 9).unwrap()), [41]);
        }
        let before = Revision { index: 7, ordinal: 0 };
        assert_eq!(
            ring.events_after(before, 9).unwrap_err(),
            EventGap { oldest_revision: newest, is_before_start: true }
        );
    }
}
