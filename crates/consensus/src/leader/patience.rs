//! How long commands wait for others, so that they share a message or a log entry (RULES.md, M141).
//!
//! Thousands of clients that hold a lock each renew it every few seconds, and none of them is waiting for the response.
//! An entry for each renewal would cost three synced writes. The rule is: **queued commands are sent on once the first
//! of them runs out of patience, and most commands have none.** An acquire, a release or an expiry therefore takes the
//! waiting renewals with it, and the order of the commands never changes.
//!
//! A renewal that arrives at a follower waits twice, for a third of its time there and for the rest at the leader. If
//! only the followers waited, each of them would cause entries of its own. If only the leader did, each renewal would
//! take a message between the nodes.

use std::time::Duration;

use leasehold_state_machine::{Deferrable, LOG_TIME_STEP_MS_MAX, codec};

use crate::apply::published::PublishedState;
use crate::leader::queue::{Proposal, Reply};

/// The longest time that a command is delayed while somebody may be waiting for it.
pub(super) const BRIEF_DELAY: Duration = Duration::from_millis(3);
/// A routine command waits for at most this part of its TTL, this part of the time until its deadline, and this long.
const TTL_DIVISOR: u64 = 100;
const DEADLINE_DIVISOR: u64 = 8;
const ROUTINE_DELAY_MS_MAX: u64 = 300;
/// This many commands do not wait for more. That bounds the work that another command takes along.
pub(super) const FULL_BATCH_COMMANDS: usize = 128;

/// Where commands wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Follower,
    /// A leader whose commits take so long that a brief delay gains nothing.
    DistantLeader,
    Leader,
}

/// The patience of the commands in one queue. It must be reset whenever commands leave that queue.
#[derive(Default)]
pub(super) struct Patience {
    /// The number of commands at the front of the queue that `ends_at` covers.
    checked_count: usize,
    /// How many of those are routine.
    pub(super) routine_count: usize,
    ends_at: Option<Duration>,
}

impl Patience {
    /// Returns how much longer the `queued` commands can wait.
    pub(super) fn remaining(&mut self, queued: &[Proposal], stage: Stage, published: &PublishedState) -> Duration {
        self.remaining_at(queued, published.clock.monotonic(), |proposal| patience_of(proposal, stage, published))
    }

    fn remaining_at(&mut self, queued: &[Proposal], now: Duration, of: impl Fn(&Proposal) -> Duration) -> Duration {
        // After the first command without patience, the others need not be decoded.
        while self.ends_at.is_none_or(|end| end > now)
            && let Some(proposal) = queued.get(self.checked_count)
        {
            self.checked_count += 1;
            let patience = of(proposal);
            let end = if self.checked_count < FULL_BATCH_COMMANDS { now + patience } else { now };
            self.ends_at = Some(self.ends_at.map_or(end, |earlier| earlier.min(end)));
            self.routine_count += usize::from(patience > BRIEF_DELAY);
        }
        self.ends_at.unwrap_or_default().saturating_sub(now)
    }
}

fn patience_of(proposal: &Proposal, stage: Stage, published: &PublishedState) -> Duration {
    let Ok(command) = codec::decode_command(&proposal.command) else { return Duration::ZERO };
    let log_clock = &published.log_clock;
    let deferrable = published.state.read().deferrable(&command.operation, log_clock.steady_since());
    let (ttl_ms, thirds) = match (deferrable, stage, &proposal.reply) {
        (Some(Deferrable::BehindWaiter), Stage::Leader, _) => return BRIEF_DELAY,
        (Some(Deferrable::RoutineRenewal { ttl_ms }), Stage::Follower, _) => (ttl_ms, 1),
        // The release that grants the lock would not take along a wait that is still at a follower.
        (None | Some(Deferrable::BehindWaiter), ..) | (_, Stage::Follower, _) => return Duration::ZERO,
        (Some(Deferrable::RoutineRenewal { ttl_ms }), _, Reply::Forwarded { .. }) => (ttl_ms, 2),
        (Some(Deferrable::RoutineRenewal { ttl_ms } | Deferrable::RoutineWait { ttl_ms }), ..) => (ttl_ms, 3),
    };
    // A command's `not_after` is its request's deadline plus `LOG_TIME_STEP_MS_MAX`.
    let left_ms = command.not_after.map_or(0, |end| log_clock.applied().plus_ms(LOG_TIME_STEP_MS_MAX).ms_until(end));
    Duration::from_millis((ttl_ms / TTL_DIVISOR).min(left_ms / DEADLINE_DIVISOR).min(ROUTINE_DELAY_MS_MAX) * thirds / 3)
}

/// Never returns for `None`.
pub(super) async fn optional_sleep(wait: Option<Duration>) {
    match wait {
        Some(wait) => tokio::time::sleep(wait).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `queued` has the time in ms that each command can wait.
    fn remaining_ms(patience: &mut Patience, queued: &[u8], now_ms: u64) -> u128 {
        let queued: Vec<_> =
            queued.iter().map(|ms| Proposal { command: vec![*ms].into(), reply: Reply::noop() }).collect();
        let of = |proposal: &Proposal| Duration::from_millis(proposal.command[0].into());
        patience.remaining_at(&queued, Duration::from_millis(now_ms), of).as_millis()
    }

    #[test]
    fn commands_wait_until_the_first_of_them_runs_out_of_patience() {
        let patience = &mut Patience::default();
        assert_eq!(remaining_ms(patience, &[200], 1_000), 200);
        assert_eq!(remaining_ms(patience, &[200, 200], 1_050), 150, "a later command does not extend the wait");
        assert_eq!(remaining_ms(patience, &[200, 200, 10], 1_060), 10);
        assert_eq!(remaining_ms(patience, &[200, 200, 10, 0, 200], 1_061), 0);
        assert_eq!(patience.routine_count, 3);
    }

    #[test]
    fn full_batch_does_not_wait() {
        assert_eq!(remaining_ms(&mut Patience::default(), &[200; FULL_BATCH_COMMANDS - 1], 0), 200);
        assert_eq!(remaining_ms(&mut Patience::default(), &[200; FULL_BATCH_COMMANDS], 0), 0);
    }
}
