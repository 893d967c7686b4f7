//! Turns an event and a [`View`] into what the node does next. It performs no I/O and reads no clock.

use std::time::Duration;

use super::disk::Disk;
use super::election::{campaign_times, delays_campaign};
use super::limits::SAMPLE_INTERVAL;
use super::tenure::{Tenure, stuck_reason};
use super::view::View;
use crate::raft::stance::StuckReason;
use crate::types::RaftId;

/// The number of probes after a broken stream. An exiting process may still accept connections briefly after its first
/// connection breaks.
pub(super) const PROBES_MAX: u32 = 5;
/// The number of missed heartbeats after which a follower probes the leader. A new leader may exit before it has opened
/// a stream that could break.
const MISSED_HEARTBEATS_MAX: f64 = 2.5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// A sample has been taken.
    Tick,
    /// An append stream from the leader has failed.
    StreamBroken,
    /// A leader has exited. This node may follow another one by now.
    LeaderGone { is_current: bool },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// Check whether the leader's host refuses connections.
    ProbeLeader { probes_max: u32 },
    /// Revoke the leader lease, and start a pre-vote at each of these times from now.
    Campaign(Vec<Duration>),
    /// Hold one challenge after this time.
    Challenge(Duration),
    /// Transfer leadership to this voter, which has a higher priority.
    TransferTo(RaftId),
    /// Leave leadership to the best follower.
    Resign,
}

/// The result of one step.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    /// Replaces the action in progress. Only one runs at a time.
    pub(super) action: Option<Action>,
    /// Whether this node has just stepped down while it was impaired.
    pub(super) has_stepped_down: bool,
    /// Why this node is stuck, if it is a leader that is.
    pub(super) stuck: Option<StuckReason>,
    pub(super) is_campaign_delayed: bool,
    pub(super) is_backing_off: bool,
}

impl Outcome {
    /// Returns the outcome without any of these rules. A lost quorum is still reported, because log time depends on it.
    pub(super) fn of_plain_raft(view: &View<'_>) -> Self {
        Self { stuck: view.has_lost_quorum.then_some(StuckReason::NoQuorum), ..Self::default() }
    }
}

#[derive(Debug, Default)]
pub(super) struct Failover {
    pub(super) tenure: Tenure,
    /// The monotonic time of the last probe of the leader.
    last_probe_at: Duration,
    /// For how many samples the other voters could have served during the current stall of the disk.
    samples_towards_exit: u32,
}

impl Failover {
    /// `running` is the action that is still in progress.
    pub(super) fn step(&mut self, event: Event, view: &View<'_>, running: Option<&Action>) -> Outcome {
        let has_stepped_down = self.tenure.record_step_down(view);
        // An action normally runs to its end. A leader's exit outdates any of them. The probes of a silent leader
        // follow each other without a pause, so a challenge that waited for them would never be held.
        let is_due = match (event, running) {
            (Event::LeaderGone { is_current }, _) => is_current,
            (_, None) => true,
            (_, Some(Action::ProbeLeader { .. })) => view.void_time.is_some(),
            (_, Some(_)) => false,
        };
        Outcome {
            action: is_due.then(|| self.tenure.decide(view).or_else(|| self.decide_as_follower(event, view))).flatten(),
            has_stepped_down,
            stuck: stuck_reason(view),
            is_campaign_delayed: delays_campaign(view),
            is_backing_off: self.tenure.step_downs.is_active(view.now),
        }
    }

    /// An election timeout takes at least a leader lease, because silence cannot tell a dead leader from a slow one. A
    /// refused connection can, so a follower probes at the first sign of trouble, and need not wait (M70).
    fn decide_as_follower(&mut self, event: Event, view: &View<'_>) -> Option<Action> {
        let leader = view.leader.filter(|leader| *leader != view.id && view.led_term.is_none())?;
        let silence = view.leader_contact_age.unwrap_or_default().min(view.now.saturating_sub(self.last_probe_at));
        let probes_max = match event {
            Event::LeaderGone { .. } => return Some(Action::Campaign(campaign_times(view, leader))),
            _ if view.void_time.is_some() => {
                return campaign_times(view, leader).first().copied().map(Action::Challenge);
            }
            Event::StreamBroken => PROBES_MAX,
            Event::Tick if silence >= view.timeouts.heartbeat.mul_f64(MISSED_HEARTBEATS_MAX) => 1,
            Event::Tick => return None,
        };
        self.last_probe_at = view.now;
        Some(Action::ProbeLeader { probes_max })
    }

    /// Returns whether this node must exit because its disk hangs (M124). A running process hides the fault from its
    /// supervisor, which could otherwise restart it, perhaps on another machine.
    ///
    /// Only time in which the others can serve counts. If the disks of a majority hang, an exit would only keep the
    /// cluster down after they have recovered.
    pub(super) fn must_exit(&mut self, event: Event, view: &View<'_>) -> bool {
        if event != Event::Tick {
            return false;
        }
        if view.own.disk_stall.is_zero() {
            self.samples_towards_exit = 0;
        } else if view.can_others_serve() {
            self.samples_towards_exit += 1;
        }
        SAMPLE_INTERVAL * self.samples_towards_exit >= Disk::exit_after(view.limits)
    }
}
