//! Decides when leadership changes, apart from Raft's election timeout (RULES.md, M70, M121, M122).
//!
//! [`Failover::decide`] is synchronous, and [`driver`] does its I/O. There are three causes:
//!
//! - **The leader's process has exited.** A follower probes the leader's port when its stream breaks, and after missed
//!   heartbeats, because a new leader may exit before it opens a stream. A refused connection proves the exit.
//! - **The leader's lease is void, although its heartbeats arrive.** The leader reports that it commits nothing, or it
//!   does not respond to the follower ([`crate::leader::stalls`]). It keeps working, and the followers' pre-vote shows
//!   whether a majority can do without it. Each node judges only by its own state and links.
//! - **The leader serves, but another voter should lead,** because that one has a higher `leader-priority` or the
//!   leader is sick. The leader transfers leadership. Priorities therefore never slow down an election.
//!
//! In the first two cases, a wrong decision is safe. The lease only prevents needless elections: reads and responses
//! are confirmed by a quorum, and each leader starts its own clock.

mod backoff;
pub(crate) mod driver;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::backoff::LeadershipBackoff;
use crate::leader::assessment::{Voters, is_quorum};
use crate::leader::stalls::SAMPLE_INTERVAL;
use crate::raft::progress::{Evidence, Progress, StallLimits};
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
/// The maximum number of unapplied entries with which a follower campaigns early. Above it, the follower first leaves
/// the election to the others, because a new leader accepts no commands until it has caught up.
const APPLY_LAG_MAX: u64 = 1_000;
/// After this many turns per follower, the normal election timeout takes over.
const CAMPAIGN_ROUNDS_MAX: u32 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailoverEvent {
    Tick,
    /// An append stream from the leader has failed.
    StreamBroken,
    /// The leader has exited, or runs an older build and has stepped down.
    LeaderGone,
    /// A tick at which the leader's lease is void.
    LeaseVoid,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum FailoverAction {
    /// Check whether the leader's host refuses connections.
    ProbeLeader { probes_max: u32 },
    /// Revoke the leader lease, and start a pre-vote at each of these times from now.
    Campaign(Vec<Duration>),
    /// Hold one pre-vote after this time, while the leader keeps appending.
    Challenge(Duration),
    /// Transfer leadership to this voter, which has a higher priority.
    TransferTo(RaftId),
    /// Leave leadership to the best follower, because this node is sick.
    Resign,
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
    peers: BTreeMap<RaftId, Evidence>,
    catch_up_index: u64,
    leader_contact_age: Option<Duration>,
    /// For how long the leader's lease has been void.
    void_time: Option<Duration>,
    apply_lag: u64,
    /// This node's leader priority, or `None` after a manual transfer.
    priority: Option<u32>,
    links: &'a Links,
    heartbeat: Duration,
    round_trip: Duration,
    limits: StallLimits,
}

impl FailoverView<'_> {
    /// Returns how long the last write of each responding voter took. A longer one than the limit was a stall.
    fn write_times(&self) -> Vec<Duration> {
        let peers = self.peers.iter().filter(|(id, _)| self.voter_sets.iter().any(|voters| voters.contains(id)));
        let reports = peers.filter_map(|(_, peer)| peer.report.as_ref()).chain([&self.own]);
        reports.map(|report| report.last_sync).filter(|time| *time < self.limits.sustained).collect()
    }

    /// Returns whether this node is the leader, and has stopped defending its lease. A follower waits for `report_age`
    /// before it acts on that, so a stall lasts for `failed` in all.
    fn is_yielding(&self) -> bool {
        self.led_term.is_some() && self.own.log_stall >= self.limits.failed - self.limits.report_age
    }

    /// Returns whether a quorum reports that it cannot reach this node.
    fn is_unreachable(&self) -> bool {
        let is_cut_off = |report: &Progress| !report.reachable_peers.contains(&self.id);
        let cut_off = self.peers.iter().filter(|(_, peer)| peer.report.as_ref().is_some_and(is_cut_off));
        is_quorum(&self.voter_sets, &cut_off.map(|(id, _)| *id).collect())
    }

    /// Returns whether the other voters could serve without this node. A wrong no leaves the cluster as it is.
    fn is_dispensable(&self) -> bool {
        let others = Voters::assess(self.voter_sets.clone(), self.peers.clone(), self.catch_up_index, self.limits);
        others.spare(|_, voter| voter.can_commit()).is_some()
    }

    /// Returns whether this node supports a candidate's pre-vote, if the lease and the logs allow it.
    ///
    /// A node that receives no heartbeats campaigns all the time, so two of them would win every election in turn. A
    /// candidate that this node cannot reach therefore waits while the nodes that it does reach could elect another.
    fn supports(&self, candidate: RaftId) -> bool {
        let mut others = self.own.reachable_peers.clone();
        others.retain(|id| Some(*id) != self.leader);
        others.insert(self.id);
        let time_without_leader =
            self.leader_contact_age.unwrap_or(Duration::MAX).max(self.void_time.unwrap_or_default());
        let has_alternative = time_without_leader < 2 * self.limits.failed && is_quorum(&self.voter_sets, &others);
        !self.has_hung_disk() && (self.own.reachable_peers.contains(&candidate) || !has_alternative)
    }

    /// Such a node could not store a vote, so it stays out of pre-votes. A disk that is merely slow does not count.
    fn has_hung_disk(&self) -> bool {
        self.own.disk_stall >= self.limits.failed.max(2 * self.own.last_sync)
    }

    /// All followers lose the leader at the same moment. If two campaigned concurrently, they could split the vote and
    /// have to wait for an election timeout after all, so they take turns in the order of their ids.
    fn campaign_times(&self, old_leader: RaftId) -> Vec<Duration> {
        let is_early = self.void_time.unwrap_or_default() < self.limits.failed;
        if is_early && self.apply_lag > APPLY_LAG_MAX || self.has_hung_disk() {
            return Vec::new();
        }
        // A turn must fit two pre-votes and a vote. Starting the second pre-vote any earlier would cancel the first.
        let round_trip = self.round_trip.saturating_sub(ROUND_TRIP_ALLOWANCE);
        let turn = CAMPAIGN_STAGGER + 3 * round_trip;
        let offsets = [CAMPAIGN_OFFSETS[0], CAMPAIGN_OFFSETS[1] + round_trip * 5 / 4];
        let followers: BTreeSet<_> = self.voter_sets.iter().flatten().filter(|id| **id != old_leader).collect();
        let turns = (0..CAMPAIGN_ROUNDS_MAX).flat_map(|_| &followers).zip(0..).filter(|(id, _)| ***id == self.id);
        turns.flat_map(|(_, number)| offsets.map(|offset| turn * number + offset)).collect()
    }
}

