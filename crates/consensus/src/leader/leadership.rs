//! Which leader this node knows, and whether the node is in contact with it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::apply::published::PublishedState;
use crate::leader::lag::Commits;
use crate::raft::Raft;
use crate::raft::network::Network;
use crate::types::histogram::Times;
use crate::types::runtime::spawn;
use crate::types::{LeaderId, LogId, Member, Role, slot_of};

/// How often the age of the last contact is checked.
const CONTACT_CHECK: Duration = Duration::from_millis(100);

/// The leader as this node knows it.
pub(crate) struct Leadership {
    pub(super) raft: Raft,
    pub(super) published: Arc<PublishedState>,
    pub(super) network: Arc<Network>,
    /// After this long without contact, no leader counts as known. It grows with the election timeout.
    contact_max: Duration,
    known: KnownLeader,
    commits: Mutex<Commits>,
    /// The latest leader that sent this node a commit index, and that index.
    heard_commit: Mutex<Option<(LeaderId, u64)>>,
    /// Monotonic time of the last message from a leader with a quorum, or 0.
    leader_contact_ms: AtomicU64,
    /// The number of live [`super::transfer::Held`] guards. Proposals pause while it is above 0.
    pub(super) holds: AtomicUsize,
    /// The term in which this node became the leader through a manual transfer.
    pub(super) manual_term: Mutex<Option<u64>>,
    /// The time from the proposal of an entry until this leader has applied it.
    pub(crate) commit_times: Times,
}

/// The leader that a node knows, for those who follow it. It outlasts a change of the node's Raft id.
#[derive(Clone, Default)]
pub(crate) struct KnownLeader {
    id: watch::Sender<Option<u64>>,
    slot: watch::Sender<Option<u64>>,
}

impl KnownLeader {
    /// By the number of its node.
    pub(crate) fn slot(&self) -> watch::Receiver<Option<u64>> {
        self.slot.subscribe()
    }

    fn set(&self, leader: Option<u64>) {
        self.slot.send_if_modified(|known| {
            let (slot, before) = (leader.map(slot_of), *known);
            *known = slot;
            if before != slot {
                tracing::info!(leader = slot, before, "leader changed");
            }
            before != slot
        });
        self.id.send_if_modified(|known| std::mem::replace(known, leader) != leader);
    }
}

/// A leader that no quorum has answered yet. It may have been cut off before.
struct Unheard {
    term: u64,
    /// Monotonic time.
    since: Duration,
}

impl Unheard {
    /// How long this node has been one in this term, counted from the first call.
    fn since(known: &mut Option<Self>, term: u64, now: Duration) -> Duration {
        let known = match known {
            Some(known) if known.term == term => known,
            _ => known.insert(Self { term, since: now }),
        };
        now.saturating_sub(known.since)
    }
}

impl Leadership {
    pub(crate) fn start(
        raft: Raft,
        published: Arc<PublishedState>,
        network: Arc<Network>,
        election_max: Duration,
        known: KnownLeader,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let contact_max = election_max * 2;
        let (commits, heard_commit, leader_contact_ms, holds, manual_term, commit_times) = Default::default();
        let this = Arc::new(Self {
            raft,
            published,
            network,
            contact_max,
            known,
            commits,
            heard_commit,
            leader_contact_ms,
            holds,
            manual_term,
            commit_times,
        });
        let watcher = Arc::clone(&this);
        spawn(async move {
            let (mut changes, mut unheard) = (watcher.raft.server_metrics(), None);
            while !stop.is_cancelled() {
                watcher.refresh(&mut unheard);
                tokio::select! {
                    () = stop.cancelled() => {}
                    changed = changes.changed() => if changed.is_err() { break },
                    () = tokio::time::sleep(CONTACT_CHECK) => {}
                }
            }
            watcher.known.set(None);
        });
        this
    }

    fn refresh(&self, unheard: &mut Option<Unheard>) {
        let leader = self.in_contact(unheard).then(|| self.target().map(|(leader, _)| leader)).flatten();
        let was_known = self.known.id.borrow().is_some();
        self.known.set(leader);
        // At the first moment of a contact, openraft may not have read yet what the leader says of its log.
        if was_known && leader.is_some() {
            self.commits.lock().note(self.published.clock.monotonic(), self.committed());
        }
    }

