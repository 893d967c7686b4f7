//! Log time on a leader. The applier starts the clock, and the proposer reads and stops it.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::leader_clock::LeaderClock;
use super::unlogged_time::UnloggedTime;

pub(crate) struct LogClock {
    pub(crate) leader_clock: Mutex<LeaderClock>,
    /// The time that has passed since the last applied entry. It is added to the applied log time when this node
    /// becomes the leader.
    pub(crate) unlogged_time: UnloggedTime,
    /// Wakes the proposer when the clock has started, a deadline has moved closer, or a pause has ended.
    pub(crate) proposer_notify: Notify,
    /// The term in which this node is the leader, or 0.
    leader_term: AtomicU64,
}

impl LogClock {
    pub(super) fn new(drift_max_ppm: u32) -> Self {
        let (unlogged_time, proposer_notify, leader_term) = Default::default();
        Self { leader_clock: Mutex::new(LeaderClock::new(drift_max_ppm)), unlogged_time, proposer_notify, leader_term }
    }

    pub(crate) fn is_leader_in_term(&self, term: u64) -> bool {
        self.leader_term.load(Ordering::Relaxed) == term
    }

    pub(crate) fn set_leader_term(&self, term: Option<u64>) {
        self.leader_term.store(term.unwrap_or(0), Ordering::Relaxed);
    }
}
