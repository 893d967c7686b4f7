//! Measures the stalls of this node's disk, log, links and process from a series of samples. It performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_platform::descriptors::Supply;

use super::limits::{Limits, SAMPLE_INTERVAL};
use crate::raft::stance::StuckReason;
use crate::types::{LogId, RaftId, Vote};

/// Under load, an echo queues behind forwarded commands, whose responses then prove the link. The echoes after a
/// failure use new connections, so if this many have failed, that queue is not the cause.
const EXCUSED_ECHOES_MAX: u32 = 2;

/// What a node reads about itself every [`SAMPLE_INTERVAL`].
#[derive(Debug, Clone)]
pub(super) struct Sample {
    /// The monotonic time.
    pub(super) now: Duration,
    pub(super) id: RaftId,
    /// The vote that is on disk.
    pub(super) vote: Vote,
    /// The leader according to that vote, even if it is silent.
    pub(super) leader: Option<RaftId>,
    /// Whether this node is the leader and has a quorum.
    pub(super) is_leader: bool,
    pub(super) members: BTreeSet<RaftId>,
    /// The time since the last message from a leader. One that reports the loss of its quorum does not count.
    pub(super) leader_contact_age: Option<Duration>,
    /// What the leader reported in its last append.
    pub(super) stuck: Option<StuckReason>,
    /// The last entry that this node has received. It may not be on disk yet.
    pub(super) last_log: Option<LogId>,
    /// The last index that is on disk.
    pub(super) stored_index: u64,
    /// The highest index that is known to be committed. This node may not have that entry.
    pub(super) commit_index: u64,
    /// The last committed index up to which this node's log is known to match the leader's.
    pub(super) applicable_index: u64,
    pub(super) applied_index: u64,
    /// The number of the sync that is running, if any.
    pub(super) running_sync: Option<u64>,
    /// Grows with the leader's responses to forwarded commands.
    pub(super) forwarded_index: u64,
    /// The supply of file descriptors for a few more clients.
    pub(super) descriptors: Supply,
    pub(super) is_at_connection_limit: bool,
    pub(super) election_max: Duration,
    pub(super) limits: Limits,
}

impl Sample {
    pub(super) fn term(&self) -> u64 {
        self.vote.leader_id.term.election_count()
    }

    /// Returns whether another node has won this term. A candidate has no leader lease that could be void.
    pub(super) fn is_follower(&self) -> bool {
        self.vote.committed && self.vote.leader_id.node_id != self.id
    }
}

/// The stalls that decide whether the leader lease is void.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stalls {
    /// How long the current sync has been running.
    pub(super) disk: Duration,
    /// How long no entry has been applied, although one could be.
    pub(super) log: Duration,
    /// How long the leader's heartbeats have arrived without a new entry on disk or a part of a snapshot.
    pub(super) appends: Duration,
    /// How long the leader has not responded to this node, although its appends arrive.
    pub(super) leader: Duration,
    pub(super) has_heartbeats: bool,
}

#[derive(Debug, Default)]
pub(super) struct StallTimers {
    pub(super) disk: StallTimer,
    pub(super) log: StallTimer,
    pub(super) appends: StallTimer,
    pub(super) descriptors: StallTimer,
    /// How much longer the node counts as rejecting clients. Otherwise, each connection that closes and is replaced
    /// would make it healthy for a moment.
    pub(super) rejects_clients_for: Duration,
    pub(super) links: BTreeMap<RaftId, EchoState>,
    /// See [`Stalls::leader`].
    pub(super) leader_stall: Duration,
    pub(super) lacks_cpu: bool,
    /// Runs from the leader's last response to a forwarded command.
    forwarding: StallTimer,
    /// Runs while an echo to the leader is pending, and its appends still arrive.
    leader_echoes: StallTimer,
    pauses: PauseHistory,
}

