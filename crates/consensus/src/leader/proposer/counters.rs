//! The first command of each leader: it raises the counters of tokens and leases to the present time (RULES.md,
//! M99).
//!
//! Operators put back older copies of data folders. A majority of such nodes knows nothing of the tokens that were given
//! out since. It would give them out again, and a resource could not tell two holders apart.

use std::time::Duration;

use bytes::Bytes;
use leasehold_state_machine::{
    COUNTERS_RAISED_MAX, Command, LEVEL_COUNTERS, LeaderStamp, Operation, RaiseCounters, codec,
};

use crate::apply::published::PublishedState;
use crate::leader::bootstrap_command::{numbers_in, time_of};
use crate::transport::peer_clocks::PeerClocks;

/// If the clock is set by more than this, the machine may have been put back with its memory, and this leader with it.
const LEAP: Duration = Duration::from_secs(1);

/// What a leader has done about the counters.
#[derive(Debug, Default)]
pub(super) struct Counters {
    /// Under this leader id.
    leader: Option<LeaderStamp>,
    /// How far the wall clock was ahead of the monotonic one.
    lead: Duration,
    /// They are not known to be as high as this yet.
    awaited: Option<u64>,
}

impl Counters {
    /// Decides how high the counters must be. Call it before each entry. It waits only after a clock has stepped.
    pub(super) async fn update_target(&mut self, published: &PublishedState, clocks: &PeerClocks, leader: LeaderStamp) {
        let lead = wall_clock_lead(published);
        let is_current = self.leader == Some(leader) && lead.abs_diff(self.lead) <= LEAP;
        // A restored cluster may have a single clock until it opens, and `membership::opening` raises the counters.
        if is_current || published.level_in_force() < LEVEL_COUNTERS || published.state.read().quiet_left_ms().is_some()
        {
            return;
        }
        clocks.settle().await;
        *self = Self { leader: Some(leader), lead, awaited: present(published, clocks) };
    }

    /// What the next entry has to begin with. openraft may refuse an entry and go on. So each one has it, until one of
    /// them was applied. A leader that founds the cluster has done it by that.
    pub(super) fn raise(&mut self, published: &PublishedState, leader: LeaderStamp, founds: bool) -> Option<Bytes> {
        if founds && self.leader != Some(leader) {
            *self = Self { leader: Some(leader), lead: wall_clock_lead(published), awaited: None };
        }
        let to = self.awaited?;
        if published.state.read().counts_from(to) {
            self.awaited = None;
            return None;
        }
        let operation = Operation::RaiseCounters(RaiseCounters { to });
        Some(codec::encode_command(&Command { principal: None, not_after: None, operation }))
    }
}

fn wall_clock_lead(published: &PublishedState) -> Duration {
    published.clock.unix().saturating_sub(published.clock.monotonic())
}

/// The number that belongs to the present time.
fn present(published: &PublishedState, clocks: &PeerClocks) -> Option<u64> {
    let known = time_of(published.state.read().next_number());
    let present = clocks.present(known);
    if present.is_none() {
        tracing::warn!(
            "this node's clock is wrong: it is far from the time implied by the latest fencing token, so the token \
             counter was not advanced. If a data directory was reverted to an old copy, tokens can repeat: check \
             `date` and NTP"
        );
    }
    present.map(|present| numbers_in(present).min(COUNTERS_RAISED_MAX))
}
