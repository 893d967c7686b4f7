//! Computes how long faults were active within a time range.

use std::time::Duration;

use crate::clock::Moment;
use crate::history::FaultRecord;

/// Faults, indexed for repeated range queries.
pub(super) struct Outages<'a> {
    /// Sorted by start time.
    faults: Vec<&'a FaultRecord>,
    /// The running maximum of the end times in `faults`.
    running_max_ends: Vec<Moment>,
}

impl<'a> Outages<'a> {
    pub(super) fn from_faults(faults: &'a [FaultRecord]) -> Self {
        let mut faults: Vec<&FaultRecord> = faults.iter().collect();
        faults.sort_by_key(|fault| fault.begin);
        let latest = faults.iter().scan(Moment::default(), |latest, fault| {
            *latest = fault.end.unwrap_or(Moment(u64::MAX)).max(*latest);
            Some(*latest)
        });
        Self { running_max_ends: latest.collect(), faults }
    }

    /// Sums the time that each fault was active between `from` and `until`. Returns `None` if a fault in that range
    /// never ended.
    pub(super) fn duration_between(&self, from: Moment, until: Moment) -> Option<Duration> {
        let overlapping = self.active_between(from, until);
        overlapping.map(|fault| Some(fault.end?.min(until).duration_since(fault.begin.max(from)))).sum()
    }

    /// Returns the faults that were active at any time between `from` and `until`.
    pub(super) fn active_between(&self, from: Moment, until: Moment) -> impl Iterator<Item = &FaultRecord> {
        let begun = self.faults.partition_point(|fault| fault.begin <= until);
        let overlapping =
            (0..begun).rev().take_while(move |at| self.running_max_ends[*at] >= from).map(|at| self.faults[at]);
        overlapping.filter(move |fault| fault.end.is_none_or(|end| end >= from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_duration_sums_overlaps_with_queried_range() {
        let at = |ms| Moment::default().plus_ms(ms);
        let fault = |begin, end: Option<u64>| FaultRecord {
            description: String::new(),
            node: None,
            begin: at(begin),
            end: end.map(at),
        };
        // One fault outlasts others that started after it.
        let faults = [fault(50, Some(60)), fault(0, Some(100)), fault(10, Some(20)), fault(200, None)];
        let outages = Outages::from_faults(&faults);
        let between = |from, until| outages.duration_between(at(from), at(until)).map(|duration| duration.as_millis());
        assert_eq!(between(70, 80), Some(10));
        assert_eq!(between(15, 55), Some(40 + 5 + 5));
        assert_eq!(between(101, 199), Some(0));
        assert_eq!(between(90, 200), None);
    }
}
