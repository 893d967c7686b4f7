//! Delays an entry when more commands are likely to arrive. Across three nodes, an entry costs as much CPU time as
//! dozens of commands.
//!
//! Commands wait for as long as they all have [`Patience`]. Any command also waits briefly while the leader is busy, or
//! while [`gathering`](super::gathering) expects more. Routine renewals count for neither, so nothing waits for them.
//!
//! Two alternatives were tried on two cores and rejected:
//!
//! - Delaying whenever one entry is in flight gave 0.8 times the throughput of this code with 16 clients.
//! - Delaying only while two entries are in flight gave 0.8 times the throughput with 64 connections.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::gathering::Gathering;
use super::in_flight::InFlightCounts;
use crate::apply::published::PublishedState;
use crate::leader::patience::{BRIEF_DELAY, FULL_BATCH_COMMANDS, Patience, Stage};
use crate::leader::queue::Proposal;

/// The round trip between nodes at which brief delays are turned off. A commit then takes longer than they do, so they
/// would only add latency.
const ROUND_TRIP_THRESHOLD: Duration = Duration::from_millis(10);
/// The leader counts as busy with this many entries in flight, or with `BUSY_COMMANDS_MIN` commands in flight.
const BUSY_ENTRIES_MIN: usize = 2;
const BUSY_COMMANDS_MIN: usize = 16;

/// Paces the entries of one leadership.
#[derive(Default)]
pub(super) struct Pacer {
    gathering: Gathering,
    patience: Patience,
    /// When the brief delay began.
    delayed_since: Option<Duration>,
}

impl Pacer {
    /// Returns how much longer to delay the `ready` commands, or `None` to propose them now.
    pub(super) fn delay(
        &mut self,
        ready: &[Proposal],
        in_flight: &InFlightCounts,
        round_trip: Duration,
        published: &PublishedState,
    ) -> Option<Duration> {
        if ready.is_empty() {
            self.end_delay();
            return None;
        }
        let stage = if round_trip < ROUND_TRIP_THRESHOLD { Stage::Leader } else { Stage::DistantLeader };
        let mut delay = self.patience.remaining(ready, stage, published);
        if stage == Stage::Leader {
            let awaited_count = ready.len().saturating_sub(self.patience.routine_count);
            delay = delay.max(self.brief_delay(awaited_count, in_flight, published.clock.monotonic()));
        }
        Some(delay).filter(|delay| !delay.is_zero())
    }

    /// Returns whether the delay may last for longer than a tick can wait.
    pub(super) fn has_routine_commands(&self) -> bool {
        self.patience.routine_count > 0
    }

    /// Ends the delay, because `commands` of clients have left the queue. Returns how many of them are not routine.
    pub(super) fn finish_entry(&mut self, commands: usize, now: Duration) -> usize {
        let awaited_count = commands.saturating_sub(self.patience.routine_count);
        if awaited_count > 0 {
            self.gathering = self.gathering.after_entry(awaited_count, now);
        }
        self.end_delay();
        awaited_count
    }

    fn end_delay(&mut self) {
        (self.delayed_since, self.patience) = Default::default();
    }

    fn brief_delay(&mut self, ready_count: usize, in_flight: &InFlightCounts, now: Duration) -> Duration {
        let in_flight_count = in_flight.commands.load(Ordering::Acquire);
        self.gathering = self.gathering.with_present(ready_count + in_flight_count);
        let is_busy =
            in_flight.entries.load(Ordering::Acquire) >= BUSY_ENTRIES_MIN || in_flight_count >= BUSY_COMMANDS_MIN;
        let may_wait =
            (1..FULL_BATCH_COMMANDS).contains(&ready_count) && (is_busy || ready_count < self.gathering.expected());
        if may_wait {
            (*self.delayed_since.get_or_insert(now) + BRIEF_DELAY).saturating_sub(now)
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::proposer::gathering::MEASURED_ENTRIES;

    #[test]
    fn small_entry_is_delayed_briefly_only_when_leader_is_busy() {
        let mut pacing = Pacer::default();
        let mut delay_ms = |ready: usize, (entries, commands): (usize, usize), now_ms| {
            let in_flight =
                InFlightCounts { entries: entries.into(), commands: commands.into(), ..InFlightCounts::default() };
            pacing.brief_delay(ready, &in_flight, Duration::from_millis(now_ms)).as_millis()
        };
        assert_eq!(delay_ms(1, (0, 0), 0), 0);
        assert_eq!(delay_ms(1, (1, 1), 0), 0);
        assert_eq!(delay_ms(FULL_BATCH_COMMANDS, (2, 2), 0), 0);
        assert_eq!(delay_ms(1, (2, 2), 10), 3);
        assert_eq!(delay_ms(5, (1, BUSY_COMMANDS_MIN), 12), 1, "later commands do not extend the delay");
        assert_eq!(delay_ms(5, (2, 2), 13), 0);
    }

    #[test]
    fn idle_leader_waits_briefly_for_the_expected_commands() {
        let (mut pacing, idle) = (Pacer::default(), InFlightCounts::default());
        pacing.brief_delay(4, &idle, Duration::ZERO);
        for _ in 0..MEASURED_ENTRIES {
            pacing.finish_entry(2, Duration::ZERO);
        }
        let mut delay_ms = |ready, now_ms| pacing.brief_delay(ready, &idle, Duration::from_millis(now_ms)).as_millis();
        assert_eq!([delay_ms(1, 0), delay_ms(3, 1), delay_ms(4, 1), delay_ms(3, 3)], [3, 2, 0, 0]);
    }
}
