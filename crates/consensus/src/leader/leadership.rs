//! Tracks the current leader, and whether this node is in contact with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::AppendEntriesRequest;
use openraft::{Instant as _, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::apply::published::PublishedState;
use crate::leader::failover::limits::Limits;
use crate::leader::lag::CommitHistory;
use crate::raft::network::Network;
use crate::raft::peer_stats::PeerStats;
use crate::raft::progress::Evidence;
use crate::raft::stance::StuckReason;
use crate::raft::{Raft, server_changes};
use crate::types::histogram::Histogram;
use crate::types::runtime::spawn;
use crate::types::{LeaderId, Member, NodeNumber, RaftId, Role, TypeConfig, Vote};

/// How often the age of the last contact is checked.
const CONTACT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// This node's view of the leader.
pub(crate) struct Leadership {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<PublishedState>,
    pub(super) network: Arc<Network>,
    pub(super) election_max: Duration,
    known_leader: KnownLeader,
    unconfirmed: Mutex<Option<UnconfirmedLeadership>>,
    /// The measurement behind [`Self::has_own_lease_expired`]. No decision uses it.
    was_own_lease_expired: AtomicBool,
    server_changes: watch::Receiver<()>,
    commit_history: Mutex<CommitHistory>,
    /// What the latest leader has sent with its appends.
    leader_report: Mutex<Option<LeaderReport>>,
    /// Monotonic time, in ms, of the last message from a leader with a quorum, or 0 if there has been none.
    last_contact_ms: AtomicU64,
    /// The number of live [`super::transfer::ProposalPause`] guards. Proposals pause while it is above 0.
    pub(super) proposal_pauses: AtomicUsize,
    /// The term in which this node became the leader through a manual transfer.
    pub(super) manual_transfer_term: Mutex<Option<u64>>,
    /// The time from the proposal of an entry until this leader has applied it.
    pub(crate) commit_latency: Histogram,
}

/// Publishes the current leader to subscribers. It survives a change of this node's Raft id.
#[derive(Clone, Default)]
pub(crate) struct KnownLeader {
    raft_id: watch::Sender<Option<RaftId>>,
    node_number: watch::Sender<Option<NodeNumber>>,
}

impl KnownLeader {
    /// Subscribes to the leader's node number.
    pub(crate) fn node_number(&self) -> watch::Receiver<Option<NodeNumber>> {
        self.node_number.subscribe()
    }

    fn set(&self, leader: Option<RaftId>) {
        self.node_number.send_if_modified(|current| {
            let (number, before) = (leader.map(RaftId::number), *current);
            *current = number;
            if before != number {
                tracing::info!(leader = number, before, "leader changed");
            }
            before != number
        });
        self.raft_id.send_if_modified(|current| std::mem::replace(current, leader) != leader);
    }
}

#[derive(Clone, Copy)]
struct LeaderReport {
    leader: LeaderId,
    /// This node may not have those entries yet.
    commit_index: u64,
    stuck_reason: Option<StuckReason>,
}

/// A leadership that no quorum has acknowledged yet. The leader may have been partitioned before the first
/// acknowledgement.
struct UnconfirmedLeadership {
    term: u64,
    /// The monotonic time at which this leadership was first observed.
    since: Duration,
}

impl UnconfirmedLeadership {
    /// Returns the time since the first call for this term.
    fn track_elapsed(state: &mut Option<Self>, term: u64, now: Duration) -> Duration {
        state.take_if(|state| state.term != term);
        now.saturating_sub(state.get_or_insert(Self { term, since: now }).since)
    }
}

impl Leadership {
    pub(crate) fn start(
        raft: &Raft,
        published: &Arc<PublishedState>,
        network: &Arc<Network>,
        election_max: Duration,
        known_leader: KnownLeader,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let (commit_history, leader_report, last_contact_ms, proposal_pauses, manual_transfer_term, commit_latency) =
            Default::default();
        let this = Arc::new(Self {
            raft: raft.clone(),
            published: Arc::clone(published),
            network: Arc::clone(network),
            election_max,
            known_leader,
            unconfirmed: Mutex::default(),
            was_own_lease_expired: AtomicBool::new(false),
            server_changes: server_changes::watch(raft),
            commit_history,
            leader_report,
            last_contact_ms,
            proposal_pauses,
            manual_transfer_term,
            commit_latency,
        });
        let watcher = Arc::clone(&this);
        spawn(async move {
            let mut changes = watcher.server_changes();
            while !stop.is_cancelled() {
                watcher.refresh_known_leader();
                tokio::select! {
                    () = stop.cancelled() => {}
                    changed = changes.changed() => if changed.is_err() { break },
                    () = tokio::time::sleep(CONTACT_CHECK_INTERVAL) => {}
                }
            }
            watcher.known_leader.set(None);
        });
        this
    }

    /// Subscribes to changes of this node's vote, role, leader and membership. The channel closes when openraft stops.
    pub(crate) fn server_changes(&self) -> watch::Receiver<()> {
        self.server_changes.clone()
    }

    fn refresh_known_leader(&self) {
        let leader = self.has_recent_contact().then(|| self.current_leader().map(|(leader, _)| leader)).flatten();
        let was_known = self.known_leader.raft_id.borrow().is_some();
        self.known_leader.set(leader);
        // Skip the first sample after contact is established: openraft may not have processed the leader's commit index
        // yet.
        if was_known && leader.is_some() {
            // A new leader knows no commit index until it has committed an entry itself.
            let committed = self.commit_index().max(self.published.applied_index());
            self.commit_history.lock().record(self.published.clock.monotonic(), committed);
        }
    }

    /// Returns whether this node has had recent contact with a quorum if it is the leader, or with the leader
    /// otherwise.
    fn has_recent_contact(&self) -> bool {
        if let Some(age) = self.quorum_contact_age() {
            let lease = self.network.transport.timing.scale_timeout(self.election_max);
            self.was_own_lease_expired.store(age > lease, Ordering::Relaxed);
            return self.is_recent(age);
        }
        self.network.snapshots.transfers.clear();
        !self.network.stance.get().cannot_follow && self.leader_contact_age().is_some_and(|age| self.is_recent(age))
    }

    fn is_recent(&self, contact_age: Duration) -> bool {
        contact_age <= self.scaled_contact_timeout()
    }

    /// Returns whether this node is the leader, but no quorum has responded to it recently.
    pub(super) fn has_lost_quorum(&self) -> bool {
        self.quorum_contact_age().is_some_and(|age| !self.is_recent(age))
    }

    /// Returns whether this node's own leader lease has expired, if it is the leader. openraft then falls silent for a
    /// while, and grants pre-votes. This reads no clock, so a simulation can call it between its steps.
    pub(crate) fn has_own_lease_expired(&self) -> Option<bool> {
        self.raft.as_leader().ok().map(|_| self.was_own_lease_expired.load(Ordering::Relaxed))
    }

    /// Returns the age of the last heartbeat that a quorum has acknowledged, if this node is the leader.
    fn quorum_contact_age(&self) -> Option<Duration> {
        let leader = self.raft.as_leader().ok()?;
        // A sole voter receives no responses, so its last quorum acknowledgement would age while it is idle.
        if has_single_voter(&self.raft) {
            return Some(Duration::ZERO);
        }
        Some(leader.last_quorum_acked().map(|acked| acked.elapsed()).unwrap_or_else(|| {
            let (term, now) = (self.term(), self.published.clock.monotonic());
            UnconfirmedLeadership::track_elapsed(&mut self.unconfirmed.lock(), term, now)
        }))
    }

    /// After this long without contact, the leader is considered unknown.
    fn scaled_contact_timeout(&self) -> Duration {
        self.network.transport.timing.scale_timeout(2 * self.election_max)
    }

    /// Returns whether this node is the leader, has committed an entry of its term, and is in contact with a quorum.
    pub(crate) fn is_established_leader(&self) -> bool {
        // Call this before borrowing the metrics. Borrowing them twice in one task can deadlock with a waiting writer.
        let has_lost_quorum = self.has_lost_quorum();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let has_committed = metrics.local_committed.is_some_and(|last| last.leader_id == metrics.vote.leader_id);
        metrics.state.is_leader() && has_committed && !has_lost_quorum
    }

    pub(crate) fn limits(&self) -> Limits {
        Limits::new(self.election_max, self.network.transport.timing.round_trip())
    }

    /// Returns the peers that have recently responded to this node's heartbeats.
    pub(crate) fn responsive_peers(&self) -> BTreeMap<RaftId, Arc<PeerStats>> {
        let (mut peers, timeout) = (self.network.peer_stats.peers(), self.scaled_contact_timeout());
        peers.retain(|_, peer| peer.has_responded_within(timeout));
        peers
    }

    /// Returns what the peers have reported within `age_max`. A leader also requires that they respond to heartbeats.
    ///
    /// That does not apply once it has lost its quorum. A leader whose disk hangs cannot store its successor's vote, so
    /// openraft reports it as the leader for good, and sends no heartbeats. It still needs the reports to exit (M124).
    pub(crate) fn recent_evidence(&self, age_max: Duration) -> BTreeMap<RaftId, Evidence> {
        let is_leader = self.role() == Role::Leader;
        let peers = if is_leader { self.responsive_peers() } else { self.network.peer_stats.peers() };
        peers.into_iter().filter_map(|(id, peer)| Some((id, peer.recent_evidence(age_max)?))).collect()
    }

    /// Ignores the appends of a deposed leader.
    pub(crate) fn record_append(&self, append: &AppendEntriesRequest<TypeConfig>, stuck_reason: Option<StuckReason>) {
        let (leader, commit) = (append.vote.leader_id, append.leader_commit);
        let mut report = self.leader_report.lock();
        if report.is_none_or(|last| last.leader <= leader) {
            let earlier = report.filter(|last| last.leader == leader).map_or(0, |last| last.commit_index);
            *report =
                Some(LeaderReport { leader, commit_index: commit.map_or(0, |id| id.index).max(earlier), stuck_reason });
        }
    }

    fn report_of(&self, leader: LeaderId) -> Option<LeaderReport> {
        self.leader_report.lock().filter(|report| report.leader == leader)
    }

    /// Returns `None` unless `leader` has reported that it is stuck.
    pub(super) fn stuck_reason(&self, leader: LeaderId) -> Option<StuckReason> {
        self.report_of(leader)?.stuck_reason
    }

    /// Returns the vote that is on disk.
    pub(crate) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Records that a message from a leader has just arrived.
    pub(crate) fn record_leader_contact(&self) {
        let now = self.published.clock.monotonic();
        self.published.log_clock.unlogged_time.record_leader_contact(now);
        let ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX).max(1);
        self.last_contact_ms.store(ms, Ordering::Release);
    }

    /// Returns the time since the last message from a leader, or `None` if there has been none.
    pub(crate) fn leader_contact_age(&self) -> Option<Duration> {
        match self.last_contact_ms.load(Ordering::Acquire) {
            0 => None,
            at => Some(self.published.clock.monotonic().saturating_sub(Duration::from_millis(at))),
        }
    }

    /// Subscribes to the leader's Raft id. The value is `None` while this node is not in contact with a leader.
    pub(crate) fn known_leader(&self) -> watch::Receiver<Option<RaftId>> {
        self.known_leader.raft_id.subscribe()
    }

    /// Returns the Raft id and membership record of the leader according to openraft. Commands are sent to that leader.
    pub(crate) fn current_leader(&self) -> Option<(RaftId, Member)> {
        self.with_current_leader(|leader, member| (leader, member.clone()))
    }

    /// Like [`Self::current_leader`], but without cloning the member.
    pub(crate) fn with_current_leader<T>(&self, f: impl FnOnce(RaftId, &Member) -> T) -> Option<T> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        let member = metrics.membership_config.membership().get_node(&leader)?;
        Some(f(leader, member))
    }

    /// Returns the highest log index that is known to be committed.
    pub(crate) fn commit_index(&self) -> u64 {
        let leader = self.raft.server_metrics().borrow_watched().vote.leader_id;
        let raft_committed = self.raft.data_metrics().borrow_watched().cluster_committed.map_or(0, |id| id.index);
        raft_committed.max(self.report_of(leader).map_or(0, |report| report.commit_index))
    }

    /// Returns the number of entries that are known to be committed but not yet applied on this node.
    pub(crate) fn apply_lag(&self) -> u64 {
        self.commit_index().saturating_sub(self.published.applied_index())
    }

    /// Returns the log index that a node must have applied to count as caught up, or `None` if no leader has reported a
    /// commit index yet.
    pub(crate) fn catch_up_index(&self) -> Option<u64> {
        self.commit_history.lock().catch_up_index()
    }

    pub(crate) fn term(&self) -> u64 {
        self.raft.server_metrics().borrow_watched().vote.leader_id.term.election_count()
    }

    /// Returns the role to show to operators. A leader that has lost its quorum is reported as a candidate.
    pub(crate) fn role(&self) -> Role {
        let has_quorum = self.known_leader().borrow().is_some();
        match self.raft.server_metrics().borrow_watched().state {
            ServerState::Leader if has_quorum => Role::Leader,
            ServerState::Leader | ServerState::Candidate => Role::Candidate,
            ServerState::Follower => Role::Follower,
            ServerState::Learner | ServerState::Shutdown => Role::Learner,
        }
    }
}

/// Returns whether the cluster has exactly one voter. A leader then forms a quorum by itself.
pub(crate) fn has_single_voter(raft: &Raft) -> bool {
    let metrics = raft.server_metrics();
    metrics.borrow_watched().membership_config.membership().voter_ids().count() == 1
}
