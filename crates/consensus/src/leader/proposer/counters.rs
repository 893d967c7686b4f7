//! Each leader's first command raises the token and lease counters to match the current time (RULES.md, M99).
//!
//! Operators sometimes roll data directories back to older copies. A majority of rolled-back nodes has no record of the
//! tokens that were issued since. It would issue them again, and a resource could not tell two holders apart.
//!
//! Between elections, the leader keeps the tokens alone within a second of the current time (M134). Otherwise, a
//! resource that has seen a token of a younger cluster would reject every grant of this one.

use std::time::Duration;

use bytes::Bytes;
use leasehold_state_machine::{
    Command, LEVEL_RAISE_COUNTERS, LEVEL_RAISE_TOKENS, LeaderStamp, Operation, RAISED_COUNTER_MAX, RaiseCounters, codec,
};

use crate::apply::published::PublishedState;
use crate::leader::bootstrap_command::{counter_to_time, time_to_counter};
use crate::transport::peer_clocks::PeerClocks;

/// The largest jump of the wall clock that is ignored. A larger one may mean that the machine was reverted to a VM
/// snapshot that includes this leader's memory, so the counters are raised again.
const CLOCK_JUMP_THRESHOLD: Duration = Duration::from_secs(1);
/// How far the token counter may lag the current time.
const TOKEN_LAG_MAX: Duration = Duration::from_secs(1);

/// Tracks whether the current leader has raised the counters.
#[derive(Debug, Default)]
pub(super) struct CounterRaiser {
    /// The leadership for which `target` was computed.
    leader: Option<LeaderStamp>,
    /// How far the wall clock was ahead of the monotonic clock when `target` was computed.
    clock_offset: Duration,
    /// The value that the counters must reach. `None` once they have reached it.
    target: Option<u64>,
}

impl CounterRaiser {
    /// Computes the target for the counters. Must be called before each entry. Waits only after a clock jump.
    pub(super) async fn update_target(&mut self, published: &PublishedState, clocks: &PeerClocks, leader: LeaderStamp) {
        let clock_offset = wall_clock_offset(published);
        let is_current =
            self.leader == Some(leader) && clock_offset.abs_diff(self.clock_offset) <= CLOCK_JUMP_THRESHOLD;
        // A restored cluster may have only one clock during its grace period. `cluster::grace_period` raises its
        // counters instead.
        if is_current
            || published.current_level() < LEVEL_RAISE_COUNTERS
            || published.state.read().grace_period_left_ms().is_some()
        {
            return;
        }
        clocks.wait_for_readings().await;
        *self = Self { leader: Some(leader), clock_offset, target: clock_based_counter(published, clocks) };
    }

    /// Returns the command that the next entry must start with, if any. openraft may reject one entry and accept later
    /// ones, so every entry includes the command until it has been applied. A leader that bootstraps the cluster does
    /// not need it, because the bootstrap command sets the counters.
    pub(super) fn next_command(
        &mut self,
        published: &PublishedState,
        leader: LeaderStamp,
        is_bootstrapping: bool,
    ) -> Option<Bytes> {
        if is_bootstrapping && self.leader != Some(leader) {
            *self = Self { leader: Some(leader), clock_offset: wall_clock_offset(published), target: None };
        }
        let minimum = self.target?;
        if published.state.read().are_counters_at_least(minimum) {
            self.target = None;
            return None;
        }
        let operation = Operation::RaiseCounters(RaiseCounters { minimum });
        Some(codec::encode_command(&Command::new(operation)))
    }
}

/// Keeps the token counter within [`TOKEN_LAG_MAX`] of the current time.
#[derive(Debug, Default)]
pub(super) struct TokenRaiser {
    /// The monotonic time until which the counter cannot lag too far, unless a clock steps.
    next_check_at: Duration,
}

impl TokenRaiser {
    /// Returns the command that an entry must start with if it can grant a lock. openraft may reject an entry, so each
    /// one includes the command until it has been applied.
    pub(super) fn next_command(
        &mut self,
        published: &PublishedState,
        clocks: &PeerClocks,
        monotonic: Duration,
    ) -> Option<Bytes> {
        if monotonic < self.next_check_at || published.current_level() < LEVEL_RAISE_TOKENS {
            return None;
        }
        let token_time = {
            let state = published.state.read();
            // As in `CounterRaiser::update_target`.
            if state.grace_period_left_ms().is_some() {
                return None;
            }
            counter_to_time(state.next_token().0)
        };
        let now = clocks.confirmed_now(token_time).unwrap_or(token_time);
        if let Some(slack) = TOKEN_LAG_MAX.checked_sub(now.saturating_sub(token_time)) {
            self.next_check_at = monotonic + slack;
            return None;
        }
        let operation = Operation::RaiseTokens { minimum: time_to_counter(now) };
        Some(codec::encode_command(&Command::new(operation)))
    }
}

fn wall_clock_offset(published: &PublishedState) -> Duration {
    published.clock.unix_time().saturating_sub(published.clock.monotonic())
}

/// Returns the counter value for the current time, or `None` if the clock is implausible.
fn clock_based_counter(published: &PublishedState, clocks: &PeerClocks) -> Option<u64> {
    let counter_time = counter_to_time(published.state.read().counter_upper_bound());
    let now = clocks.estimate_now(counter_time);
    if now.is_none() {
        tracing::warn!(
            "this node's clock is wrong: it is far from the time implied by the latest fencing token, so the token \
             counter was not advanced. If a data directory was reverted to an old copy, tokens can repeat: check \
             `date` and NTP"
        );
    }
    now.map(|now| time_to_counter(now).min(RAISED_COUNTER_MAX))
}
