//! Delays an entry briefly when more commands are likely to arrive. Across three nodes, an entry costs as much CPU time
//! as dozens of commands.
//!
//! An idle leader delays only commands that would just queue behind other waiters, and those that
//! [`gathering`](super::gathering) expects more commands to join.
//!
//! Two alternatives were tried on two cores and rejected:
//!
//! - Delaying whenever one entry is in flight gave 0.8 times the throughput of this code with 16 clients.
//! - Delaying only while two entries are in flight gave 0.8 times the throughput with 64 connections.

use std::sync::atomic::Ordering;
use std::time::Duration;

use leasehold_state_machine::{StateMachine, codec};

use super::gathering::Gathering;
use super::in_flight::InFlightCounts;
use crate::leader::queue::Proposal;

/// The longest time that a command is delayed for batching.
const DELAY_MAX: Duration = Duration::from_millis(3);
/// The round trip between nodes at which pacing is turned off. A commit then takes longer than any pacing delay, so
/// delaying would only add latency.
pub(super) const ROUND_TRIP_THRESHOLD: Duration = Duration::from_millis(10);
/// An entry with this many commands is not delayed.
pub(super) const FULL_BATCH_COMMANDS: usize = 128;
/// The leader counts as busy with this many entries in flight, or with `BUSY_COMMANDS_MIN` commands in flight.
const BUSY_ENTRIES_MIN: usize = 2;
const BUSY_COMMANDS_MIN: usize = 16;

/// Paces the entries of one leadership.
#[derive(Default)]
pub(super) struct Pacer {
    gathering: Gathering,
    /// When the first command was delayed.
    delayed_since: Option<Duration>,
    /// The number of commands at the front of `ready` that `are_all_deferrable` has already accepted.
    deferrable_count: usize,
}

impl Pacer {
    /// Records how many commands are ready or in flight.
    pub(super) fn record_present(&mut self, commands: usize) {
        self.gathering = self.gathering.with_present(commands);
    }

    /// Records an entry with this many commands of clients.
    pub(super) fn record_entry(&mut self, commands: usize, now: Duration) {
        self.gathering = self.gathering.after_entry(commands, now);
    }

    pub(super) fn end_delay(&mut self) {
        (self.delayed_since, self.deferrable_count) = (None, 0);
    }

    /// Returns how much longer to delay the `ready` commands, or `None` to propose them now.
    pub(super) fn delay(
        &mut self,
        ready: &[Proposal],
        in_flight: &InFlightCounts,
        state: &StateMachine,
        now: Duration,
    ) -> Option<Duration> {
        let is_busy = in_flight.entries.load(Ordering::Acquire) >= BUSY_ENTRIES_MIN
            || in_flight.commands.load(Ordering::Acquire) >= BUSY_COMMANDS_MIN;
        let may_wait = (1..FULL_BATCH_COMMANDS).contains(&ready.len())
            && (is_busy || ready.len() < self.gathering.expected() || self.are_all_deferrable(ready, state));
        let remaining = may_wait.then(|| (*self.delayed_since.get_or_insert(now) + DELAY_MAX).saturating_sub(now));
        let remaining = remaining.filter(|remaining| !remaining.is_zero());
        if remaining.is_none() {
            self.end_delay();
        }
        remaining
    }

    /// Returns whether all commands would only queue behind other waiters. Such commands can share an entry with the
    /// next release, so that passing a lock to the next waiter costs one entry.
    fn are_all_deferrable(&mut self, ready: &[Proposal], state: &StateMachine) -> bool {
        let is_deferrable = |proposal: &&Proposal| {
            codec::decode_command(&proposal.command)
                .is_ok_and(|command| state.would_queue_behind_waiter(&command.operation))
        };
        self.deferrable_count += ready.iter().skip(self.deferrable_count).take_while(is_deferrable).count();
        self.deferrable_count >= ready.len()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::leader::proposer::gathering::MEASURED_ENTRIES;
    use crate::leader::queue::Reply;

    #[test]
    fn small_entry_is_delayed_briefly_only_when_leader_is_busy() {
        let (mut pacing, state) = (Pacer::default(), StateMachine::new());
        let mut delay_ms = |ready: usize, (entries, commands): (usize, usize), now_ms| {
            let proposal = |_| Proposal { command: Bytes::new(), reply: Reply::noop() };
            let ready: Vec<_> = (0..ready).map(proposal).collect();
            let in_flight =
                InFlightCounts { entries: entries.into(), commands: commands.into(), ..InFlightCounts::default() };
            pacing
                .delay(&ready, &in_flight, &state, Duration::from_millis(now_ms))
                .map(|remaining| remaining.as_millis())
        };
        assert_eq!(delay_ms(1, (0, 0), 0), None);
        assert_eq!(delay_ms(1, (1, 1), 0), None);
        assert_eq!(delay_ms(FULL_BATCH_COMMANDS, (2, 2), 0), None);
        assert_eq!(delay_ms(1, (2, 2), 10), Some(3));
        assert_eq!(delay_ms(5, (1, BUSY_COMMANDS_MIN), 12), Some(1), "later commands do not extend the delay");
        assert_eq!(delay_ms(5, (2, 2), 13), None);
    }

    #[test]
    fn idle_leader_waits_briefly_for_the_expected_commands() {
        let (mut pacing, state) = (Pacer::default(), StateMachine::new());
        pacing.record_present(4);
        (0..MEASURED_ENTRIES).for_each(|_| pacing.record_entry(2, Duration::ZERO));
        let mut delay_ms = |ready: usize, now_ms| {
            let ready: Vec<_> = (0..ready).map(|_| Proposal { command: Bytes::new(), reply: Reply::noop() }).collect();
            let delay = pacing.delay(&ready, &InFlightCounts::default(), &state, Duration::from_millis(now_ms));
            delay.map(|remaining| remaining.as_millis())
        };
        assert_eq!([delay_ms(1, 0), delay_ms(3, 1), delay_ms(4, 1)], [Some(3), Some(2), None]);
        assert_eq!([delay_ms(1, 10), delay_ms(3, 13)], [Some(3), None]);
    }
}
