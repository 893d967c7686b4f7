//! The slot numbers of a semaphore (RULES.md, M108).

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// A slot number. It is stored plus one, so that an `Option` of it fits in the padding of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PermitSlot(NonZeroU32);

impl PermitSlot {
    pub(crate) const FIRST: Self = Self(NonZeroU32::MIN);

    pub(crate) fn number(self) -> u32 {
        self.0.get() - 1
    }
}

/// The slots in use, as ranges that do not touch. Every operation takes logarithmic time, because a semaphore can have
/// a million holders.
#[derive(Debug, Default)]
pub(super) struct UsedSlots {
    /// The exclusive end of each range, by its start.
    ranges: BTreeMap<u32, u32>,
}

impl UsedSlots {
    pub(super) fn lowest_free(&self) -> PermitSlot {
        PermitSlot(NonZeroU32::MIN.saturating_add(self.ranges.get(&0).copied().unwrap_or(0)))
    }

    pub(super) fn contains(&self, slot: PermitSlot) -> bool {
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
