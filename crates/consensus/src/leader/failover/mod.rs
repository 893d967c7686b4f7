//! Decides when leadership changes, apart from Raft's election timeout (RULES.md, M70, M121, M122).
//!
//! [`Failover::decide`] is synchronous, and [`driver`] does its I/O. There are three causes:
//!
//! - **The leader's process has exited.** A follower probes the leader's port when its stream breaks, and after missed
//!   heartbeats, because a new leader may exit before it opens a stream. A refused connection proves the exit.
//! - **The leader cannot serve, although its heartbeats arrive.** The responses to those heartbeats carry the
//!   followers' progress, so the leader itself decides to step down. No single follower can depose it.
//! - **Another voter has a higher `leader-priority`.** Priorities do not affect elections, so they do not slow down a
//!   failover. The elected leader transfers leadership afterward.
//!
//! In the first two cases, the followers revoke the leader lease and start a pre-vote. This is safe even if they are
//! wrong. The lease only prevents needless elections: reads and responses are confirmed by a quorum, and each leader
//! starts its own clock. A follower that is still in contact with the leader rejects the pre-vote.

mod backoff;
pub(crate) mod driver;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use self::backoff::LeadershipBackoff;
use crate::leader::health::{DISK_REMEDY, LINK_REMEDY, Reports, spare_voters};
use crate::raft::progress::{Progress, StallLimits};
use crate::transport::links::Links;
use crate::types::RaftId;

/// The number of probes after a broken stream. An exiting process may still accept connections briefly after its first
/// connection breaks.
const PROBES_MAX: u32 = 5;
/// The number of missed heartbeats after which a follower probes the leader.
const MISSED_HEARTBEATS_MAX: f64 = 2.5;
/// The length of each follower's turn: enough for an election on a busy machine, including syncing two votes to disk. A
/// slower election may overlap with the next follower's turn.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(40);
/// The offsets within its turn at which a follower campaigns. The other followers may detect the exit slightly later
/// and reject the first pre-vote, which is harmless.
const CAMPAIGN_OFFSETS: [Duration; 2] = [Duration::from_millis(3), Duration::from_millis(15)];
/// The part of the round trip that `CAMPAIGN_STAGGER` and `CAMPAIGN_OFFSETS` already cover. Only the excess lengthens a
/// turn. Probes take a few ms on any busy machine, and counting that time delayed failover by 4 ms in a single-machine
/// cluster.
const ROUND_TRIP_ALLOWANCE: Duration = Duration::from_millis(10);
/// The maximum number of unapplied entries with which a follower campaigns early. Above it, the follower leaves the
/// election to the others or to the election timeout, because a new leader accepts no commands until it has caught up.
const APPLY_LAG_MAX: u64 = 1_000;
/// After this many turns per follower, the normal election timeout takes over.
const CAMPAIGN_ROUNDS_MAX: u32 = 6;
/// A follower can do better than the leader only if its own delay is this many times shorter than the leader's stall.
/// With equally slow disks, a commit takes up to two syncs.
const SPEEDUP_MIN: u32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailoverEvent {
    Tick,
    /// An append stream from the leader has failed.
    StreamBroken,
    /// The leader has exited or stepped down.
    LeaderGone,
    /// A leader without a quorum has sent an append. That renews its lease, but does not count as contact.
    LeaderAlone,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum FailoverAction {
    /// Check whether the leader's host refuses connections.
    ProbeLeader {
        probes_max: u32,
    },
    /// Revoke the leader lease, and start a pre-vote at each of these times from now.
    Campaign(Vec<Duration>),
    StepDown(Symptom),
    TransferTo(RaftId),
    /// Stop this node, because its disk hangs.
    Exit,
}

/// Why a leader steps down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Symptom {
    Unreachable,
    StalledLog,
    HungDisk,
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable => write!(f, "a majority of the nodes cannot reach this node: {LINK_REMEDY}"),
            Self::StalledLog => write!(f, "it commits no entries, although the other nodes are healthy: {LINK_REMEDY}"),
            Self::HungDisk => write!(f, "its disk does not complete writes: {DISK_REMEDY}"),
        }
    }
}

