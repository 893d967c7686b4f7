//! Log time on a leader. The applier starts the clock, and the proposer reads and stops it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_state_machine::{LeaderStamp, LogTime, StateMachine};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::leader_clock::LeaderClock;
use super::unlogged_time::UnloggedTime;
use crate::types::clock::Clock;

/// Log time has stalled if it falls this far behind real time between two entries. A follower learns of a commit late
/// by less than this.
const STALL_MIN_MS: u64 = 500;

pub(crate) struct LogClock {
    clock: Clock,
    /// Private, so that every reading is capped by the applied log time.
    leader_clock: Mutex<LeaderClock>,
    /// The applied log time, readable without locking the state.
    applied: AtomicU64,
    /// The real time in ms at which `applied` was stored.
    applied_at_ms: AtomicU64,
    /// See [`Self::steady_since`].
    steady_since: AtomicU64,
    /// The earliest pending deadline after the last applied entry, or `u64::MAX` if there is none.
    earliest_deadline: AtomicU64,
    /// The time that has passed since the last applied entry. It is added to the applied log time when this node
    /// becomes the leader.
    pub(crate) unlogged_time: UnloggedTime,
    /// Wakes the proposer when the clock has started, a deadline has moved closer, or a pause has ended.
    pub(crate) proposer_notify: Notify,
    /// The term in which this node is the leader, or 0.
    leader_term: AtomicU64,
}

impl LogClock {
    pub(super) fn new(clock: Clock, drift_max_ppm: u32) -> Self {
        let (applied, applied_at_ms, steady_since, unlogged_time, proposer_notify, leader_term) = Default::default();
        let leader_clock = Mutex::new(LeaderClock::new(drift_max_ppm));
        let earliest_deadline = AtomicU64::new(u64::MAX);
        Self {
            clock,
            leader_clock,
            applied,
            applied_at_ms,
            steady_since,
            earliest_deadline,
            unlogged_time,
            proposer_notify,
            leader_term,
        }
    }

    /// Must be called after the state has changed.
    pub(super) fn publish(&self, state: &StateMachine) {
        let real_time = self.clock.monotonic();
        self.unlogged_time.reset(real_time);
        let real_ms = real_time.as_millis() as u64;
        let passed_ms = real_ms.saturating_sub(self.applied_at_ms.swap(real_ms, Ordering::Relaxed));
        if passed_ms >= self.applied().ms_until(state.now()) + STALL_MIN_MS {
            self.steady_since.store(state.now().0, Ordering::Relaxed);
        }
        let earliest = state.earliest_deadline().map_or(u64::MAX, |deadline| deadline.0);
        self.applied.store(state.now().0, Ordering::Release);
        self.earliest_deadline.store(earliest, Ordering::Release);
    }

    pub(crate) fn applied(&self) -> LogTime {
        LogTime(self.applied.load(Ordering::Acquire))
    }

    /// Returns the log time since which this node has seen no outage.
    pub(crate) fn steady_since(&self) -> LogTime {
        LogTime(self.steady_since.load(Ordering::Relaxed))
    }

    pub(crate) fn earliest_deadline(&self) -> Option<LogTime> {
        load_deadline(&self.earliest_deadline)
    }

    /// Starts the clock once `leader`, which must be this node, has applied an entry of its own.
    pub(super) fn start(&self, leader: LeaderStamp, applied: LogTime) {
        self.leader_clock.lock().start(leader, applied, self.unlogged_time.elapsed(), self.clock.monotonic());
        self.proposer_notify.notify_one();
    }

    pub(crate) fn is_running_for(&self, leader: LeaderStamp) -> bool {
        self.leader_clock.lock().leader() == Some(leader)
    }

    /// Records that a quorum has committed an entry of `leader`. Must be called before the entry advances log time.
    /// Otherwise the clock would make up the time for which it was stalled, which must be dropped permanently.
    pub(super) fn record_commit(&self, leader: LeaderStamp) {
        let mut clock = self.leader_clock.lock();
        // Ignore a clock that is still running from an earlier leadership.
        if clock.leader() == Some(leader) {
            clock.record_quorum_contact(self.applied(), self.clock.monotonic(), self.earliest_deadline().is_some());
        }
    }

    /// Records that a quorum has acknowledged a heartbeat while a deadline was pending.
    pub(crate) fn record_quorum_contact(&self, contact_at: Duration) {
        self.leader_clock.lock().record_quorum_contact(self.applied(), contact_at, true);
        self.unlogged_time.record_leader_contact(contact_at);
    }

    /// See [`LeaderClock::stamp`].
    pub(crate) fn stamp(&self, real_time: Duration) -> Option<(LogTime, LeaderStamp)> {
        self.leader_clock.lock().stamp(self.applied(), real_time, self.earliest_deadline().is_some())
    }

    /// See [`LeaderClock::time_until_deadline`].
    pub(crate) fn time_until_deadline(&self, deadline: LogTime, real_time: Duration) -> Option<Duration> {
        self.leader_clock.lock().time_until_deadline(deadline, real_time)
    }

    /// See [`LeaderClock::dropped_time`].
    pub(crate) fn dropped_time(&self) -> Duration {
        self.leader_clock.lock().dropped_time()
    }

    pub(crate) fn is_leader_in_term(&self, term: u64) -> bool {
        self.leader_term.load(Ordering::Relaxed) == term
    }

    /// Records a change of this node's leadership, and stops the clock if the node no longer leads.
    pub(crate) fn change_leadership(&self, ended: Option<LeaderStamp>, current: Option<LeaderStamp>) {
        self.leader_term.store(current.map_or(0, |leader| leader.term), Ordering::Relaxed);
        let mut clock = self.leader_clock.lock();
        // The clock may already be running for this node's next leadership, which the caller has not seen yet.
        if current.is_none() && clock.leader() == ended {
            clock.stop();
        }
    }
}

pub(super) fn load_deadline(deadline: &AtomicU64) -> Option<LogTime> {
    Some(LogTime(deadline.load(Ordering::Acquire))).filter(|deadline| deadline.0 != u64::MAX)
}
