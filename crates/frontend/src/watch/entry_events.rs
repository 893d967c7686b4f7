//! Storage for the events of one log entry in the ring.
//!
//! While there are no watches, the events are packed into a single allocation, which is almost always discarded unread.
//! Unpacked events consist of many small allocations that are scattered in memory by the time they are evicted. Without
//! packing, loading that memory in order to free it took a fifth of the time spent in apply.

use std::sync::Arc;

use bytes::Bytes;
use leasehold_state_machine::{Event, EventKind, LogTime, Revision, codec};
use serde::{Serialize, Serializer};

/// Maximum estimated size of the events to pack. Larger sets stay unpacked, because the codec limits the length of an
/// encoding.
const PACKED_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Clone)]
pub(super) enum EntryEvents {
    Unpacked { events: Arc<[Event]>, size_bytes: usize },
    Packed { events: Bytes, count: usize, index: u64, log_time: LogTime },
}

/// The packed fields of the events: their namespaces and kinds. The other fields are the same for all events, or follow
/// from their order.
struct PackedContents<'a>(&'a [Event]);

impl Serialize for PackedContents<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|event| (&event.namespace, &event.kind)))
    }
}

impl EntryEvents {
    pub(super) fn new(events: Vec<Event>, has_watches: bool) -> Self {
        let size_bytes = events.iter().map(estimated_bytes).sum();
        let should_pack = !has_watches && size_bytes <= PACKED_BYTES_MAX;
        let Some(&Event { revision: Revision { index, .. }, time, .. }) = events.first().filter(|_| should_pack) else {
            return Self::Unpacked { events: events.into(), size_bytes };
        };
        // The encoding is about a third of the in-memory size, because integers are compact and there are no pointers.
        let packed = codec::encode_with_capacity(&PackedContents(&events), size_bytes / 3);
        Self::Packed { count: events.len(), events: packed.into(), index, log_time: time }
    }

    pub(super) fn count(&self) -> usize {
        match self {
            Self::Unpacked { events, .. } => events.len(),
            Self::Packed { count, .. } => *count,
        }
    }

    /// Returns the approximate memory usage.
    pub(super) fn size_bytes(&self) -> usize {
        match self {
            Self::Unpacked { size_bytes, .. } => *size_bytes,
            Self::Packed { events, .. } => events.len(),
        }
    }

    pub(super) fn unpack(&self) -> Arc<[Event]> {
        match self {
            Self::Unpacked { events, .. } => Arc::clone(events),
            Self::Packed { events, index, log_time, .. } => {
                let contents: Vec<(Arc<str>, EventKind)> = codec::decode(events).expect("this node encoded the events");
                let revision = |ordinal| Revision { index: *index, ordinal };
                let event = |(ordinal, (namespace, kind))| Event {
                    revision: revision(ordinal),
                    time: *log_time,
                    namespace,
                    kind,
                };
                (0..).zip(contents).map(event).collect()
            }
        }
    }
}

/// Returns the approximate memory usage of an event.
fn estimated_bytes(event: &Event) -> usize {
    /// Memory used by a string or vector in addition to its contents.
    const ALLOCATION_OVERHEAD_BYTES: usize = 32;
    let names =
        |names: &mut dyn Iterator<Item = usize>| names.map(|length| ALLOCATION_OVERHEAD_BYTES + length).sum::<usize>();
    let kind = match &event.kind {
        EventKind::Granted { grant, owner, .. } => {
            owner.len() + names(&mut grant.grants.iter().map(|lock| 16 + lock.name.len()))
        }
        EventKind::Queued { locks, owner, .. } => owner.len() + names(&mut locks.iter().map(|lock| lock.name.len())),
        EventKind::WaitEnded { names: ended, owner, .. } => owner.len() + names(&mut ended.iter().map(String::len)),
        EventKind::GrantEnded { name, owner, note, .. } => name.len() + owner.len() + note.len(),
        EventKind::Converted { name, owner, .. } => name.len() + owner.len(),
        EventKind::ValueSet { name, value, .. } => name.len() + value.len(),
        EventKind::SessionOpened { owner, .. } | EventKind::SessionEnded { owner, .. } => owner.len(),
        EventKind::WaitAbandoned { .. } => 0,
    };
    size_of::<Event>() + event.namespace.len() + kind
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{FencingToken, LeaseId, LossReason, Mode};

    use super::*;

    #[test]
    fn packed_events_round_trip() {
        let events: Vec<Event> = (0..300)
            .map(|ordinal| Event {
                revision: Revision { index: 7, ordinal },
                time: LogTime(9),
                namespace: "n".into(),
                kind: EventKind::GrantEnded {
                    name: "a".into(),
                    token: FencingToken(1),
                    mode: Mode::Exclusive,
                    note: String::new(),
                    reserved_ms: 5,
                    exit_status: None,
                    lease: LeaseId(ordinal.into()),
                    owner: "o".into(),
                    reason: LossReason::Forced,
                },
            })
            .collect();
        let (shared, packed) = (EntryEvents::new(events.clone(), true), EntryEvents::new(events.clone(), false));
        assert!(matches!(packed, EntryEvents::Packed { .. }) && packed.size_bytes() < shared.size_bytes() / 4);
        assert_eq!((packed.count(), &*packed.unpack()), (300, &events[..]));
        assert_eq!((shared.count(), &*shared.unpack()), (300, &events[..]));
    }
}
