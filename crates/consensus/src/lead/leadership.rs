//! Which leader this node knows, and whether the node is in contact with it.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::apply::applier::Raft;
use crate::apply::shared::Shared;
use crate::lead::lag::Commits;
use crate::membership::slot::slot_of;
use crate::runtime::spawn;
use crate::types::Member;

/// How often the age of the last contact is checked.
const CONTACT_CHECK: Duration = Duration::from_millis(100);

/// What a node is in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Leads the term.
    Leader,
    /// Follows a leader, or waits for one.
    Follower,
    /// Stands for election.
    Candidate,
    /// Replicates without a vote.
    Learner,
}

/// The leader as this node knows it.
pub(crate) struct Leadership {
    raft: Raft,
    shared: Arc<Shared>,
    /// After this long without contact, no leader counts as known. It grows with the election timeout.
    contact_max: Duration,
    known: KnownLeader,
    commits: Mutex<Commits>,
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
        shared: Arc<Shared>,
        election_max: Duration,
        known: KnownLeader,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let contact_max = election_max * 2;
        let this = Arc::new(Self { raft, shared, contact_max, known, commits: Mutex::default() });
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
            self.commits.lock().note(self.shared.clock.monotonic(), self.committed());
        }
    }

    /// Whether this node, as the leader, has heard from a quorum lately, or as a follower from its leader.
    fn in_contact(&self, unheard: &mut Option<Unheard>) -> bool {
        let contact_max = self.shared.timing.scaled(self.contact_max);
        if let Ok(leader) = self.raft.as_leader() {
            // In a quorum of one there is no other node to answer, so the last answer ages while the node is idle.
            if is_only_voter(&self.raft) {
                self.shared.note_alone(false);
                return true;
            }
            let age = leader.last_quorum_acked().map(|acked| acked.elapsed());
            let age = age.unwrap_or_else(|| Unheard::since(unheard, self.term(), self.shared.clock.monotonic()));
            // The followers that still hear from this node are told so, too.
            self.shared.note_alone(age > contact_max);
            return age <= contact_max;
        }
        self.shared.note_alone(false);
        self.shared.transfers.forget();
        self.shared.since_leader_contact().is_some_and(|age| age <= contact_max)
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
        passed_on.max(self.shared.heard_commit(leader))
    }

    /// Entries that are known to be committed and not applied here.
    pub(crate) fn apply_lag(&self) -> u64 {
        self.committed().saturating_sub(*self.shared.applied.borrow())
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