impl StallTimers {
    pub(super) fn step(&mut self, sample: &Sample) -> Stalls {
        let (limits, term) = (sample.limits, sample.term());
        // The heartbeats that arrived during a pause of this process may not have been read yet.
        let lateness = self.pauses.lateness(sample.now);
        let silence = sample.leader_contact_age.map_or(Duration::MAX, |age| age.saturating_sub(lateness));
        let has_heartbeats = silence <= limits.heartbeat_gap();
        self.lacks_cpu = self.pauses.sample(sample.now, sample.election_max);
        self.descriptors.sample((sample.descriptors == Supply::Exhausted).then_some((0, 0)));
        self.rejects_clients_for = if sample.descriptors == Supply::Ample && !sample.is_at_connection_limit {
            self.rejects_clients_for.saturating_sub(SAMPLE_INTERVAL)
        } else {
            limits.descriptor_shortage()
        };
        self.disk.sample(sample.running_sync.map(|number| (number, 0)));
        // A leader is responsible for all of its entries. A follower cannot apply a committed entry until the leader
        // has confirmed that their logs match. That wait is the leader's stall, and must not count against the
        // follower.
        let last_index = sample.last_log.map_or(0, |last| last.index);
        let target = if sample.is_leader { last_index } else { sample.applicable_index };
        self.log.sample((sample.applied_index < target).then_some((sample.applied_index, term)));
        self.appends.sample(has_heartbeats.then_some((sample.stored_index, term)));
        self.sample_links(sample, silence);
        let (disk, log, appends) = (self.disk.stall, self.log.stall, self.appends.stall);
        Stalls { disk, log, appends, leader: self.leader_stall, has_heartbeats }
    }

    /// `silence` is the time since the last message from the leader.
    fn sample_links(&mut self, sample: &Sample, silence: Duration) {
        self.links.retain(|peer, _| sample.members.contains(peer));
        self.forwarding.sample(Some((sample.forwarded_index, 0)));
        for (peer, link) in &mut self.links {
            link.sample((sample.leader == Some(*peer)).then_some(self.forwarding.stall));
        }
        // The leader's stall restarts with each term, and after a silence. A link may have been down for minutes when
        // its peer is elected or returns, and the lease must not be void before the first new echo has had its time.
        //
        // The silence must be longer than a gap in the heartbeats. Their connection may stall while a small entry every
        // 750 ms still arrives on another, which is enough to keep openraft's election timeout from expiring.
        let is_heard = silence < sample.limits.leader_silence();
        let link = sample.leader.and_then(|leader| self.links.get(&leader)).filter(|_| is_heard);
        self.leader_echoes.sample(link.and_then(|link| link.echoes.position).map(|(count, _)| (count, sample.term())));
        self.leader_stall = link.map_or(Duration::ZERO, |link| link.timer.stall.min(self.leader_echoes.stall));
    }

    /// Returns the peers that respond to echoes. One that has never responded is not reached either.
    pub(super) fn reachable_peers(&self, limits: Limits) -> BTreeSet<RaftId> {
        let is_reached = |link: &EchoState| link.response_count > 0 && link.timer.stall < limits.link_failure();
        self.links.iter().filter(|(_, link)| is_reached(link)).map(|(peer, _)| *peer).collect()
    }
}

/// Counts samples instead of reading a clock, so that a pause of this process does not look like a stall.
#[derive(Debug, Default)]
pub(super) struct StallTimer {
    position: Option<(u64, u64)>,
    pub(super) stall: Duration,
    is_logged: bool,
}

impl StallTimer {
    /// `position` changes whenever work completes, and is `None` if none is pending. Its second part is the term if a
    /// new leader starts afresh, and otherwise 0.
    pub(super) fn sample(&mut self, position: Option<(u64, u64)>) {
        let is_stalled = position.is_some() && position == self.position;
        self.stall = if is_stalled { self.stall + SAMPLE_INTERVAL } else { Duration::ZERO };
        self.position = position;
    }

    /// Returns `Some(true)` once when the stall reaches `limit`, and `Some(false)` once when it has ended.
    pub(super) fn take_change(&mut self, limit: Duration) -> Option<bool> {
        let is_stalled = self.stall >= limit || self.is_logged && !self.stall.is_zero();
        (std::mem::replace(&mut self.is_logged, is_stalled) != is_stalled).then_some(is_stalled)
    }
}

/// The echoes to one peer.
#[derive(Debug, Default)]
pub(super) struct EchoState {
    response_count: u64,
    /// The number of echoes that have been sent since the last response.
    pending_count: u32,
    /// Runs from the first of those.
    echoes: StallTimer,
    /// The stall of the link. It is that of `echoes`, unless responses to forwarded commands shorten it.
    pub(super) timer: StallTimer,
}

