//! Overlap queries on time intervals.

use crate::clock::Moment;

/// Intervals during which a lock may have been unavailable to other clients.
pub(super) struct BusyIntervals(Vec<(Moment, Moment)>);

impl BusyIntervals {
    /// Sorts the intervals and replaces each end with the running maximum, so that `overlaps` can use a binary search.
    pub(super) fn new(mut intervals: Vec<(Moment, Moment)>) -> Self {
        intervals.sort_unstable();
        let mut last = Moment::default();
        for (_, end) in &mut intervals {
            last = last.max(*end);
            *end = last;
        }
        Self(intervals)
    }

    pub(super) fn overlaps(&self, from: Moment, until: Moment) -> bool {
        let begun = self.0.partition_point(|(begin, _)| *begin <= until);
        begun.checked_sub(1).is_some_and(|last| self.0[last].1 >= from)
    }
}
