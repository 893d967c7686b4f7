//! Decides whether a follower treats the leader lease as void (RULES.md, M121).
//!
//! In plain Raft, heartbeats alone prevent an election. They are small, need no disk, and use connections that the
//! leader opened, so they keep arriving from a leader that cannot serve. A follower voids the lease if that leader
//! does not serve it. It then challenges the leader and supports the challenges of others.
//!
//! Each follower judges only by its own state and its own link. One that is wrong does no harm, because the leader is
//! replaced only if a majority has voided the lease. With three nodes, that means both followers.

use std::time::Duration;

use super::disk::Disk;
use super::limits::{Limits, SAMPLE_INTERVAL};
use super::stalls::{Sample, Stalls};
use crate::raft::stance::{StuckReason, VoidLease};

#[derive(Debug, Default)]
pub(super) struct LeaderLease {
    idle: IdleTimer,
    void: Option<VoidLease>,
}

impl LeaderLease {
    /// Call this once per sample. Returns since when the lease has been void, if it is. That is the case if
    ///
    /// - the leader does not respond to this node, for example because its ports are closed. It may commit for its own
    ///   clients, but this node's clients would wait forever. Or
    /// - the leader is stuck, and this node has been idle, so the leader is not waiting for it.
    ///
    /// Neither counts while this node is catching up. The verdict is not final: once neither applies, the lease is
    /// valid again.
    pub(super) fn step(&mut self, sample: &Sample, stalls: Stalls) -> Option<VoidLease> {
        let (limits, vote) = (sample.limits, sample.vote);
        let is_catching_up = is_catching_up(sample, stalls);
        // If the disks of all nodes are slow, the leader is stuck for a part of every commit. Its followers are storing
        // that entry meanwhile, and a new leader would have to wait for them just the same.
        let is_storing = !stalls.disk.is_zero() && sample.last_log.is_some_and(|last| sample.stored_index < last.index);
        let is_applying = !stalls.log.is_zero();
        self.idle.step(sample.stuck, is_catching_up || is_storing || is_applying, sample.term(), limits);

        let is_unresponsive = stalls.leader >= limits.link_failure();
        let is_void = sample.is_follower() && !is_catching_up && (is_unresponsive || self.idle.has_expired(limits));
        let earlier = self.void.filter(|void| void.vote == vote);
        self.void = is_void.then(|| earlier.unwrap_or(VoidLease { vote, since: sample.now }));
        invariant!(self.void.is_none_or(|void| void.since <= sample.now), "a lease has been void since the past");
        self.void
    }
}

/// Returns whether this node lacks entries that the leader needs it to have, and is receiving them.
///
/// Consider five nodes, of which one is dead and two receive a snapshot over a slow link. The leader is stuck until one
/// of those has finished, and echoes may queue behind the transfer. A new leader would start the transfer again, get
/// stuck in turn, and so on forever. So these two keep the lease, and the remaining follower finds no majority.
///
/// The catch-up must advance. Otherwise a lagging follower would protect a leader whose large packets are all lost.
fn is_catching_up(sample: &Sample, stalls: Stalls) -> bool {
    // A stuck leader commits nothing, so its commit index does not show what it is waiting for.
    let needed = sample.commit_index.max(sample.stuck.and_then(StuckReason::last_index).unwrap_or(0));
    // Before the first entry of this leader has arrived, the length of the log means nothing.
    let is_lagging = sample.last_log.is_none_or(|last| last.leader_id != sample.vote.leader_id || last.index < needed);
    let has_advanced = stalls.appends < sample.limits.catch_up_pause(stalls.leader >= sample.limits.link_failure());
    stalls.has_heartbeats && is_lagging && has_advanced
}

/// Returns whether this node cannot serve as a follower. It then reports no leader, so that its clients move to another
/// node. That is the only remedy if the other followers keep the leader.
pub(super) fn cannot_follow(stalls: Stalls, limits: Limits) -> bool {
    stalls.leader >= limits.link_failure() || stalls.disk >= Disk::lasting_stall(limits)
}

/// Measures for how long this node has had nothing to receive, store or apply under a stuck leader.
#[derive(Debug, Default)]
struct IdleTimer {
    term: u64,
    idle_time: Option<Duration>,
    /// `None` while the leader reports that it commits nothing despite its quorum.
    time_since_stall: Option<Duration>,
}

impl IdleTimer {
    /// Stalls that follow each other add up. Otherwise a leader that needs its own very slow disk could commit just
    /// often enough to stay, but too rarely for any client. A lost quorum does not add up, because a leader that has it
    /// back commits at its normal speed.
    fn step(&mut self, stuck: Option<StuckReason>, is_busy: bool, term: u64, limits: Limits) {
        let advance = |time: Option<Duration>| Some(time.map_or(Duration::ZERO, |time| time + SAMPLE_INTERVAL));
        let is_stalled = matches!(stuck, Some(StuckReason::NoCommit { .. }));
        self.time_since_stall = if is_stalled { None } else { advance(self.time_since_stall) };
        if std::mem::replace(&mut self.term, term) != term {
            self.idle_time = None;
        }
        self.idle_time = match stuck {
            _ if is_busy => None,
            Some(_) => advance(self.idle_time),
            None => self.idle_time.filter(|_| self.time_since_stall < Some(limits.leader_recovery())),
        };
    }

    fn has_expired(&self, limits: Limits) -> bool {
        self.idle_time >= Some(limits.idle_under_stuck_leader())
    }
}
