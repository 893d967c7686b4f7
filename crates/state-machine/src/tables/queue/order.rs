//! The positions of a lock's waiters.
//!
//! A request always joins behind all waiters of its own priority. With one list per priority, joining therefore moves
//! no other waiter, and whatever is ahead of a request is a sum over at most 2,001 lists.

use std::collections::VecDeque;

use crate::Mode;
use crate::tables::keys::{QueueKey, WaiterId};
use crate::tables::occupancy::Occupancy;

/// The waiters of one priority.
#[derive(Debug, Default)]
struct PriorityGroup {
    priority: i32,
    /// In ascending order.
    ids: VecDeque<WaiterId>,
    /// The combined occupancy of those that are not oversized.
    occupancy: Occupancy,
}

impl PriorityGroup {
    /// Returns the waiter's index in `ids`, or its insertion point. Most waiters leave from the front.
    fn position(&self, id: WaiterId) -> usize {
        match (self.ids.front(), self.ids.back()) {
            (Some(first), _) if id <= *first => 0,
            (_, Some(last)) if id <= *last => self.ids.partition_point(|other| *other < id),
            _ => self.ids.len(),
        }
    }
}

/// All waiters of a lock, including the oversized ones, but not an upgrade.
#[derive(Debug, Default)]
pub(super) struct QueueOrder {
    /// By descending priority. The group of priority 0 stays when it is empty, to reuse its allocation.
    groups: Vec<PriorityGroup>,
    len: usize,
}

impl QueueOrder {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the index of a priority's group, or its insertion point.
    fn index_of(&self, priority: i32) -> usize {
        self.groups.partition_point(|group| group.priority > priority)
    }

    /// Iterates over the groups with at least this priority.
    fn groups_down_to(&self, priority: i32) -> impl Iterator<Item = &PriorityGroup> {
        self.groups.iter().take_while(move |group| group.priority >= priority)
    }

    /// Adds a waiter, whose number must be greater than all others of its priority.
    pub(super) fn push(&mut self, key: QueueKey) {
        let (priority, index) = (key.priority(), self.index_of(key.priority()));
        if self.groups.get(index).is_none_or(|group| group.priority != priority) {
            self.groups.reserve_exact(usize::from(self.groups.is_empty()));
            self.groups.insert(index, PriorityGroup { priority, ..PriorityGroup::default() });
        }
        debug_assert!(self.groups[index].ids.back().is_none_or(|last| *last < key.id));
        self.groups[index].ids.push_back(key.id);
        self.len += 1;
    }

    pub(super) fn remove(&mut self, key: QueueKey) {
        let index = self.index_of(key.priority());
        let group = &mut self.groups[index];
        let removed = group.ids.remove(group.position(key.id));
        assert_eq!(removed, Some(key.id), "a waiter that leaves is queued");
        self.len -= 1;
        if group.ids.is_empty() && group.priority != 0 {
            self.groups.remove(index);
        }
    }

    /// Returns the occupancy of a queued waiter's group.
    pub(super) fn occupancy_mut(&mut self, key: QueueKey) -> &mut Occupancy {
        let index = self.index_of(key.priority());
        &mut self.groups[index].occupancy
    }

    /// Returns whether a new request is compatible with `holders` and with all waiters that it would be behind.
    pub(super) fn admits(&self, mode: Mode, priority: i32, holders: Occupancy) -> bool {
        self.groups_down_to(priority).fold(holders, |sum, group| sum.plus(group.occupancy)).admits(mode)
    }

    pub(super) fn count_ahead(&self, key: QueueKey) -> usize {
        let count = |group: &PriorityGroup| {
            if group.priority == key.priority() { group.position(key.id) } else { group.ids.len() }
        };
        self.groups_down_to(key.priority()).map(count).sum()
    }

    pub(super) fn oldest(&self) -> Option<WaiterId> {
        self.groups.iter().filter_map(|group| group.ids.front().copied()).min()
    }

    /// Iterates in queue order.
    pub(super) fn iter(&self) -> impl Iterator<Item = WaiterId> {
        self.groups.iter().flat_map(|group| &group.ids).copied()
    }
}
