//! Decides whether the next entry waits for the clients that have just received a response.
//!
//! Clients that send their next command as soon as they have a response, each in a request of its own, arrive one after
//! another. The first gets an entry to itself, and the others fall into two or three groups that never merge, because
//! each gets its responses at a different time. Waiting until all of them are back saves those entries. For clients that
//! work between their commands, the same wait is only a delay.
//!
//! The leader cannot distinguish the two kinds, so it tries: **an entry waits for as many commands as were ever present
//! at once, for as long as no wait runs out and the rate is higher than without waiting.**
//!
//! Each condition stops a different workload. If clients come and go, more of them arrive while an entry is in flight,
//! so the expected number rises until a wait runs out. If a few clients hold their locks for less than the longest wait,
//! none runs out, but they would all wait for the slowest, and the rate shows that.
//!
//! In the published comparison, this gives 16 callers of a Redis library at the leader 1.5 times the rate. The Go client
//! and plain gRPC to all nodes gain nothing beyond the noise.
//!
//! The mean latency inside the leader does not work as the second condition: gathered commands spend as long there as
//! others, and the gain is on their way back.

use std::time::Duration;

use crate::leader::patience::FULL_BATCH_COMMANDS;

/// The number of entries over which the rate without waiting is measured.
pub(super) const MEASURED_ENTRIES: u32 = 32;
/// A longer time between two entries shows that the clients were idle. The rate is then measured anew: averaged over that
/// time, it would be so low that waiting always seems to pay.
const IDLE_GAP_MIN: Duration = Duration::from_millis(100);
/// The rate is not judged during this many entries, because the first includes the wait for the groups to merge.
const GRACE_ENTRIES: u32 = 8;
/// The rate that gathering must reach, in percent of the rate without it. The margin absorbs some noise.
const RATE_PERCENT_MIN: u32 = 110;
/// An attempt that has lasted for this many entries was worth it, so the next one follows without a pause.
const WORTHWHILE_ENTRIES: u32 = 64;
/// After this many entries the rate without waiting is measured again, because the load may have changed.
const GATHERED_ENTRIES_MAX: u32 = 1024;
/// The pause after a failed attempt, in entries. Each further failure multiplies it by four. With the longest, fewer
/// than one entry in a hundred belongs to a failed attempt.
const PAUSE_ENTRIES_MIN: u32 = 16;
const PAUSE_ENTRIES_MAX: u32 = 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Measuring,
    Gathering {
        /// The mean time between two commands while they were not gathered.
        usual_interval: Duration,
    },
    Paused,
}

/// What the leader has learned about its clients. It affects only when an entry is proposed, never what it may contain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Gathering {
    phase: Phase,
    /// When the phase began, and how many entries and commands were proposed since.
    since: Duration,
    entries: u32,
    commands: u32,
    last_entry_at: Duration,
    /// The highest number of commands that were ready or in flight at once, since the measurement began.
    most_present: usize,
    /// The length of the current or last pause, or zero if the last attempt was worth it.
    pause_entries: u32,
}

impl Gathering {
    /// Returns the number of commands for which the next entry should wait.
    pub(super) fn expected(self) -> usize {
        match self.phase {
            Phase::Gathering { .. } => self.most_present.min(FULL_BATCH_COMMANDS),
            Phase::Measuring | Phase::Paused => 0,
        }
    }

    /// Returns the state after seeing that `commands` are ready or in flight.
    pub(super) fn with_present(self, commands: usize) -> Self {
        Self { most_present: self.most_present.max(commands), ..self }
    }

