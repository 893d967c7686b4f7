//! Measures stalls of this node's disk, log, links and process, and logs those that last.

use std::collections::BTreeMap;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;

use crate::leader::assessment::Voters;
use crate::leader::health::{CPU_REMEDY, ClusterHealth, DESCRIPTORS_REMEDY, DISK_REMEDY, LINK_REMEDY, SPACE_REMEDY};
use crate::leader::leadership::Leadership;
use crate::leader::yielding::{IdleTimer, YieldReason};
use crate::raft::membership;
use crate::raft::progress::{Evidence, Progress, StallLimits};
use crate::storage::log::LogStore;
use crate::types::{RaftId, Role, Vote};

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Under load, an echo queues behind forwarded commands, whose responses then prove the link. The echoes after a
/// failure use new connections, so if this many have failed, that queue is not the cause.
const EXCUSED_ECHOES_MAX: u32 = 2;

/// Counts samples instead of reading a clock, so that a pause of this process does not look like a stall.
#[derive(Debug, Default)]
struct StallTimer {
    position: Option<(u64, u64)>,
    stall: Duration,
    is_logged: bool,
}

impl StallTimer {
    /// `position` changes whenever work completes, and is `None` if none is pending.
    fn sample(&mut self, position: Option<(u64, u64)>) {
        let is_stalled = position.is_some() && position == self.position;
        self.stall = if is_stalled { self.stall + SAMPLE_INTERVAL } else { Duration::ZERO };
        self.position = position;
    }

    /// Returns `Some(true)` once when the stall reaches `limit`, and `Some(false)` once when it has ended.
    fn take_change(&mut self, limit: Duration) -> Option<bool> {
        let is_stalled = self.stall >= limit || self.is_logged && !self.stall.is_zero();
        (std::mem::replace(&mut self.is_logged, is_stalled) != is_stalled).then_some(is_stalled)
    }
}

/// Adds up the pauses between samples, and forgets them at a tenth of the speed of time. A starved node responds at
/// some moments, so a single observation would often find it healthy.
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
        let limits = StallLimits::new(election_max, Duration::ZERO);
        let elapsed = now.saturating_sub(self.last_sample_at.replace(now).unwrap_or(now));
        self.total = if elapsed >= SAMPLE_INTERVAL + limits.report_age / 2 {
            (self.total + elapsed.min(limits.echo)).min(limits.echo * 4)
        } else {
            self.total.saturating_sub(elapsed / 10)
        };
        self.total >= limits.echo * 3
    }
}

#[derive(Debug, Default)]
struct EchoState {
    response_count: u64,
    /// The number of echoes that have been sent since the last response.
    pending_count: u32,
    echoes: StallTimer,
    /// Like `echoes`, but responses to forwarded commands can shorten it.
    timer: StallTimer,
}

impl EchoState {
    /// `forwarding_stall` is the time since the peer responded to a forwarded command, if it is the leader.
    fn sample(&mut self, forwarding_stall: Option<Duration>) {
        self.echoes.sample((self.pending_count > 0).then_some((self.response_count, 0)));
        let excuse = forwarding_stall.filter(|_| self.pending_count <= EXCUSED_ECHOES_MAX);
        self.timer.stall = self.echoes.stall.min(excuse.unwrap_or(Duration::MAX));
    }
}

#[derive(Debug, Default)]
struct StallTimers {
    disk: StallTimer,
    log: StallTimer,
    /// Runs while the leader's heartbeats arrive, but neither entries nor a snapshot.
    appends: StallTimer,
    forwarding: StallTimer,
    /// Runs while an echo to the leader is pending, and its appends still arrive.
    leader_echoes: StallTimer,
    /// The shorter of `leader_echoes` and the stall of that link.
    leader_stall: Duration,
    idle: IdleTimer,
    /// The vote whose lease is void, and since when.
    void_lease: Option<(Vote, Duration)>,
    descriptors: StallTimer,
    pauses: PauseHistory,
    lacks_cpu: bool,
    lacks_disk_space: bool,
    is_backing_off: bool,
    links: BTreeMap<RaftId, EchoState>,
}

