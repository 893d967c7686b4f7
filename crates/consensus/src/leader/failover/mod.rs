//! Decides when leadership changes, apart from Raft's election timeout (RULES.md, M70, M121, M122).
//!
//! [`Failover::decide`] is synchronous, and [`driver`] does its I/O. There are three causes:
//!
//! - **The leader's process has exited.** A follower probes the leader's port when its stream breaks, and after missed
//!   heartbeats, because a new leader may exit before it opens a stream. A refused connection proves the exit.
//! - **The leader cannot serve, although its heartbeats arrive.** The responses to those heartbeats carry the
//!   followers' progress, so the leader itself decides to step down. No single follower can depose it. If the leader
//!   misses those responses, a follower that cannot reach it campaigns in place of a candidate with a shorter log.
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

use self::backoff::{DELAY_MAX, LeadershipBackoff};
use crate::leader::assessment::{Assessment, Baseline, Voters};
use crate::leader::health::{DISK_REMEDY, LINK_REMEDY};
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
/// The maximum number of unapplied entries with which a follower campaigns early. Above it, the follower leaves the
/// election to the others or to the election timeout, because a new leader accepts no commands until it has caught up.
const APPLY_LAG_MAX: u64 = 1_000;
/// After this many turns per follower, the normal election timeout takes over.
const CAMPAIGN_ROUNDS_MAX: u32 = 6;
/// A follower can do better than the leader only if its own delay is this many times shorter than the leader's stall.
/// With equally slow disks, a commit takes up to two syncs.
const SPEEDUP_MIN: u32 = 4;
/// A recovered leader ignores a step-down delay of up to this many stall limits: two doublings, and a margin for a
/// changing round trip. Ignoring longer ones would allow endless step-downs if load stalls every leader in turn.
const WAIVED_DELAY_MAX: u32 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailoverEvent {
    Tick,
    /// An append stream from the leader has failed.
    StreamBroken,
    /// The leader has exited or stepped down.
    LeaderGone,
    /// A leader without a quorum has sent an append. That renews its lease, but does not count as contact.
    LeaderAlone,
    /// A node whose log is shorter than this node's has sent a pre-vote request.
    CandidateLags,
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
    peers: BTreeMap<RaftId, Evidence>,
    catch_up_index: u64,
    last_log_index: u64,
    leader_contact_age: Option<Duration>,
    apply_lag: u64,
    may_step_down: bool,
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

    /// Assesses the voters other than this node.
    fn assess_peers(&self, catch_up_timeout: Duration) -> Voters {
        // While nothing is committed, every entry that a follower still receives brings the next commit closer.
        let index = if self.own.log_stall >= self.limits.failed { self.last_log_index } else { self.catch_up_index };
        let baseline = Baseline { index, catch_up_timeout, limits: self.limits };
        Voters::assess(self.voter_sets.clone(), self.peers.clone(), baseline)
    }

    /// Assesses the voters, including this node.
    fn assess_all(&self) -> Voters {
        let mut voters = self.assess_peers(self.limits.failed);
        voters.assessed.insert(self.id, Assessment::new(self.own.clone().into(), Baseline::new(0, self.limits)));
        voters
    }
}

/// Returns for how long a quorum of the followers has received no response from the leader.
fn unreachable_time(followers: &Voters) -> Duration {
    let stall = |voter: &Assessment| voter.report.as_ref().map_or(Duration::ZERO, |report| report.leader_stall);
    let is_shared = |time: &Duration| followers.spare(|_, voter| stall(voter) >= *time).is_some();
    followers.assessed.values().map(stall).filter(|time| !time.is_zero()).filter(is_shared).max().unwrap_or_default()
}

/// Returns whether the leader lease would have expired, had no leader without a quorum renewed it. Such a leader may
/// receive nothing, and so cannot decide to step down.
fn is_lease_void(leader_contact_age: Option<Duration>, limits: StallLimits) -> bool {
    leader_contact_age.is_some_and(|age| age >= limits.report_age)
}

/// Returns whether this follower should campaign in place of a candidate that it must reject. The appends of a leader
/// that it cannot reach would otherwise reset its election timeout, and only nodes that cannot win would ever campaign.
fn should_replace_candidate(view: &FailoverView<'_>) -> bool {
    if view.own.leader_stall < view.limits.failed {
        return false;
    }
    let voters = view.assess_all();
    let unlinked: BTreeSet<_> = voters.unlinked_peers(view.id).collect();
    voters.assessed[&view.id].is_working()
        && voters.has_quorum(|id, voter| !unlinked.contains(&id) && voter.works_or_only_lags())
}

/// A period in which this node leads without an interruption.
#[derive(Debug, Default)]
struct Tenure {
    term: u64,
    since: Duration,
    /// The last log index at its start.
    start_index: u64,
    /// Whether all voters have been working, with that index applied. Earlier step-downs have then helped.
    has_recovered: bool,
}

impl Tenure {
    fn record(&mut self, view: &FailoverView<'_>) {
        let own = &view.own;
        let is_current = own.durable_index >= self.start_index && own.log_stall.is_zero() && own.disk_stall.is_zero();
        self.has_recovered = self.has_recovered || is_current && view.assess_all().are_all_working();
    }
}