    /// Returns the state after an entry with this many commands of clients has been proposed.
    pub(super) fn after_entry(self, commands: usize, now: Duration) -> Self {
        let counted =
            Self { entries: self.entries + 1, commands: self.commands + commands as u32, last_entry_at: now, ..self };
        let interval = || now.saturating_sub(self.since) / counted.commands.max(1);
        let fresh = Self { since: now, last_entry_at: now, pause_entries: self.pause_entries, ..Self::default() };
        match self.phase {
            Phase::Measuring if now.saturating_sub(self.last_entry_at) >= IDLE_GAP_MIN => fresh,
            Phase::Measuring if counted.entries < MEASURED_ENTRIES => counted,
            // A single client has nobody to wait for.
            Phase::Measuring if self.most_present <= 1 => fresh,
            Phase::Measuring => {
                let phase = Phase::Gathering { usual_interval: interval() };
                Self { phase, most_present: self.most_present, ..fresh }
            }
            Phase::Gathering { usual_interval } => {
                let all_came = commands >= self.expected();
                let pays = counted.entries < GRACE_ENTRIES || interval() * RATE_PERCENT_MIN < usual_interval * 100;
                if all_came && pays && counted.entries < GATHERED_ENTRIES_MAX {
                    counted
                } else if counted.entries >= WORTHWHILE_ENTRIES {
                    Self { pause_entries: 0, ..fresh }
                } else {
                    let pause_entries = (self.pause_entries * 4).clamp(PAUSE_ENTRIES_MIN, PAUSE_ENTRIES_MAX);
                    Self { phase: Phase::Paused, pause_entries, ..fresh }
                }
            }
            Phase::Paused if counted.entries < self.pause_entries => counted,
            Phase::Paused => fresh,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run of equal entries: their number, the commands present, the commands in each, and the µs between them.
    type Entries = (u32, usize, usize, u64);

    /// Sixteen clients in three groups, at 5,000 commands a second, for one measurement.
    const SPLIT: Entries = (MEASURED_ENTRIES, 16, 5, 1_000);
    /// A wait for those clients that runs out.
    const RAN_OUT: Entries = (1, 16, 15, 3_000);

    /// The same clients in one group, at 8,000 commands a second.
    const fn merged(entries: u32) -> Entries {
        (entries, 16, 16, 2_000)
    }

    const fn split(entries: u32) -> Entries {
        (entries, 16, 5, 1_000)
    }

    fn expected_after(runs: &[Entries]) -> usize {
        let (mut state, mut now) = (Gathering::default(), Duration::ZERO);
        for &(entries, present, commands, micros) in runs {
            for _ in 0..entries {
                now += Duration::from_micros(micros);
                state = state.with_present(present).after_entry(commands, now);
            }
        }
        state.expected()
    }

    #[test]
    fn entries_wait_only_while_all_clients_come_back_and_the_rate_is_higher() {
        let table: &[(&str, &[Entries], usize)] = &[
            ("nothing waits before the rate is known", &[split(31)], 0),
            ("then an entry waits for all that were present", &[SPLIT], 16),
            ("a single client never waits", &[(32, 1, 1, 500)], 0),
            ("nor does it postpone the first attempt", &[(3_200, 1, 1, 500), SPLIT], 16),
            ("a full entry does not wait", &[(32, 500, 100, 5_000), (10, 500, 128, 1_000)], 128),
            ("gathering goes on while it is faster", &[SPLIT, merged(1_023)], 16),
            ("but the usual rate is measured again", &[SPLIT, merged(1_024)], 0),
            ("and gathering resumes at once", &[SPLIT, merged(1_024), SPLIT], 16),
            ("a client that joins is expected too", &[SPLIT, merged(10), (1, 17, 17, 2_000)], 17),
            ("a wait that runs out ends it", &[SPLIT, merged(10), RAN_OUT], 0),
            ("the rate is not judged at first", &[SPLIT, (7, 16, 16, 3_000)], 16),
            ("a gain of 7 % is too little", &[SPLIT, (8, 16, 16, 3_000)], 0),
            ("the time before the first entry does not count", &[(1, 1, 1, 9_000_000), SPLIT, (8, 16, 16, 3_000)], 0),
            ("nor does an idle time", &[split(9), (1, 1, 1, 9_000_000), SPLIT, (8, 16, 16, 3_000)], 0),
            ("after which gathering is tried", &[split(9), (1, 1, 1, 9_000_000), SPLIT, merged(8)], 16),
            ("a failure is followed by a pause", &[SPLIT, RAN_OUT, split(15), SPLIT], 0),
            ("which ends", &[SPLIT, RAN_OUT, split(16), SPLIT], 16),
            ("a second pause is longer", &[SPLIT, RAN_OUT, split(48), RAN_OUT, split(63), SPLIT], 0),
            ("and ends too", &[SPLIT, RAN_OUT, split(48), RAN_OUT, split(64), SPLIT], 16),
            ("a long attempt needs no pause", &[SPLIT, RAN_OUT, split(48), merged(63), RAN_OUT, SPLIT], 16),
            ("clients that left are forgotten", &[SPLIT, merged(63), RAN_OUT, (32, 4, 2, 1_000)], 4),
        ];
        for (case, runs, expected) in table {
            assert_eq!(expected_after(runs), *expected, "{case}");
        }
    }

    #[test]
    fn fewer_than_one_entry_in_a_hundred_waits_if_gathering_never_pays() {
        let (mut state, mut waited) = (Gathering::default(), 0);
        for entry in 1..=100_000 {
            waited += usize::from(state.expected() > 0);
            state = state.with_present(3).after_entry(3, Duration::from_millis(entry));
        }
        assert!((1..1_000).contains(&waited), "{waited}");
    }
}