pub(crate) struct StallMonitor {
    pub(crate) leadership: Arc<Leadership>,
    pub(super) log: LogStore,
    timers: Mutex<StallTimers>,
    pub(crate) is_stopping: AtomicBool,
}

impl StallMonitor {
    pub(crate) fn new(leadership: Arc<Leadership>, log: LogStore) -> Arc<Self> {
        let (timers, is_stopping) = Default::default();
        Arc::new(Self { leadership, log, timers, is_stopping })
    }

    /// Records progress in the transfer or installation of a snapshot.
    pub(crate) fn record_catch_up_step(&self) {
        self.timers.lock().appends.sample(None);
    }

    pub(crate) fn record_disk_space(&self, is_full: bool) {
        let was_full = std::mem::replace(&mut self.timers.lock().lacks_disk_space, is_full);
        match (was_full, is_full) {
            (false, true) => tracing::warn!("the disk is almost full: {SPACE_REMEDY}"),
            (true, false) => tracing::info!("the disk has enough space again"),
            _ => {}
        }
    }

    pub(super) fn record_backoff(&self, is_backing_off: bool) {
        self.timers.lock().is_backing_off = is_backing_off;
    }

    /// Returns for how long the lease of `vote` has been void, if it is.
    pub(super) fn void_time(&self, vote: Vote) -> Option<Duration> {
        let (_, since) = self.timers.lock().void_lease.filter(|(void, _)| *void == vote)?;
        Some(self.leadership.published.clock.monotonic().saturating_sub(since))
    }

    /// Returns the number of responses so far.
    pub(super) fn record_echo_sent(&self, peer: RaftId) -> u64 {
        let mut timers = self.timers.lock();
        let link = timers.links.entry(peer).or_default();
        link.pending_count = link.pending_count.saturating_add(1);
        link.response_count
    }

    pub(super) fn record_echo_response(&self, peer: RaftId) {
        if let Some(link) = self.timers.lock().links.get_mut(&peer) {
            (link.response_count, link.pending_count) = (link.response_count + 1, 0);
            link.sample(None);
        }
    }

    /// Must be called every [`SAMPLE_INTERVAL`]. `forwarded_index` grows with the leader's responses to forwarded
    /// commands.
    pub(super) fn sample(&self, forwarded_index: u64) {
        let leadership = &self.leadership;
        let (limits, term, syncs) = (leadership.stall_limits(), leadership.term(), self.log.sync_status());
        let is_leader = leadership.role() == Role::Leader;
        let applied = leadership.published.applied_index();
        let (last, committed) = {
            let metrics = leadership.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_log, metrics.local_committed)
        };
        // A follower cannot apply a committed entry until the leader has confirmed that their logs match. That wait is
        // the leader's stall, and must not count against the follower.
        let target = if is_leader { last } else { committed }.map_or(0, |id| id.index);
        let (now, contact_age) = (leadership.published.clock.monotonic(), leadership.leader_contact_age());
        let leader = leadership.with_current_leader(|leader, _| leader);
        let members = membership::latest(&leadership.raft);
        let vote = leadership.vote();
        let is_follower = vote.committed && vote.leader_id.node_id != *leadership.raft.node_id();
        let yield_reason = leadership.yield_reason(vote.leader_id);
        let needed = leadership.commit_index().max(yield_reason.and_then(YieldReason::stalled_index).unwrap_or(0));
        let is_lagging = last.is_none_or(|last| last.leader_id != vote.leader_id || last.index < needed);
        let lacks_descriptors = std::io::stderr().as_fd().try_clone_to_owned().is_err();

