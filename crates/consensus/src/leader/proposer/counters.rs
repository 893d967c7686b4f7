//! The first command of each leader: it raises the counters of tokens and leases to the present time (RULES.md,
//! M99).
//!
//! Operators put back older copies of data folders. A majority of such nodes knows nothing of the tokens that were given
//! out since. It would give them out again, and a resource could not tell two holders apart.

use std::time::Duration;

use bytes::Bytes;
use leasehold_state_machine::{
    Command, LEVEL_RAISE_COUNTERS, LeaderStamp, Operation, RAISED_COUNTER_MAX, RaiseCounters, codec,
};

use crate::apply::published::PublishedState;
use crate::leader::bootstrap_command::{counter_to_time, time_to_counter};
use crate::transport::peer_clocks::PeerClocks;

/// If the clock is set by more than this, the machine may have been put back with its memory, and this leader with it.
const CLOCK_JUMP_THRESHOLD: Duration = Duration::from_secs(1);

/// What a leader has done about the counters.
#[derive(Debug, Default)]
pub(super) struct CounterRaiser {
    /// Under this leader id.
    leader: Option<LeaderStamp>,
    /// How far the wall clock was ahead of the monotonic one.
    clock_offset: Duration,
    /// They are not known to be as high as this yet.
    target: Option<u64>,
}

impl CounterRaiser {
    /// Decides how high the counters must be. Call it before each entry. It waits only after a clock has stepped.
    pub(super) async fn update_target(&mut self, published: &PublishedState, clocks: &PeerClocks, leader: LeaderStamp) {
        let clock_offset = wall_clock_offset(published);
        let is_current =
            self.leader == Some(leader) && clock_offset.abs_diff(self.clock_offset) <= CLOCK_JUMP_THRESHOLD;
        // A restored cluster may have a single clock until it opens, and `membership::opening` raises the counters.
        if is_current
            || published.current_level() < LEVEL_RAISE_COUNTERS
            || published.state.read().grace_period_left_ms().is_some()
        {
            return;
        }
        clocks.wait_for_readings().await;
        *self = Self { leader: Some(leader), clock_offset, target: counter_for_now(published, clocks) };
    }

    /// What the next entry has to begin with. openraft may refuse an entry and go on. So each one has it, until one of
    /// them was applied. A leader that founds the cluster has done it by that.
    pub(super) fn next_command(
        &mut self,
        published: &PublishedState,
        leader: LeaderStamp,
        is_bootstrapping: bool,
    ) -> Option<Bytes> {
        if is_bootstrapping && self.leader != Some(leader) {
            *self = Self { leader: Some(leader), clock_offset: wall_clock_offset(published), target: None };
        }
        let to = self.target?;
        if published.state.read().are_counters_at_least(to) {
            self.target = None;
            return None;
        }
        let operation = Operation::RaiseCounters(RaiseCounters { to });
        Some(codec::encode_command(&Command { principal: None, not_after: None, operation }))
    }
}

fn wall_clock_offset(published: &PublishedState) -> Duration {
    published.clock.unix().saturating_sub(published.clock.monotonic())
}

/// The number that belongs to the present time.
fn counter_for_now(published: &PublishedState, clocks: &PeerClocks) -> Option<u64> {
    let counter_time = counter_to_time(published.state.read().highest_counter());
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