/// The input of a decision.
struct FailoverView<'a> {
    /// The monotonic time.
    now: Duration,
    id: RaftId,
    /// The leader according to this node's vote, even if it is silent.
    leader: Option<RaftId>,
    /// The current term, if this node is the leader and has a quorum.
    led_term: Option<u64>,
    voter_sets: Vec<BTreeSet<RaftId>>,
    own: Progress,
    /// The recent reports of other nodes. Older builds send none, so they never cause a step-down.
    peers: BTreeMap<RaftId, Progress>,
    leader_contact_age: Option<Duration>,
    apply_lag: u64,
    /// This node's leader priority, or `None` after a manual transfer.
    priority: Option<u32>,
    links: &'a Links,
    heartbeat: Duration,
    round_trip: Duration,
    limits: StallLimits,
}

impl FailoverView<'_> {
    /// Returns the other voters whose report satisfies `include`, if they could serve without this node.
    fn quorum_of_peers(&self, include: impl Fn(&Progress) -> bool) -> Option<Reports<'_>> {
        let is_voter = |id| self.voter_sets.iter().any(|voters| voters.contains(id));
        let peers = self.peers.iter().filter(|(id, report)| is_voter(*id) && include(report));
        let peers = peers.map(|(id, report)| (*id, Some(report))).collect();
        spare_voters(&self.voter_sets, &peers).map(|_| peers)
    }

    /// Returns for how long a quorum of the followers has received no response from this leader.
    fn unreachable_time(&self) -> Duration {
        let stalls = self.peers.values().map(|report| report.leader_stall).filter(|stall| !stall.is_zero());
        let shared = stalls.filter(|stall| self.quorum_of_peers(|report| report.leader_stall >= *stall).is_some());
        shared.max().unwrap_or_default()
    }
}

/// Returns whether the leader lease would have expired, had no leader without a quorum renewed it. Such a leader may
/// receive nothing, and so cannot decide to step down.
fn is_lease_void(leader_contact_age: Option<Duration>, limits: StallLimits) -> bool {
    leader_contact_age.is_some_and(|age| age >= limits.report_age)
}

/// Times are monotonic.
#[derive(Debug, Default)]
struct Failover {
    /// The term that this node leads, and since when it has done so without an interruption.
    term_start: Option<(u64, Duration)>,
    /// The term and time of the last step-down.
    last_step_down: Option<(u64, Duration)>,
    step_downs: LeadershipBackoff,
    /// Its delay is how long this node must have led, and a preferred voter must have been healthy, before a transfer.
    transfers: LeadershipBackoff,
    last_probe_at: Duration,
}

impl Failover {
    fn decide(&mut self, event: FailoverEvent, view: &FailoverView<'_>) -> Option<FailoverAction> {
        let started = |term| self.term_start.filter(|(led, _)| *led == term).unwrap_or((term, view.now));
        self.term_start = view.led_term.map(started);
        // If the disks of a majority hang, an exit would only keep the cluster down after they have recovered.
        if view.own.disk_stall >= view.limits.fatal
            && view.quorum_of_peers(|report| report.local_delay() < view.limits.failed).is_some()
        {
            return Some(FailoverAction::Exit);
        }
        if let Some((term, since)) = self.term_start {
            let led_for = view.now.saturating_sub(since);
            let action = self.step_down(view, term, led_for).or_else(|| self.transfer(view, led_for))?;
            self.term_start = None;
            return Some(action);
        }
        let leader = view.leader.filter(|leader| *leader != view.id)?;
        let silence = view.leader_contact_age.unwrap_or_default().min(view.now.saturating_sub(self.last_probe_at));
        let probes_max = match event {
            FailoverEvent::LeaderGone => return Some(FailoverAction::Campaign(self.campaign_times(view, leader))),
            FailoverEvent::LeaderAlone => {
                let is_void = is_lease_void(view.leader_contact_age, view.limits);
                return is_void.then(|| FailoverAction::Campaign(self.campaign_times(view, leader)));
            }
            FailoverEvent::StreamBroken => PROBES_MAX,
            FailoverEvent::Tick if silence >= view.heartbeat.mul_f64(MISSED_HEARTBEATS_MAX) => 1,
            FailoverEvent::Tick => return None,
        };
        self.last_probe_at = view.now;
        Some(FailoverAction::ProbeLeader { probes_max })
    }