        let timers = &mut *self.timers.lock();
        // The heartbeats that arrived during a pause of this process may not have been read yet.
        let silence = contact_age.map_or(Duration::MAX, |age| age.saturating_sub(timers.pauses.lateness(now)));
        let has_heartbeats = silence <= limits.report_age;
        let lacks_cpu = timers.pauses.sample(now, leadership.election_max);
        if !std::mem::replace(&mut timers.lacks_cpu, lacks_cpu) && lacks_cpu {
            tracing::warn!("this process keeps pausing: {CPU_REMEDY}");
        }
        timers.descriptors.sample(lacks_descriptors.then_some((0, 0)));
        timers.disk.sample(syncs.is_syncing.then_some((syncs.completed_count, 0)));
        timers.log.sample((applied < target).then_some((applied, term)));
        timers.appends.sample(has_heartbeats.then_some((syncs.durable_index, term)));
        timers.links.retain(|peer, _| members.get_node(peer).is_some());
        timers.forwarding.sample(Some((forwarded_index, 0)));
        for (peer, link) in &mut timers.links {
            link.sample((leader == Some(*peer)).then_some(timers.forwarding.stall));
        }
        // Without heartbeats, occasional entries may still keep the election timeout from expiring.
        let leader_link = leader.and_then(|leader| timers.links.get(&leader)).filter(|_| silence < limits.failed);
        timers.leader_echoes.sample(leader_link.and_then(|link| link.echoes.position).map(|(count, _)| (count, term)));
        timers.leader_stall =
            leader_link.map_or(Duration::ZERO, |link| link.timer.stall.min(timers.leader_echoes.stall));

        // If this node is slow to store or apply entries, the leader may only be waiting for it.
        let is_storing = !timers.disk.stall.is_zero() && last.is_some_and(|last| syncs.durable_index < last.index);
        let is_catching_up = has_heartbeats && is_lagging && timers.has_catch_up_advanced(limits);
        let is_busy = is_catching_up || is_storing || !timers.log.stall.is_zero();
        timers.idle.sample(yield_reason, is_busy, term, limits);
        let is_void = is_follower && !is_catching_up && timers.is_lease_void(limits);
        timers.void_lease = is_void.then(|| timers.void_lease.filter(|(void, _)| *void == vote).unwrap_or((vote, now)));

        let is_cut_off = timers.leader_stall >= limits.failed || timers.disk.stall >= limits.sustained;
        leadership.cannot_follow.store(is_cut_off, Ordering::Relaxed);
        timers.log_changes(limits.sustained);
    }

    pub(crate) fn progress(&self) -> Progress {
        let (leadership, syncs) = (&self.leadership, self.log.sync_status());
        let durable_index = syncs.durable_index.min(leadership.published.applied_index());
        let (catch_up_index, limits) = (leadership.catch_up_index().unwrap_or(0), leadership.stall_limits());
        let timers = self.timers.lock();
        let links = timers.links.iter().filter(|(_, link)| link.response_count > 0 && link.timer.stall < limits.failed);
        Progress {
            durable_index,
            stored_index: syncs.durable_index,
            append_age: Some(timers.appends.stall),
            catch_up_index,
            disk_stall: timers.disk.stall,
            last_sync: syncs.last_duration,
            log_stall: timers.log.stall,
            leader_stall: timers.leader_stall,
            reachable_peers: links.map(|(peer, _)| *peer).collect(),
            is_backing_off: timers.is_backing_off,
            lacks_disk_space: timers.lacks_disk_space,
            lacks_cpu: timers.lacks_cpu,
            lacks_descriptors: timers.descriptors.stall >= limits.failed,
            is_stopping: self.is_stopping.load(Ordering::Relaxed),
        }
    }

    /// Assesses the voters. `catch_up_index` must have been read before the evidence was collected. Without it, only the
    /// longest log counts as current.
    pub(crate) fn health(&self, evidence: Vec<(RaftId, Evidence)>, catch_up_index: Option<u64>) -> ClusterHealth {
        let (raft, limits) = (&self.leadership.raft, self.leadership.stall_limits());
        let index = |known: &Evidence| known.report.as_ref().map_or(known.index, |report| report.durable_index);
        let index = catch_up_index.or_else(|| evidence.iter().map(|(_, known)| index(known)).max()).unwrap_or(0);
        let sets = membership::voter_sets(raft);
        let (observer, memory) = (*raft.node_id(), &self.leadership.network.memory_status);
        // Without a leader, its last report may be stale.
        let reported = self.leadership.known_leader().borrow().map(|_| memory.out_of_memory_voter());
        let out_of_memory = [memory.is_full().then(|| observer.number()), reported];
        let usage = self.leadership.published.state.read().cluster_usage();
        let mut reached = usage.iter().filter(|usage| usage.used >= usage.max).map(|usage| usage.limit);
        let reached_limit = reached.find(|limit| ["instances_max", "requests_max"].contains(limit));
        let timers = self.timers.lock();
        let lost_peers = timers.links.iter().filter(|(_, link)| link.timer.stall >= limits.sustained);
        ClusterHealth {
            observer,
            voters: Voters::assess(sets, evidence, index, limits),
            lost_peers: lost_peers.map(|(peer, _)| *peer).collect(),
            reached_limit,
            out_of_memory: out_of_memory.into_iter().flatten().collect(),
        }
    }
}

