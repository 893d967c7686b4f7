//! Returns leadership to the voter with the highest `leader-priority`.
//!
//! Priorities do not affect elections, so they do not slow down a failover. The elected leader transfers leadership
//! afterward.

use std::sync::Arc;
use std::time::Duration;

use crate::leader::leadership::Leadership;
use crate::leader::transfer::{TransferInitiator, transfer_leadership};
use crate::types::{RaftId, Role, Vote};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long this node must have led, and the preferred voter must have been healthy, before the first transfer.
const DELAY_MIN: Duration = Duration::from_secs(5);
/// The maximum delay between transfers. The delay doubles with each transfer, so that a voter that keeps losing
/// leadership rarely interrupts the cluster.
const DELAY_MAX: Duration = Duration::from_secs(10 * 60);
/// After this long without a transfer, the delay resets to [`DELAY_MIN`].
const DELAY_RESET_AFTER: Duration = Duration::from_secs(30 * 60);

impl Leadership {
    /// Records that the current leader, whose vote is `from`, is transferring leadership to this node at an operator's
    /// request.
    pub(crate) fn record_manual_transfer(&self, from: Vote) {
        *self.manual_transfer_term.lock() = Some(from.leader_id.term.election_count() + 1);
    }

    /// Returns whether this node became the leader through a manual transfer. It then ignores priorities for that term.
    pub(crate) fn suspends_priorities(&self) -> bool {
        let term = *self.manual_transfer_term.lock();
        term == Some(self.term()) && self.role() == Role::Leader
    }
}

/// Transfers leadership to a healthy voter with a higher priority whenever this node is the leader. Runs until the
/// future is dropped.
pub(crate) async fn run(leadership: Arc<Leadership>, own_priority: u32) {
    let mut schedule = TransferSchedule::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let now = leadership.published.clock.monotonic();
        let may_transfer = leadership.role() == Role::Leader && !leadership.suspends_priorities();
        let Some(since) = schedule.update_health_cutoff(may_transfer.then(|| leadership.term()), now) else { continue };
        let candidates = leadership.network.transport.links.leader_candidates(since);
        if let Some(preferred) = preferred_leader(own_priority, candidates) {
            tracing::info!(to = preferred.number(), "transferring leadership to a node with a higher leader-priority");
            schedule.record_transfer(now);
            transfer_leadership(&leadership, Some(preferred), TransferInitiator::Node).await;
        }
    }
}

/// Returns the candidate with the highest priority, if that priority is strictly higher than this node's.
fn preferred_leader(own_priority: u32, candidates: Vec<(u32, RaftId)>) -> Option<RaftId> {
    candidates.into_iter().max().filter(|(priority, _)| *priority > own_priority).map(|(_, id)| id)
}

/// Determines when the next transfer is allowed. Times are monotonic.
#[derive(Debug, Default)]
struct TransferSchedule {
    /// The term in which this node is the leader, and when that leadership began.
    term_start: Option<(u64, Duration)>,
    /// When the last transfer started, and the delay before the next one.
    last_transfer: Option<(Duration, Duration)>,
}

impl TransferSchedule {
    /// Returns the time since which a voter must have been healthy to receive leadership now, or `None` if it is too
    /// early for a transfer.
    fn update_health_cutoff(&mut self, led_term: Option<u64>, now: Duration) -> Option<Duration> {
        self.term_start = led_term.map(|term| self.term_start.filter(|(led, _)| *led == term).unwrap_or((term, now)));
        let (_, leading_since) = self.term_start?;
        now.checked_sub(self.delay(now)).filter(|since| leading_since <= *since)
    }

    /// Records a transfer attempt. Failed attempts also increase the delay.
    fn record_transfer(&mut self, now: Duration) {
        (self.term_start, self.last_transfer) = (None, Some((now, (self.delay(now) * 2).min(DELAY_MAX))));
    }

    fn delay(&self, now: Duration) -> Duration {
        self.last_transfer
            .filter(|(at, _)| now.saturating_sub(*at) < DELAY_RESET_AFTER)
            .map_or(DELAY_MIN, |(_, delay)| delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_higher_priority_causes_transfer() {
        assert_eq!(preferred_leader(0, vec![(0, RaftId(2)), (0, RaftId(3))]), None);
        assert_eq!(preferred_leader(5, vec![(5, RaftId(2)), (1, RaftId(3))]), None);
        assert_eq!(preferred_leader(1, vec![(9, RaftId(2)), (5, RaftId(3))]), Some(RaftId(2)));
    }

    /// Returns the number of seconds from the start of a leadership until its transfer.
    fn lead_until_transfer(schedule: &mut TransferSchedule, now: &mut Duration) -> u64 {
        let start = *now;
        while schedule.update_health_cutoff(Some(1), *now).is_none() {
            *now += Duration::from_secs(1);
        }
        schedule.record_transfer(*now);
        (*now - start).as_secs()
    }

    #[test]
    fn delay_doubles_after_each_transfer_then_resets() {
        let (mut schedule, mut now) = (TransferSchedule::default(), Duration::ZERO);
        let delays = [(); 9].map(|()| lead_until_transfer(&mut schedule, &mut now));
        assert_eq!(delays, [5, 10, 20, 40, 80, 160, 320, 600, 600]);
        now += DELAY_RESET_AFTER;
        assert_eq!(lead_until_transfer(&mut schedule, &mut now), 5);
    }

    #[test]
    fn delay_restarts_in_each_term() {
        let (mut schedule, at) = (TransferSchedule::default(), Duration::from_secs);
        assert_eq!(schedule.update_health_cutoff(Some(1), at(100)), None);
        assert_eq!(schedule.update_health_cutoff(Some(1), at(106)), Some(at(101)));
        assert_eq!(schedule.update_health_cutoff(Some(2), at(107)), None);
        assert_eq!(schedule.update_health_cutoff(None, at(200)), None);
    }
}
