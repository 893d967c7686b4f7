//! How long each kind of stall may last. The limits for a disk are in [`super::disk`].
//!
//! All limits derive from five durations, which grow in proportion to `election-max`, and by four round trips each.
//! Other code uses only the methods, which are named by their purpose. The figures are for the default settings on a
//! fast network.

use std::time::Duration;

use crate::types::timing::call_timeout;

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Short election timeouts do not shorten the unit below this, because disks and TCP do not get faster with them.
const UNIT_MIN: Duration = Duration::from_millis(800);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// 0.4 s: a few heartbeats.
    brief: Duration,
    /// 0.8 s: one call, with a new connection.
    call: Duration,
    /// 1.5 s: this outlasts three retransmissions by TCP.
    pub(super) failed: Duration,
    /// 5 s: cloud disks sometimes pause for almost this long.
    pub(super) sustained: Duration,
    /// 60 s: monitoring has raised an alert by then.
    pub(super) fatal: Duration,
    /// What the round trip has added to each of the five.
    pub(super) distance: Duration,
}

impl Limits {
    pub(crate) fn new(election_max: Duration, round_trip: Duration) -> Self {
        let (unit, distance) = ((2 * election_max).max(UNIT_MIN), call_timeout(Duration::ZERO, round_trip));
        let [brief, call, failed, sustained, fatal] =
            [unit / 2, unit, unit * 15 / 8, unit * 25 / 4, unit * 75].map(|base| base + distance);
        Self { brief, call, failed, sustained, fatal, distance }
    }

    // Links.

    /// 0.8 s: an echo is sent again on a new connection, and a challenge stops waiting for responses.
    pub(super) fn response_timeout(self) -> Duration {
        self.call
    }

    /// 1.5 s without a response to an echo: the peer is no longer reached. If the peer is the leader, its lease is
    /// void.
    pub(crate) fn link_failure(self) -> Duration {
        self.failed
    }

    /// 0.4 s without a message from the leader: its heartbeats no longer count as arriving.
    pub(super) fn heartbeat_gap(self) -> Duration {
        self.brief
    }

    /// 1.5 s without a message from the leader: openraft's election timeout has expired, and is responsible.
    pub(super) fn leader_silence(self) -> Duration {
        self.failed
    }

    // The age at which a peer's report no longer counts.

    /// 0.4 s: the leader gets a report with nearly every heartbeat's response.
    pub(super) fn heartbeat_report_age(self) -> Duration {
        self.brief
    }

    /// 1.5 s: other nodes get reports only from echoes, which are less frequent.
    pub(crate) fn echo_report_age(self) -> Duration {
        self.failed
    }

    // The leader lease.

    /// 1.1 s without applying a pending entry: the leader is stuck. With [`Self::idle_under_stuck_leader`], it is
    /// replaced as soon as a leader that does not respond.
    pub(super) fn stuck_leader(self) -> Duration {
        self.failed - self.brief
    }

    /// 0.4 s with nothing to do under a stuck leader: its lease is void. By then, the leader has received this
    /// follower's last acknowledgement, and a heartbeat would have reported that it commits again.
    pub(super) fn idle_under_stuck_leader(self) -> Duration {
        self.brief
    }

    /// 1.5 s without being stuck: the leader has recovered. Stalls that are closer together count as one.
    pub(super) fn leader_recovery(self) -> Duration {
        self.failed
    }

    /// 5 s without receiving anything: a catch-up has stopped. On a slow link that works, the largest append takes
    /// seconds. If the link has failed too, 1.5 s are enough.
    pub(super) fn catch_up_pause(self, has_link_failed: bool) -> Duration {
        if has_link_failed { self.failed } else { self.sustained }
    }

    // Elections.

    /// 1.5 s: how long a follower with many unapplied entries leaves the election to the others.
    pub(super) fn head_start_of_current_followers(self) -> Duration {
        self.failed
    }

    /// 3 s: how long a voter rejects a candidate that it does not reach. The reachable ones can hold several elections.
    pub(super) fn head_start_of_reachable_candidates(self) -> Duration {
        2 * self.failed
    }

    /// 5 s: how long a restarted node leaves the election to a member with a newer log. This outlasts the other head
    /// starts, which may delay that member.
    pub(crate) fn head_start_of_newest_log(self) -> Duration {
        self.sustained
    }

    /// 1.5 s: how long a leader that a majority does not reach leaves it to the followers to replace it.
    pub(super) fn unreachable_leader(self) -> Duration {
        self.failed
    }

    // What a node reports about itself.

    /// 5 s: a stall is logged, and is named as the reason why the cluster does not serve.
    pub(crate) fn reported_stall(self) -> Duration {
        self.sustained
    }

    /// 1.5 s without a free file descriptor. A shorter shortage only delays a connection.
    pub(super) fn descriptor_shortage(self) -> Duration {
        self.failed
    }

    /// 0.2 s: a sample that is this late shows a pause of the process.
    pub(super) fn pause_min(self) -> Duration {
        self.brief / 2
    }

    /// 0.8 s: a longer pause counts no more towards starvation than this.
    pub(super) fn pause_weight_max(self) -> Duration {
        self.call
    }

    /// 1.5 s: how long `cluster remove` waits for reports that allow it.
    pub(crate) fn removal_check(self) -> Duration {
        self.failed
    }
}