    fn is_backing_off(&self, view: &FailoverView<'_>) -> bool {
        self.step_downs.is_active(view.now)
    }

    /// A node that is backing off campaigns only after the others have had time to win.
    fn may_campaign(&self, view: &FailoverView<'_>) -> bool {
        self.last_step_down.filter(|_| self.is_backing_off(view)).is_none_or(|(_, at)| {
            view.leader_contact_age.unwrap_or(Duration::MAX).min(view.now.saturating_sub(at)) >= view.limits.failed
        })
    }

    fn step_down(&mut self, view: &FailoverView<'_>, term: u64, led_for: Duration) -> Option<FailoverAction> {
        if self.is_backing_off(view) && self.last_step_down.is_some_and(|(last, _)| last == term) {
            return None;
        }
        let symptoms = [
            // A report may still be about the previous leader.
            (Symptom::Unreachable, view.unreachable_time().min(led_for), view.limits.failed),
            (Symptom::StalledLog, view.own.log_stall, view.limits.failed),
            // The followers' disks are enough to commit, so this is less urgent.
            (Symptom::HungDisk, view.own.disk_stall, view.limits.sustained),
        ];
        let (symptom, ..) = symptoms.into_iter().filter(|(_, stall, limit)| stall >= limit).find(|(_, stall, _)| {
            let is_faster =
                |report: &Progress| !report.lacks_resources() && report.local_delay() * SPEEDUP_MIN <= *stall;
            view.quorum_of_peers(is_faster).is_some_and(|faster| {
                // If all of them have just failed as the leader too, the cause is probably the load.
                *stall >= view.limits.sustained || faster.values().flatten().any(|report| !report.is_backing_off)
            })
        })?;
        self.step_downs.record_use(view.now);
        self.last_step_down = Some((term, view.now));
        Some(FailoverAction::StepDown(symptom))
    }

    /// Failed transfers also increase the delay.
    fn transfer(&mut self, view: &FailoverView<'_>, led_for: Duration) -> Option<FailoverAction> {
        let delay = Some(self.transfers.delay(view.now)).filter(|delay| led_for >= *delay)?;
        let (priority, preferred) = view.links.leader_candidates(view.now - delay).into_iter().max()?;
        (priority > view.priority?).then(|| {
            self.transfers.record_use(view.now);
            FailoverAction::TransferTo(preferred)
        })
    }

    /// All followers lose the leader at the same moment. If two campaigned concurrently, they could split the vote and
    /// have to wait for an election timeout after all, so they take turns in the order of their ids.
    fn campaign_times(&self, view: &FailoverView<'_>, old_leader: RaftId) -> Vec<Duration> {
        if view.apply_lag > APPLY_LAG_MAX || !self.may_campaign(view) {
            return Vec::new();
        }
        // A turn must fit two pre-votes and a vote. Starting the second pre-vote any earlier would cancel the first.
        let round_trip = view.round_trip.saturating_sub(ROUND_TRIP_ALLOWANCE);
        let turn = CAMPAIGN_STAGGER + 3 * round_trip;
        let offsets = [CAMPAIGN_OFFSETS[0], CAMPAIGN_OFFSETS[1] + round_trip * 5 / 4];
        let followers: BTreeSet<_> = view.voter_sets.iter().flatten().filter(|id| **id != old_leader).collect();
        let turns = (0..CAMPAIGN_ROUNDS_MAX).flat_map(|_| &followers).zip(0..).filter(|(id, _)| ***id == view.id);
        turns.flat_map(|(_, number)| offsets.map(|offset| turn * number + offset)).collect()
    }
}
