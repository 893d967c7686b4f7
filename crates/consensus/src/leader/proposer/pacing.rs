//! Delays an entry briefly when it is likely to get more commands. Over three nodes, an entry costs as much CPU time as
//! dozens of commands.
//!
//! An idle leader delays no command, unless that would only queue behind other waiters.
//!
//! Rejected optimizations, with their throughput relative to this code on two cores:
//!
//! - Delaying whenever one entry is in flight: 0.8 with 16 callers.
//! - Delaying only while two entries are in flight: 0.8 with 64 connections.

use std::sync::atomic::Ordering;
use std::time::Duration;

use leasehold_state_machine::{StateMachine, codec};

use super::in_flight::InFlight;
use crate::leader::queue::Proposal;

/// No command waits longer for others.
const DELAY_MAX: Duration = Duration::from_millis(3);
/// From this round trip between nodes on, a commit outlasts any delay, so a delay would only add latency.
pub(super) const DISTANT: Duration = Duration::from_millis(10);
/// An entry with this many commands is not delayed.
const ENOUGH_COMMANDS: usize = 128;
/// The leader counts as busy with this many entries in flight, or this many commands.
const BUSY_ENTRIES: usize = 2;
const BUSY_COMMANDS: usize = 16;

/// The state of the delay before the next entry.
#[derive(Default)]
pub(super) struct Pacing {
    /// When the first command was delayed.
    since: Option<Duration>,
    /// How many commands at the front are known to only queue.
    queueing: usize,
}

impl Pacing {
    /// How much longer the `ready` commands should wait for others. None: propose them now.
    pub(super) fn delay(
        &mut self,
        ready: &[Proposal],
        in_flight: &InFlight,
        state: &StateMachine,
        now: Duration,
    ) -> Option<Duration> {
        let is_busy = in_flight.entries.load(Ordering::Acquire) >= BUSY_ENTRIES
            || in_flight.commands.load(Ordering::Acquire) >= BUSY_COMMANDS;
        let may_wait = (1..ENOUGH_COMMANDS).contains(&ready.len()) && (is_busy || self.all_only_queue(ready, state));
        let left = may_wait.then(|| (*self.since.get_or_insert(now) + DELAY_MAX).saturating_sub(now));
        let left = left.filter(|left| !left.is_zero());
        if left.is_none() {
            *self = Self::default();
        }
        left
    }

    /// Such commands share the entry of the next release, so a handover costs one entry.
    fn all_only_queue(&mut self, ready: &[Proposal], state: &StateMachine) -> bool {
        let only_queues = |proposal: &&Proposal| {
            codec::decode_command(&proposal.command).is_ok_and(|command| state.only_queues(&command.operation))
        };
        self.queueing += ready.iter().skip(self.queueing).take_while(only_queues).count();
        self.queueing >= ready.len()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::leader::queue::Reply;

    #[test]
    fn only_a_busy_leader_delays_a_small_entry_and_not_for_long() {
        let (mut pacing, state) = (Pacing::default(), StateMachine::new());
        let mut delay_ms = |ready: usize, (entries, commands): (usize, usize), now_ms| {
            let proposal = |_| Proposal { command: Bytes::new(), reply: Reply::to_nobody() };
            let ready: Vec<_> = (0..ready).map(proposal).collect();
            let in_flight = InFlight { entries: entries.into(), commands: commands.into(), ..InFlight::default() };
            pacing.delay(&ready, &in_flight, &state, Duration::from_millis(now_ms)).map(|left| left.as_millis())
        };
        assert_eq!(delay_ms(1, (0, 0), 0), None);
        assert_eq!(delay_ms(1, (1, 1), 0), None);
        assert_eq!(delay_ms(ENOUGH_COMMANDS, (2, 2), 0), None);
        assert_eq!(delay_ms(1, (2, 2), 10), Some(3));
        assert_eq!(delay_ms(5, (1, BUSY_COMMANDS), 12), Some(1), "later commands do not extend the delay");
        assert_eq!(delay_ms(5, (2, 2), 13), None);
    }
}
