//! An index of everything that can expire, ordered by deadline.
//!
//! A renewed item is moved only when its old deadline is near. This avoids most moves, because every request renews
//! its client's low-water mark and a lease is renewed four times per TTL. An indexed deadline can therefore be too
//! early, but never too late. Each renewable item stores the deadline under which it is indexed.

use std::collections::btree_map::{BTreeMap, Entry};
use std::fmt;

use super::keys::WaiterId;
use crate::containers::small_map::SmallMap;
use crate::{FencingToken, LeaseId, LogTime, RequestId};

/// An item that can expire. Items with the same deadline are ordered by variant, then by ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ExpiryItem {
    /// The two halves of a lease ID. They need less alignment than a `u128`, which keeps the index small.
    Lease(u64, u64),
    Waiter(WaiterId),
    Request(RequestId),
    ClientInstance(u64),
    /// A lock delay, identified by a number assigned when it starts.
    LockDelay(u64),
    Reservation(FencingToken),
}

impl ExpiryItem {
    pub(crate) fn from_lease(id: LeaseId) -> Self {
        Self::Lease((id.0 >> 64) as u64, id.0 as u64)
    }
}

/// Items of one kind, ordered by deadline.
#[derive(Debug)]
struct DeadlineQueue<T> {
    by_deadline: BTreeMap<LogTime, SmallMap<T>>,
    /// Cached first key of `by_deadline`, which is read very often.
    earliest: LogTime,
}

/// Sentinel for an empty queue. No item has this deadline.
const NEVER: LogTime = LogTime(u64::MAX);

impl<T> Default for DeadlineQueue<T> {
    fn default() -> Self {
        Self { by_deadline: BTreeMap::new(), earliest: NEVER }
    }
}

impl<T: Copy + Ord + fmt::Debug> DeadlineQueue<T> {
    fn insert(&mut self, deadline: LogTime, item: T) {
        self.by_deadline.entry(deadline).or_default().insert_new(item, ());
        self.earliest = self.earliest.min(deadline);
    }

    fn remove(&mut self, deadline: LogTime, item: T) {
        let Entry::Occupied(mut items) = self.by_deadline.entry(deadline) else {
            unreachable!("{item:?} has no deadline at {deadline}")
        };
        let removed = items.get_mut().remove(item);
        assert!(removed, "{item:?} has no deadline at {deadline}");
        if items.get().is_empty() {
            items.remove();
            if deadline == self.earliest {
                self.earliest = self.by_deadline.first_key_value().map_or(NEVER, |(earliest, _)| *earliest);
            }
        }
    }

    /// Returns the first item and its deadline, if that is before `end`.
    fn first_before(&self, end: LogTime) -> Option<(LogTime, T)> {
        if self.earliest < end { Some((self.earliest, self.first_with_deadline(self.earliest)?)) } else { None }
    }

    /// Returns the first item if it has this deadline.
    fn first_with_deadline(&self, deadline: LogTime) -> Option<T> {
        if self.earliest == deadline { self.by_deadline.first_key_value()?.1.first_key() } else { None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct DeadlineIndex {
    /// Leases that are not sessions. They are stored as 64-bit lease numbers to save memory, because there can be a
    /// million of them.
    non_session_leases: DeadlineQueue<u64>,
    /// Ended requests. There can be millions of them.
    requests: DeadlineQueue<RequestId>,
    /// Separate from `other_items`, because no client waits for their expiry.
    instances: DeadlineQueue<u64>,
    other_items: DeadlineQueue<ExpiryItem>,
}

impl DeadlineIndex {
    pub(super) fn insert(&mut self, deadline: LogTime, item: ExpiryItem) {
        match item {
            ExpiryItem::Lease(0, number) => self.non_session_leases.insert(deadline, number),
            ExpiryItem::Request(id) => self.requests.insert(deadline, id),
            ExpiryItem::ClientInstance(client) => self.instances.insert(deadline, client),
            item => self.other_items.insert(deadline, item),
        }
    }

    pub(super) fn remove(&mut self, deadline: LogTime, item: ExpiryItem) {
        match item {
            ExpiryItem::Lease(0, number) => self.non_session_leases.remove(deadline, number),
            ExpiryItem::Request(id) => self.requests.remove(deadline, id),
            ExpiryItem::ClientInstance(client) => self.instances.remove(deadline, client),
            item => self.other_items.remove(deadline, item),
        }
    }

    /// Moves an item from one deadline to another. `None` means no deadline.
    pub(super) fn reschedule(&mut self, before: Option<LogTime>, after: Option<LogTime>, item: ExpiryItem) {
        if before == after {
            return;
        }
        if let Some(before) = before {
            self.remove(before, item);
        }
        if let Some(after) = after {
            self.insert(after, item);
        }
    }

    pub(crate) fn earliest(&self) -> Option<LogTime> {
        self.earliest_with_record_delay(0)
    }

    #[inline]
    pub(crate) fn earliest_with_record_delay(&self, delay_ms: u64) -> Option<LogTime> {
        let record = LogTime(self.requests.earliest.min(self.instances.earliest).0.saturating_add(delay_ms));
        let earliest = self.non_session_leases.earliest.min(self.other_items.earliest).min(record);
        (earliest != NEVER).then_some(earliest)
    }

    /// Returns the first item of each queue that has renewable items, if its indexed deadline is before `end`.
    pub(super) fn first_renewables_before(&self, end: LogTime) -> [Option<(LogTime, ExpiryItem)>; 3] {
        [
            self.non_session_leases.first_before(end).map(|(at, number)| (at, ExpiryItem::Lease(0, number))),
            self.instances.first_before(end).map(|(at, client)| (at, ExpiryItem::ClientInstance(client))),
            self.other_items.first_before(end),
        ]
    }

    /// Returns the first item and its indexed deadline.
    pub(crate) fn first(&self) -> Option<(LogTime, ExpiryItem)> {
        let earliest = self.earliest()?;
        // Non-session leases sort first, because sessions have higher IDs.
        let lease = self.non_session_leases.first_with_deadline(earliest).map(|number| ExpiryItem::Lease(0, number));
        let item = lease.or_else(|| {
            let request = self.requests.first_with_deadline(earliest).map(ExpiryItem::Request);
            let record =
                request.or_else(|| self.instances.first_with_deadline(earliest).map(ExpiryItem::ClientInstance));
            record.into_iter().chain(self.other_items.first_with_deadline(earliest)).min()
        });
        Some((earliest, item.expect("every deadline has an item")))
    }
}