/// Times are monotonic.
#[derive(Debug, Default)]
struct Failover {
    /// The term that this node leads, and since when it has led without attempting a transfer.
    tenure: Option<(u64, Duration)>,
    /// When this leader was last within reach of the other voters.
    reachable_at: Duration,
    was_failing: bool,
    /// For how many samples the other voters could have served during the current stall of the disk.
    dispensable_samples: u32,
    step_downs: LeadershipBackoff,
    /// Its delay is how long this node must have led, and a preferred voter must have been healthy, before a transfer.
    transfers: LeadershipBackoff,
    last_probe_at: Duration,
}

impl Failover {
    fn decide(&mut self, event: FailoverEvent, view: &FailoverView<'_>) -> Option<FailoverAction> {
        let previous = self.tenure.take().filter(|(term, _)| Some(*term) == view.led_term);
        if let Some(term) = view.led_term {
            let (_, since) = previous.unwrap_or((term, view.now));
            let led_for = view.now.saturating_sub(since);
            let action = self.resign(view, led_for).or_else(|| self.transfer(view, led_for));
            self.tenure = action.is_none().then_some((term, since));
            return action;
        }
        let leader = view.leader.filter(|leader| *leader != view.id)?;
        let silence = view.leader_contact_age.unwrap_or_default().min(view.now.saturating_sub(self.last_probe_at));
        let probes_max = match event {
            FailoverEvent::LeaderGone => return Some(FailoverAction::Campaign(view.campaign_times(leader))),
            FailoverEvent::LeaseVoid => {
                return view.campaign_times(leader).first().copied().map(FailoverAction::Challenge);
            }
            FailoverEvent::StreamBroken => PROBES_MAX,
            FailoverEvent::Tick if silence >= view.heartbeat.mul_f64(MISSED_HEARTBEATS_MAX) => 1,
            FailoverEvent::Tick => return None,
        };
        self.last_probe_at = view.now;
        Some(FailoverAction::ProbeLeader { probes_max })
    }

    /// Returns whether this node has just lost its leadership while it was sick. It then backs off: for a while,
    /// transfers of leadership avoid it.
    fn record_step_down(&mut self, view: &FailoverView<'_>) -> bool {
        let is_sick = || view.is_yielding() || view.is_unreachable() || view.own.disk_stall >= view.limits.failed;
        let is_failing = view.led_term.is_some() && is_sick();
        let has_stepped_down = std::mem::replace(&mut self.was_failing, is_failing) && view.led_term.is_none();
        if has_stepped_down {
            self.step_downs.record_use(view.now);
        }
        has_stepped_down
    }

    /// Call this once per sample. Only time in which the others can serve counts: if the disks of a majority hang, an
    /// exit would only keep the cluster down after they have recovered.
    fn should_exit(&mut self, view: &FailoverView<'_>) -> bool {
        if view.own.disk_stall.is_zero() {
            self.dispensable_samples = 0;
        } else if view.is_dispensable() {
            self.dispensable_samples += 1;
        }
        SAMPLE_INTERVAL * self.dispensable_samples >= view.limits.fatal
    }

    /// A leader may commit although its disk hangs or a majority cannot reach it. Followers cannot see the former, and
    /// those before 0.5.0 hold no challenge. The others first get the time to replace it.
    fn resign(&mut self, view: &FailoverView<'_>, led_for: Duration) -> Option<FailoverAction> {
        if !view.is_unreachable() {
            self.reachable_at = view.now;
        }
        let is_sick = led_for.min(view.own.disk_stall) >= view.limits.sustained
            || led_for.min(view.now.saturating_sub(self.reachable_at)) >= view.limits.failed;
        (is_sick && view.is_dispensable()).then_some(FailoverAction::Resign)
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
}
