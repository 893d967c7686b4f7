//! The leader's part: when it reports that it is stuck, resigns, or makes way for a node with a higher priority.

use std::time::Duration;

use super::backoff::LeadershipBackoff;
use super::decision::Action;
use super::disk::Disk;
use super::view::View;
use crate::raft::stance::StuckReason;

/// Returns what this node reports in its appends, if it is a leader that commits nothing.
///
/// A leader that can send but not receive has no quorum, yet its appends arrive. The followers do not count them as
/// contact, so log time stands still and their clients move. openraft also makes such a leader fall silent for 0.8 s at
/// a time, from 0.4 s after the last acknowledgement of a quorum, so plain Raft may replace it first.
pub(super) fn stuck_reason(view: &View<'_>) -> Option<StuckReason> {
    if view.has_lost_quorum {
        return Some(StuckReason::NoQuorum);
    }
    view.last_index.filter(|_| commits_nothing(view)).map(|last_index| StuckReason::NoCommit { last_index })
}

/// Returns whether this node is the leader, has a quorum, and yet applies none of its pending entries.
///
/// Its heartbeats would keep the leader lease valid forever, for example if its followers receive only small packets,
/// or if it needs its own hung disk for a quorum. The leader cannot determine whether another node would do better,
/// since the same fault may hide the followers' reports. So it only reports the fact and keeps working, and the
/// followers' challenge shows whether a majority can do without it.
fn commits_nothing(view: &View<'_>) -> bool {
    view.led_term.is_some() && view.own.log_stall >= view.limits.stuck_leader()
}

/// What a node remembers about its time as the leader. Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct Tenure {
    /// The term that this node leads, and since when it has led without attempting a transfer. Each attempt pauses
    /// proposals, so one that fails must not be repeated on the next tick.
    pub(super) start: Option<(u64, Duration)>,
    /// When this leader was last within reach of a majority.
    reachable_at: Duration,
    /// Whether this node was an impaired leader at the previous step.
    was_impaired: bool,
    /// While it is active, no leader transfers to this node.
    pub(super) step_downs: LeadershipBackoff,
    /// Its delay is how long this node must have led, and a preferred voter must have been healthy, before a transfer.
    transfers: LeadershipBackoff,
}

impl Tenure {
    /// Returns how this node gives up its leadership, if it leads and should.
    pub(super) fn decide(&mut self, view: &View<'_>) -> Option<Action> {
        let previous = self.start.take().filter(|(term, _)| Some(*term) == view.led_term);
        let (term, since) = previous.or(view.led_term.map(|term| (term, view.now)))?;
        let led_for = view.now.saturating_sub(since);
        let action = self.resign(view, led_for).or_else(|| self.transfer(view, led_for));
        self.start = action.is_none().then_some((term, since));
        action
    }

    /// A leader can commit with either of two faults, so it never becomes stuck:
    ///
    /// - **Its disk hangs,** and the followers are a quorum without it. They cannot see the fault, but the cluster has
    ///   no redundancy left, and the leader's unwritten log grows.
    /// - **A majority does not reach it,** so the commands of their clients do not arrive. The followers normally
    ///   challenge it, and get the time for that first.
    ///
    /// It resigns only if the others can serve. Otherwise a cluster that still commits would be left without a leader.
    /// Over its disk, it resigns only if theirs are clearly faster, because its clients are still being served.
    fn resign(&mut self, view: &View<'_>, led_for: Duration) -> Option<Action> {
        if !view.is_unreachable() {
            self.reachable_at = view.now;
        }
        let has_hung_disk = led_for.min(view.own.disk_stall) >= Disk::lasting_stall(view.limits);
        let unreachable_for = led_for.min(view.now.saturating_sub(self.reachable_at));
        let is_unreachable = unreachable_for >= view.limits.unreachable_leader();
        let must_resign = has_hung_disk && view.can_others_serve_on(|disk| disk.is_clearly_faster_than(view.disk()))
            || is_unreachable && view.can_others_serve();
        must_resign.then_some(Action::Resign)
    }

    /// Transfers to the voter with the highest priority, once that has been healthy for a while. The delay grows with
    /// each attempt, or a preferred node that fails whenever it leads would interrupt the cluster every few seconds.
    fn transfer(&mut self, view: &View<'_>, led_for: Duration) -> Option<Action> {
        let delay = Some(self.transfers.delay(view.now)).filter(|delay| led_for >= *delay)?;
        let (priority, preferred) = view.links.leader_candidates(view.now - delay).into_iter().max()?;
        invariant!(preferred != view.id, "a leader transfers only to another node");
        (priority > view.priority?).then(|| {
            self.transfers.record_use(view.now);
            Action::TransferTo(preferred)
        })
    }

    /// Returns whether this node has just stepped down while it was impaired, and starts its backoff if so.
    ///
    /// Some faults show only while a node leads, such as a link that drops the large packets which it sends. As a
    /// follower it looks healthy, so its priority would bring the leadership, and the outage, straight back. The node
    /// still votes and campaigns, because it may have the only log that can win.
    pub(super) fn record_step_down(&mut self, view: &View<'_>) -> bool {
        let is_impaired =
            view.led_term.is_some() && (commits_nothing(view) || view.is_unreachable() || view.disk().impairs_leader());
        let has_stepped_down = std::mem::replace(&mut self.was_impaired, is_impaired) && view.led_term.is_none();
        if has_stepped_down {
            self.step_downs.record_use(view.now);
        }
        has_stepped_down
    }
}
