//! The slot numbers of a semaphore (RULES.md, M108).

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// A slot number. It is stored plus one, so that an `Option` of it fits in the padding of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PermitSlot(NonZeroU32);

impl PermitSlot {
    pub(crate) fn new(number: u32) -> Self {
        Self(NonZeroU32::MIN.saturating_add(number))
    }

    pub(crate) fn number(self) -> u32 {
        self.0.get() - 1
    }
}

/// The slots of a grant or a reservation. A single one is stored apart from a list of several, where it needs no
/// allocation. At most one of the two is set.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Slots<'a>(pub(crate) Option<PermitSlot>, pub(crate) &'a [PermitSlot]);

impl Slots<'_> {
    pub(crate) fn is_empty(self) -> bool {
        self.0.is_none() && self.1.is_empty()
    }

    pub(super) fn iter(self) -> impl Iterator<Item = PermitSlot> {
        self.0.into_iter().chain(self.1.iter().copied())
    }

    pub(crate) fn numbers(self) -> Vec<u32> {
        if self.is_empty() { Vec::new() } else { self.iter().map(PermitSlot::number).collect() }
    }
}

/// The slots in use, as ranges that do not touch. Every operation takes logarithmic time, because a semaphore can have
/// a million holders.
#[derive(Debug, Default)]
pub(crate) struct UsedSlots {
    /// The exclusive end of each range, by its start.
    ranges: BTreeMap<u32, u32>,
}

impl UsedSlots {
    pub(crate) fn none() -> &'static Self {
        static NONE: UsedSlots = UsedSlots { ranges: BTreeMap::new() };
        &NONE
    }

    /// Iterates over the numbers of the free slots, in ascending order.
    pub(crate) fn free(&self) -> impl Iterator<Item = u32> {
        let gap_starts = std::iter::once(0).chain(self.ranges.values().copied());
        gap_starts.zip(self.ranges.keys().copied().chain([u32::MAX])).flat_map(|(start, end)| start..end)
    }

    /// Iterates over the numbers of the used slots from `first` on, in ascending order.
    pub(crate) fn used_from(&self, first: u32) -> impl Iterator<Item = u32> {
        let start = self.range_of(first).map_or(first, |(start, _)| start);
        self.ranges.range(start..).flat_map(move |(start, end)| first.max(*start)..*end)
    }

    pub(crate) fn contains(&self, slot: PermitSlot) -> bool {
        self.range_of(slot.number()).is_some()
    }

    pub(super) fn insert(&mut self, slot: PermitSlot) {
        assert!(!self.contains(slot), "a slot has one holder");
        let number = slot.number();
        let preceding = number.checked_sub(1).and_then(|previous| self.range_of(previous));
        let end = self.ranges.remove(&(number + 1)).unwrap_or(number + 1);
        self.ranges.insert(preceding.map_or(number, |(start, _)| start), end);
    }

    pub(super) fn remove(&mut self, slot: PermitSlot) {
        let number = slot.number();
        let (start, end) = self.range_of(number).expect("the slot is in use");
        self.ranges.remove(&start);
        self.ranges.extend([(start, number), (number + 1, end)].into_iter().filter(|(start, end)| start < end));
    }

    fn range_of(&self, number: u32) -> Option<(u32, u32)> {
        let (&start, &end) = self.ranges.range(..=number).next_back()?;
        (number < end).then_some((start, end))
    }
}