impl StallTimers {
    /// Returns whether a follower has no use for its leader (RULES.md, M121), unless it is catching up.
    fn is_lease_void(&self, limits: StallLimits) -> bool {
        self.leader_stall >= limits.failed || self.idle.has_expired(limits)
    }

    /// A new leader would restart a catch-up. On a slow link that works, the largest append takes seconds.
    fn has_catch_up_advanced(&self, limits: StallLimits) -> bool {
        self.appends.stall < if self.leader_stall >= limits.failed { limits.failed } else { limits.sustained }
    }

    fn log_changes(&mut self, limit: Duration) {
        match self.disk.take_change(limit) {
            Some(true) => tracing::error!(stall = ?self.disk.stall, "the disk does not complete writes: {DISK_REMEDY}"),
            Some(false) => tracing::info!("the disk completes writes again"),
            None => {}
        }
        if self.descriptors.take_change(limit) == Some(true) {
            tracing::warn!("this node is out of file descriptors: {DESCRIPTORS_REMEDY}");
        }
        if self.log.take_change(limit) == Some(true) {
            tracing::warn!(stall = ?self.log.stall, "no log entry is being applied: run `leasehold cluster health`");
        }
        for (peer, link) in &mut self.links {
            let node = peer.number();
            match link.timer.take_change(limit) {
                Some(true) => tracing::warn!(node, "no working link to a peer: if it is running, {LINK_REMEDY}"),
                Some(false) => tracing::info!(node, "the link to a peer works again"),
                None => {}
            }
        }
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
    fn lease_is_void_under_an_unresponsive_leader() {
        let limits = StallLimits::new(Duration::from_millis(400), Duration::ZERO);
        for (stall_ms, is_void) in [(1_400, false), (1_500, true)] {
            let timers = StallTimers { leader_stall: Duration::from_millis(stall_ms), ..StallTimers::default() };
            assert_eq!(timers.is_lease_void(limits), is_void, "{stall_ms} ms");
        }
    }

    #[test]
    fn lease_is_void_under_a_leader_that_keeps_yielding() {
        let limits = StallLimits::new(Duration::from_millis(400), Duration::ZERO);
        let mut timers = StallTimers::default();
        let verdicts = [(); 5].map(|()| {
            timers.idle.sample(Some(YieldReason::NoQuorum), false, 0, limits);
            timers.is_lease_void(limits)
        });
        assert_eq!(verdicts, [false, false, false, false, true]);
    }

    #[test]
    fn catch_up_may_pause_for_longer_while_the_leader_responds() {
        let limits = StallLimits::new(Duration::from_millis(400), Duration::ZERO);
        for (leader_stall, pause, has_advanced) in
            [(0, 4_900, true), (0, 5_000, false), (1_500, 1_400, true), (1_500, 1_500, false)]
        {
            let appends = StallTimer { stall: Duration::from_millis(pause), ..StallTimer::default() };
            let timers =
                StallTimers { leader_stall: Duration::from_millis(leader_stall), appends, ..StallTimers::default() };
            assert_eq!(timers.has_catch_up_advanced(limits), has_advanced, "{leader_stall} ms, {pause} ms");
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