impl EchoState {
    /// Returns the number of responses so far.
    pub(super) fn record_request(&mut self) -> u64 {
        self.pending_count = self.pending_count.saturating_add(1);
        self.response_count
    }

    pub(super) fn record_response(&mut self) {
        (self.response_count, self.pending_count) = (self.response_count + 1, 0);
        self.sample(None);
        invariant!(self.timer.stall.is_zero(), "a response ends the stall of its link");
    }

    /// `forwarding_stall` is the time since the peer responded to a forwarded command, if it is the leader.
    fn sample(&mut self, forwarding_stall: Option<Duration>) {
        self.echoes.sample((self.pending_count > 0).then_some((self.response_count, 0)));
        let excuse = forwarding_stall.filter(|_| self.pending_count <= EXCUSED_ECHOES_MAX);
        self.timer.stall = self.echoes.stall.min(excuse.unwrap_or(Duration::MAX));
    }
}

/// Adds up the pauses between samples, and forgets them at a tenth of the speed of time. A starved node responds at
/// some moments, so a single observation would often find it healthy. Only health uses the result.
#[derive(Debug, Default)]
struct PauseHistory {
    last_sample_at: Option<Duration>,
    total: Duration,
}

impl PauseHistory {
    /// Returns by how much a sample at `now` is late.
    fn lateness(&self, now: Duration) -> Duration {
        self.last_sample_at.map_or(Duration::ZERO, |last| now.saturating_sub(last + SAMPLE_INTERVAL))
    }

    /// Returns whether the process is starved. One pause is never enough, however long it is.
    fn sample(&mut self, now: Duration, election_max: Duration) -> bool {
        // The round trip is left out, because the pauses inflate it.
        let limits = Limits::new(election_max, Duration::ZERO);
        let (elapsed, weight_max) =
            (now.saturating_sub(self.last_sample_at.replace(now).unwrap_or(now)), limits.pause_weight_max());
        self.total = if elapsed >= SAMPLE_INTERVAL + limits.pause_min() {
            (self.total + elapsed.min(weight_max)).min(weight_max * 4)
        } else {
            self.total.saturating_sub(elapsed / 10)
        };
        self.total >= weight_max * 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_pauses_count_as_starvation_until_they_are_forgotten() {
        let (mut pauses, mut now) = (PauseHistory::default(), Duration::ZERO);
        for (count, gap_ms, expected) in
            [(99, 250, false), (1, 60_000, false), (6, 400, true), (70, 100, true), (20, 100, false)]
        {
            let mut is_starved = false;
            for _ in 0..count {
                now += Duration::from_millis(gap_ms);
                is_starved = pauses.sample(now, Duration::from_millis(400));
            }
            assert_eq!(is_starved, expected, "{count} gaps of {gap_ms} ms");
        }
    }

    #[test]
    fn forwarded_commands_excuse_only_the_first_two_echoes() {
        let just_now = Some(Duration::ZERO);
        for (pending_count, forwarding_stall, samples) in
            [(0, None, 0), (1, None, 9), (2, just_now, 0), (2, Some(4 * SAMPLE_INTERVAL), 4), (3, just_now, 9)]
        {
            let mut link = EchoState { pending_count, ..EchoState::default() };
            (0..10).for_each(|_| link.sample(forwarding_stall));
            assert_eq!(link.timer.stall, samples * SAMPLE_INTERVAL, "{pending_count} echoes, {forwarding_stall:?}");
        }
    }

    #[test]
    fn only_pending_work_without_progress_is_a_stall() {
        let mut timer = StallTimer::default();
        for (position, samples, change) in [
            (None, 0, None),
            (None, 0, None),
            (Some(1), 0, None),
            (Some(1), 1, None),
            (Some(2), 0, None),
            (Some(2), 1, None),
            (Some(2), 2, Some(true)),
            (Some(2), 3, None),
            (None, 0, Some(false)),
        ] {
            timer.sample(position.map(|position| (position, 0)));
            assert_eq!((timer.take_change(2 * SAMPLE_INTERVAL), timer.stall), (change, samples * SAMPLE_INTERVAL));
        }
    }
}