/// Times are monotonic.
#[derive(Debug, Default)]
struct Failover {
    tenure: Option<Tenure>,
    /// The time of the last step-down, and how long a stall must last before the next one.
    last_step_down: Option<(Duration, Duration)>,
    /// For how many samples the other voters could have served during the current stall of the disk.
    dispensable_samples: u32,
    step_downs: LeadershipBackoff,
    /// Its delay is how long this node must have led, and a preferred voter must have been healthy, before a transfer.
    transfers: LeadershipBackoff,
    last_probe_at: Duration,
}

impl Failover {
    fn decide(&mut self, event: FailoverEvent, view: &FailoverView<'_>) -> Option<FailoverAction> {
        let previous = self.tenure.take().filter(|tenure| Some(tenure.term) == view.led_term);
        if let Some(term) = view.led_term {
            let (since, start_index) = (view.now, view.last_log_index);
            let mut tenure = previous.unwrap_or(Tenure { term, since, start_index, has_recovered: false });
            tenure.record(view);
            let led_for = view.now.saturating_sub(tenure.since);
            let action = view.may_step_down.then(|| self.step_down(view, led_for, tenure.has_recovered)).flatten();
            let action = action.or_else(|| self.transfer(view, led_for));
            self.tenure = action.is_none().then_some(tenure);
            return action;
        }
        let leader = view.leader.filter(|leader| *leader != view.id)?;
        let silence = view.leader_contact_age.unwrap_or_default().min(view.now.saturating_sub(self.last_probe_at));
        let probes_max = match event {
            FailoverEvent::LeaderGone => return Some(FailoverAction::Campaign(self.campaign_times(view, leader))),
            FailoverEvent::LeaderAlone => {
                let is_void = is_lease_void(view.leader_contact_age, view.limits);
                return is_void.then(|| FailoverAction::Campaign(self.campaign_times(view, leader)));
            }
            FailoverEvent::CandidateLags => {
                // One turn is enough: the candidate keeps asking, and the reason is checked again each time.
                let turn = || self.campaign_times(view, leader).into_iter().take(CAMPAIGN_OFFSETS.len()).collect();
                return should_replace_candidate(view).then(|| FailoverAction::Campaign(turn()));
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

    /// A node that is backing off campaigns only after the others have had time to win. A leader that does not respond
    /// gets twice that time, because it may still step down.
    fn may_campaign(&self, view: &FailoverView<'_>) -> bool {
        self.last_step_down.filter(|_| self.is_backing_off(view)).is_none_or(|(at, _)| {
            let without_leader = view.leader_contact_age.unwrap_or(Duration::MAX).max(view.own.leader_stall / 2);
            without_leader.min(view.now.saturating_sub(at)) >= view.limits.failed
        })
    }

    /// Call this once per sample. Only time in which the others can serve counts: if the disks of a majority hang, an
    /// exit would only keep the cluster down after they have recovered.
    fn should_exit(&mut self, view: &FailoverView<'_>) -> bool {
        if view.own.disk_stall.is_zero() {
            self.dispensable_samples = 0;
        } else if view.assess_peers(view.limits.failed).spare(|_, voter| voter.delay <= view.limits.failed).is_some() {
            self.dispensable_samples += 1;
        }
        SAMPLE_INTERVAL * self.dispensable_samples >= view.limits.fatal
    }

    /// Returns how long a stall must last before the next step-down, because this node has just stepped down. If no
    /// leader has needed to soon after that delay, the step-down has helped. See also [`WAIVED_DELAY_MAX`].
    fn step_down_delay(&self, view: &FailoverView<'_>) -> Duration {
        let is_recent = |(at, delay): &(Duration, Duration)| view.now < *at + *delay + 2 * view.limits.sustained;
        self.last_step_down.filter(is_recent).map_or(Duration::ZERO, |(_, delay)| delay)
    }

    fn step_down(&mut self, view: &FailoverView<'_>, led_for: Duration, has_recovered: bool) -> Option<FailoverAction> {
        let delays = view.peers.values().filter_map(|peer| Some(peer.report.as_ref()?.step_down_delay));
        let doubled = delays.fold(self.step_down_delay(view), Duration::max).max(view.limits.failed);
        let is_waived = has_recovered && doubled <= view.limits.failed * WAIVED_DELAY_MAX;
        let delay = if is_waived { view.limits.failed } else { doubled };
        let others = view.assess_peers(delay);
        let symptoms = [
            (Symptom::Unreachable, unreachable_time(&others), delay),
            (Symptom::StalledLog, view.own.log_stall, delay),
            // The followers' disks are enough to commit, so this is less urgent.
            (Symptom::HungDisk, view.own.disk_stall, delay.max(view.limits.sustained)),
        ];
        let (symptom, ..) = symptoms.into_iter().find(|(_, stall, limit)| {
            // A report may still be about the previous leader, and a step-down may have found no successor.
            let stall = led_for.min(*stall);
            stall >= *limit && others.spare(|_, voter| voter.delay <= stall / SPEEDUP_MIN).is_some()
        })?;
        self.step_downs.record_use(view.now);
        self.last_step_down = Some((view.now, (doubled * 2).min(DELAY_MAX)));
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