    /// Whether this node, as the leader, has heard from a quorum lately, or as a follower from its leader.
    fn in_contact(&self, unheard: &mut Option<Unheard>) -> bool {
        let contact_max = self.network.transport.timing.scaled(self.contact_max);
        if let Ok(leader) = self.raft.as_leader() {
            // In a quorum of one there is no other node to answer, so the last answer ages while the node is idle.
            if is_only_voter(&self.raft) {
                self.network.is_alone.store(false, Ordering::Relaxed);
                return true;
            }
            let age = leader.last_quorum_acked().map(|acked| acked.elapsed());
            let age = age.unwrap_or_else(|| Unheard::since(unheard, self.term(), self.published.clock.monotonic()));
            // The followers that still hear from this node are told so, too.
            self.network.is_alone.store(age > contact_max, Ordering::Relaxed);
            return age <= contact_max;
        }
        self.network.is_alone.store(false, Ordering::Relaxed);
        self.network.snapshots.transfers.forget();
        self.since_leader_contact().is_some_and(|age| age <= contact_max)
    }

    pub(crate) fn note_commit(&self, leader: LeaderId, commit: Option<LogId>) {
        let mut heard = self.heard_commit.lock();
        *heard = commit.map(|commit| (leader, commit.index)).max(*heard);
    }

    /// How far this leader says that the log is committed, whether or not this node has those entries.
    fn heard_commit(&self, leader: LeaderId) -> u64 {
        self.heard_commit.lock().filter(|(by, _)| *by == leader).map_or(0, |(_, index)| index)
    }

    /// Notes that a leader was heard of just now.
    pub(crate) fn note_leader_contact(&self) {
        let now = self.published.clock.monotonic();
        self.published.log_clock.unwritten.hear(now);
        let ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX).max(1);
        self.leader_contact_ms.store(ms, Ordering::Release);
    }

    /// The time since a leader was heard. None for never.
    pub(crate) fn since_leader_contact(&self) -> Option<Duration> {
        match self.leader_contact_ms.load(Ordering::Acquire) {
            0 => None,
            at => Some(self.published.clock.monotonic().saturating_sub(Duration::from_millis(at))),
        }
    }

    /// The Raft id of the leader that this node knows, while it is in contact with it.
    pub(crate) fn known(&self) -> watch::Receiver<Option<u64>> {
        self.known.id.subscribe()
    }

    /// Where commands go: the leader that openraft knows, and what the membership says about it.
    pub(crate) fn target(&self) -> Option<(u64, Member)> {
        self.with_target(|leader, member| (leader, member.clone()))
    }

    /// As [`Self::target`], without a copy.
    pub(crate) fn with_target<T>(&self, use_it: impl FnOnce(u64, &Member) -> T) -> Option<T> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        let member = metrics.membership_config.membership().get_node(&leader)?;
        Some(use_it(leader, member))
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> u64 {
        let leader = self.raft.server_metrics().borrow_watched().vote.leader_id;
        let passed_on = self.raft.data_metrics().borrow_watched().cluster_committed.map_or(0, |id| id.index);
        passed_on.max(self.heard_commit(leader))
    }

    /// Entries that are known to be committed and not applied here.
    pub(crate) fn apply_lag(&self) -> u64 {
        self.committed().saturating_sub(*self.published.applied.borrow())
    }

    /// The last entry that every node should have by now. None: this node has not heard of any from a leader.
    pub(crate) fn needed(&self) -> Option<u64> {
        self.commits.lock().needed()
    }

    pub(crate) fn term(&self) -> u64 {
        self.raft.server_metrics().borrow_watched().vote.leader_id.term.count()
    }

    /// A leader that no majority follows any more is none for people: it only hopes to be.
    pub(crate) fn role(&self) -> Role {
        let is_followed = self.known().borrow().is_some();
        match self.raft.server_metrics().borrow_watched().state {
            ServerState::Leader if is_followed => Role::Leader,
            ServerState::Leader | ServerState::Candidate => Role::Candidate,
            ServerState::Follower => Role::Follower,
            ServerState::Learner | ServerState::Shutdown => Role::Learner,
        }
    }
}

/// Whether the cluster has one voter. For the leader that is itself, and no other node answers it.
pub(crate) fn is_only_voter(raft: &Raft) -> bool {
    let metrics = raft.server_metrics();
    metrics.borrow_watched().membership_config.membership().voter_ids().count() == 1
}
