//! Maps log time to wall-clock time, for the history of a lock and the age of its last loss.
//!
//! Log time does not advance while a cluster is idle or down (M45, M46), so it cannot be used to date past events. A
//! node therefore records the offset between the two clocks whenever it changes. The result is for display only, and no
//! decision depends on it.

use std::collections::VecDeque;

use leasehold_consensus::clock::Clock;
use leasehold_state_machine::{Event, LogTime};

/// Tolerance for changes in the clock offset. A new offset is recorded only if it exceeds the last one by more than
/// this.
const OFFSET_TOLERANCE_MS: u64 = 250;
/// Maximum number of clock offsets retained (1.5 MiB of memory). A lock's history reaches back only to the oldest
/// retained offset.
const OFFSETS_MAX: usize = 65_536;

/// Wall-clock time minus log time, valid from a given log index.
#[derive(Debug, Clone, Copy)]
struct ClockOffset {
    from_index: u64,
    /// The log time of that entry.
    from_time: LogTime,
    offset_ms: u64,
}

#[derive(Debug)]
pub(super) struct WallClockMap {
    clock: Clock,
    /// Sorted by `from_index`. `offset_ms` increases in the same order.
    offsets: VecDeque<ClockOffset>,
    /// Wall-clock times are available only for events after this log index.
    start_after_index: u64,
    /// The time at which recording started. `None` once an offset has been evicted.
    started_unix_ms: Option<u64>,
}

impl WallClockMap {
    /// Starts recording after the given log index.
    pub(super) fn starting_after(start_after_index: u64, clock: Clock) -> Self {
        let mut clock_map = Self { clock, offsets: VecDeque::new(), start_after_index, started_unix_ms: None };
        clock_map.started_unix_ms = Some(clock_map.now_unix_ms());
        clock_map
    }

    /// Forgets the recorded offsets, and records from after the given log index.
    pub(super) fn restart_after(&mut self, index: u64) {
        *self = Self::starting_after(index, self.clock.clone());
    }

    pub(super) fn now_unix_ms(&self) -> u64 {
        u64::try_from(self.clock.unix_time().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the log index after which wall-clock times are available, and the Unix time in ms at which it was
    /// reached, if known.
    pub(super) fn history_start(&self) -> (u64, Option<u64>) {
        (self.start_after_index, self.started_unix_ms)
    }

    /// Records the current clock offset for the entry that produced `events`.
    pub(super) fn on_applied(&mut self, events: &[Event]) {
        if let Some(event) = events.first() {
            self.record_offset(event.revision.index, event.time, self.now_unix_ms().saturating_sub(event.time.0));
        }
    }

    pub(super) fn unix_ms(&self, event: &Event) -> u64 {
        self.offset_ms(event.revision.index).saturating_add(event.time.0)
    }

    /// Returns the wall-clock time since an event at log time `time`, which this map must already have received. For an
    /// event that precedes the recorded offsets, such as one before a restart, the result is a lower bound.
    pub(super) fn age_ms(&self, time: LogTime) -> u64 {
        let recorded_before = self.offsets.partition_point(|offset| offset.from_time <= time);
        let offset = self.offsets.get(recorded_before.saturating_sub(1));
        let by_offset = offset.map(|offset| offset.offset_ms.saturating_add(time.0));
        let started = self.started_unix_ms.filter(|_| recorded_before == 0);
        by_offset.into_iter().chain(started).min().map_or(0, |unix_ms| self.now_unix_ms().saturating_sub(unix_ms))
    }

    fn record_offset(&mut self, mut from_index: u64, mut from_time: LogTime, offset_ms: u64) {
        // Log time never runs faster than real time, so the true offset cannot shrink. An earlier, larger offset was
        // measured on an entry that was applied late, and is replaced.
        while let Some(late) = self.offsets.back().filter(|last| last.offset_ms > offset_ms) {
            (from_index, from_time) = (late.from_index, late.from_time);
            self.offsets.pop_back();
        }
        if self.offsets.back().is_some_and(|last| offset_ms - last.offset_ms <= OFFSET_TOLERANCE_MS) {
            return;
        }
        if self.offsets.len() == OFFSETS_MAX {
            self.offsets.pop_front();
            (self.start_after_index, self.started_unix_ms) = (self.offsets[0].from_index - 1, None);
        }
        self.offsets.push_back(ClockOffset { from_index, from_time, offset_ms });
    }

    fn offset_ms(&self, index: u64) -> u64 {
        let next = self.offsets.partition_point(|offset| offset.from_index <= index);
        self.offsets.get(next.saturating_sub(1)).map_or(0, |offset| offset.offset_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn map_with_offsets(offsets: impl IntoIterator<Item = u64>) -> WallClockMap {
        let mut clock_map = WallClockMap::starting_after(0, Clock::system());
        (1..).zip(offsets).for_each(|(index, ms)| clock_map.record_offset(index, LogTime(index), ms));
        clock_map
    }

    #[test]
    fn idle_period_does_not_shift_earlier_events() {
        let clock_map = map_with_offsets([1_000, 1_000 + OFFSET_TOLERANCE_MS, 6 * HOUR_MS]);
        assert_eq!([1, 2, 3].map(|index| clock_map.offset_ms(index)), [1_000, 1_000, 6 * HOUR_MS]);
    }

    #[test]
    fn age_includes_idle_time_and_time_since_restart() {
        let mut clock_map = WallClockMap::starting_after(0, Clock::system());
        let now = clock_map.now_unix_ms();
        clock_map.started_unix_ms = Some(now - 9 * HOUR_MS);
        let hours_since = |clock_map: &WallClockMap, time| clock_map.age_ms(LogTime(time)) / HOUR_MS;
        assert_eq!(hours_since(&clock_map, 500), 9);
        clock_map.record_offset(1, LogTime(1_000), now - 6 * HOUR_MS - 1_000);
        clock_map.record_offset(2, LogTime(2_000), now - HOUR_MS - 2_000);
        assert_eq!([500, 1_000, 2_000].map(|time| hours_since(&clock_map, time)), [9, 6, 1]);
    }

    #[test]
    fn late_applied_entries_are_backdated() {
        let clock_map = map_with_offsets([1_000, 90_000, 60_000, 5_000]);
        assert_eq!([1, 2, 3, 4].map(|index| clock_map.offset_ms(index)), [1_000, 5_000, 5_000, 5_000]);
    }

    #[test]
    fn history_start_advances_when_offsets_are_evicted() {
        let clock_map = map_with_offsets((0..).step_by(1_000).take(OFFSETS_MAX + 2));
        assert_eq!((clock_map.offsets.len(), clock_map.history_start()), (OFFSETS_MAX, (2, None)));
    }
}
