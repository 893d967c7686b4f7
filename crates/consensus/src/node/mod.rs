//! The handle that a frontend holds. This layer assembles the others, runs their tasks, and serves the peers.

mod disk;
mod gone;
mod log_length;
mod memory;
mod no_leader;
mod own_writes;
mod peer_port;
mod peer_service;
pub(crate) mod raise_level;
pub(crate) mod readings;
mod redis_nodes;
mod removing;
mod shorter_quiet;
mod start;
pub(crate) mod status;
mod stop;
mod submissions;
mod submit;
mod submitted;
mod tasks;
pub(crate) mod transfer_leader;

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_state_machine::{LogTime, LongestLease, Operation, Outcome, SetLevel, StateMachine};
use parking_lot::{Mutex, RwLockReadGuard};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::redis_nodes::RedisNode;
pub use self::removing::RemoveError;
pub use self::submissions::{Settled, Submissions};
pub use self::submitted::Submitted;
use crate::apply::checkpointer::Checkpointer;
use crate::apply::head_start::HeadStart;
use crate::apply::published::PublishedState;
use crate::apply::snapshots::Snapshots;
use crate::cluster::bootstrap::Standing;
use crate::cluster::changes::Changes;
use crate::cluster::opening;
use crate::integrity::divergence::Comparisons;
use crate::integrity::foreign_cluster::Strangers;
use crate::integrity::rollback::Debt;
use crate::leader::bootstrap_command::Founding;
use crate::leader::forward::Forwarder;
use crate::leader::leadership::{KnownLeader, Leadership};
use crate::leader::queue::ProposerHandle;
use crate::leader::read_index::{self, ReadIndex};
use crate::node::disk::DiskLooks;
use crate::node::peer_port::PeerPort;
use crate::node::raise_level::{RaiseLevelError, RaisedLevel};
use crate::node::status::{ClusterStatus, Readiness};
use crate::options::NodeOptions;
use crate::raft::compat::stale_quorum::Quorum;
use crate::raft::network::Network;
use crate::raft::{Raft, membership};
use crate::storage::backup::Backup;
use crate::storage::data_dir::DataDir;
use crate::storage::identity::IdentityFile;
use crate::storage::log::LogStore;
use crate::transport::Transport;
use crate::types::clock::deadline_after;
use crate::types::{Member, ReadError, StopReason, slot_of};

/// The pause between two attempts to reach a leader.
const RETRY: Duration = Duration::from_millis(20);

/// A handle to one node of the group. Cheap to clone. To drop it does not stop the node: [`Node::shutdown`] does.
#[derive(Clone)]
pub struct Node {
    parts: Arc<Parts>,
}

/// What belongs to one Raft id: openraft, and everything that uses it. The rest is in [`Common`], and is read as if it
/// stood here.
struct Parts {
    common: Common,
    raft: Raft,
    leadership: Arc<Leadership>,
    quorum: Arc<Quorum>,
    proposer: ProposerHandle,
    forwarder: Forwarder,
    read_index: ReadIndex,
    changes: Arc<Changes>,
    /// Ends the tasks of these parts.
    stop: CancellationToken,
    /// Tasks that use the data folder. A shutdown waits for them.
    tasks: Mutex<Vec<JoinHandle<()>>>,
    /// The parts under the Raft id that an empty folder takes when it finds its cluster formed.
    successor: OnceLock<Arc<Parts>>,
}

impl Deref for Parts {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}

/// What a node keeps when its data folder takes another Raft id.
#[derive(Clone)]
struct Common {
    options: NodeOptions,
    published: Arc<PublishedState>,
    identity: Arc<IdentityFile>,
    transport: Arc<Transport>,
    network: Arc<Network>,
    /// The latest log time that a leader has reported. It is ahead of the applied time while this node lags.
    reported_time: Arc<AtomicU64>,
    checkpointer: Arc<Checkpointer>,
    snapshots: Arc<Snapshots>,
    head_start: Arc<HeadStart>,
    log: LogStore,
    disk: DiskLooks,
    comparisons: Arc<Mutex<Comparisons>>,
    standing: Arc<Mutex<Standing>>,
    strangers: Arc<Strangers>,
    /// Which members are silent, while that leaves no majority.
    silence: Arc<Mutex<Option<Arc<str>>>>,
    known_leader: KnownLeader,
    founding: Founding,
    /// The cluster that took the place of this node's, once a node of it has said so.
    retired: watch::Sender<Option<String>>,
    /// Why the cluster has gone on without the last entries of this node.
    outrun: watch::Sender<Option<String>>,
    debt: Arc<Debt>,
    peer_port: PeerPort,
    /// Ends all tasks of the node.
    life: CancellationToken,
    stopped: watch::Sender<Option<StopReason>>,
    data_dir: Arc<DataDir>,
}

impl Node {
    /// The parts under the present Raft id.
    fn parts(&self) -> &Arc<Parts> {
        self.parts.successor.get().unwrap_or(&self.parts)
    }

    #[cfg(test)]
    pub(crate) fn raft(&self) -> &Raft {
        &self.parts().raft
    }

    /// This node's id, as people know it. It stays the same when the node joins again with another data folder.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.parts.options.node_id
    }

    /// The log index of the last entry that this node has applied.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.parts.published.applied.subscribe()
    }

    /// Returns once this node has applied everything that was acknowledged before the call. A read of [`Node::state`]
    /// after that is linearizable. Waits for a leader for a bounded time, and then until `deadline` if this node lags.
    ///
    /// The result is the leader's clock at a moment after the call began, if the leader told it. What was due by that
    /// time may still look held, until the next entry ends it.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<Option<LogTime>, ReadError> {
        let parts = self.parts();
        let patience = deadline_after(parts.options.tuning.leader_wait_max);
        // The entry that a leader has named for this read. 0: none.
        let named = AtomicU64::new(0);
        let ask = || async {
            let point = parts.read_index.get().await;
            named.store(point.map_or(0, |point| point.index), Ordering::Relaxed);
            point
        };
        let given_up = async {
            tokio::time::sleep_until(deadline.min(patience)).await;
            if named.load(Ordering::Relaxed) > 0 {
                tokio::time::sleep_until(deadline).await;
            }
            match named.load(Ordering::Relaxed) {
                0 => parts.unconfirmed(),
                last => ReadError::NotReady { why: parts.catching_up(last) },
            }
        };
        let (leader, applied) = (parts.leadership.known(), parts.published.applied.subscribe());
        tokio::select! {
            biased;
            clock = read_index::barrier(ask, leader, applied) => Ok(clock),
            error = given_up => Err(error),
            () = parts.stop.cancelled() => Err(ReadError::Stopping),
        }
    }

    /// The applied state. Hold the guard only for a moment, and never across an await: the applier waits for it.
    pub fn state(&self) -> RwLockReadGuard<'_, StateMachine> {
        self.parts.published.state.read()
    }

    /// The leader that this node is in contact with. Waits end when there has been none for too long.
    #[must_use]
    pub fn leader(&self) -> watch::Receiver<Option<u64>> {
        self.parts.known_leader.slot()
    }

    /// Log time of the applied state.
    #[must_use]
    pub fn now(&self) -> LogTime {
        self.parts.published.now()
    }

    /// The time that this node, as the leader, left out of log time because entries were held up.
    #[must_use]
    pub fn log_time_dropped(&self) -> Duration {
        self.parts.published.log_clock.leader.lock().dropped()
    }

    /// How this node's state hashes compare with those of the other members.
    #[must_use]
    pub fn comparisons(&self) -> Comparisons {
        self.parts.comparisons.lock().clone()
    }

    /// Whether this node takes calls.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        let parts = self.parts();
        if parts.life.is_cancelled() {
            return Readiness::NotReady("stopping".into());
        }
        let founded = parts.published.state.read().cluster().is_some();
        if !founded
            && parts.options.bootstrap
            && let Err(behind) = parts.founding.counter_start(parts.options.clock.unix())
        {
            return Readiness::NotReady(behind.to_string());
        }
        // It may be sent the log already, but its vote does not count yet. An operator waits for it with the next one.
        if let Some(why) = parts.joining() {
            return Readiness::Closed(why);
        }
        if parts.leadership.known().borrow().is_none() {
            return Readiness::NotReady("no leader is known".into());
        }
        if !founded {
            return Readiness::NotReady("the cluster is not bootstrapped yet".into());
        }
        if let Some(why) = parts.quiet() {
            return Readiness::Closed(why);
        }
        match parts.leadership.needed() {
            None => Readiness::NotReady("this node is still synchronizing with the leader".into()),
            Some(needed) if *parts.published.applied.borrow() < needed => {
                Readiness::NotReady(parts.catching_up(parts.leadership.committed()))
            }
            Some(_) => parts.doubt().map_or(Readiness::Ready, Readiness::Restricted),
        }
    }

    /// Why this node takes no calls, in more words than [`Node::readiness`] has: without a leader, the other members
    /// may know the cause, or be the cause. Asks them, and waits only briefly for their answers.
    pub async fn explain(&self, why: String) -> String {
        if self.leader().borrow().is_some() {
            return why;
        }
        let status = self.status().await;
        // A folder that another one has replaced is rightly silent.
        let replaced = |id| status.nodes.iter().any(|node| node.id == slot_of(id) && node.member_id != id);
        let silent = self.parts().transport.book.why_silent(replaced);
        let trouble = status.trouble.unwrap_or(why);
        if silent.is_empty() { trouble } else { format!("{trouble}; {}", silent.join("; ")) }
    }

    /// Where clients reach the other members, as far as this node knows. It asks nobody.
    #[must_use]
    pub fn client_addresses(&self) -> Vec<String> {
        let parts = self.parts();
        let membership = membership::latest(&parts.raft);
        let others = membership.nodes().filter(|(id, _)| *id != parts.raft.node_id());
        others.map(|(id, member)| parts.transport.book.client_address(*id, member)).collect()
    }

    /// Changes when another node was found at another address, or again after it was silent.
    #[must_use]
    pub fn moves(&self) -> watch::Receiver<u64> {
        self.parts().transport.book.moves()
    }

    /// The cluster as this node sees it. Asks all members, and waits only briefly for their answers.
    pub async fn status(&self) -> ClusterStatus {
        let parts = self.parts();
        let (cluster, log_time, level, access_required) = {
            let state = parts.published.state.read();
            (state.cluster(), state.now(), state.level(), state.access_required())
        };
        let leader = *parts.known_leader.slot().borrow();
        // Before they answer: what is committed meanwhile, they need not have.
        let needed = parts.leadership.needed().unwrap_or(0);
        let members = parts.ask_members().await;
        let standing = parts.standing.lock().clone();
        let closed = parts.quiet().or_else(|| parts.doubt());
        ClusterStatus {
            // While nodes are awaited, their number says nothing.
            advice: if closed.is_some() {
                None
            } else {
                status::advice(&members, access_required, parts.strangers.named())
            },
            trouble: status::trouble(leader, &standing, &members).or(closed),
            failures_tolerated: status::failures_tolerated(&members, needed),
            cluster,
            node_id: self.id(),
            leader,
            term: parts.leadership.term(),
            log_time,
            level,
            nodes: status::by_node(members),
        }
    }

    /// What is to be saved of the cluster, with everything that was acknowledged before the call. None before the
    /// cluster is founded.
    pub async fn backup(&self, deadline: Instant) -> Result<Option<Backup>, ReadError> {
        self.parts.transport.clocks.settle().await;
        let time = self.parts.transport.clocks.median_or_own();
        self.read_barrier(deadline).await?;
        let parts = self.parts();
        let members = {
            let membership = membership::latest(&parts.raft);
            let book = &parts.transport.book;
            let own = *parts.raft.node_id();
            let address = |id, member: &Member| if id == own { book.own.clone() } else { book.address(id, member) };
            let voters = membership.voter_ids().filter_map(|id| Some((id, membership.get_node(&id)?)));
            voters.map(|(id, member)| (slot_of(id), address(id, member))).collect()
        };
        let mut longest = LongestLease::of(&self.state());
        while longest.look_on(&self.state()) {
            tokio::task::consume_budget().await;
        }
        let state = self.state();
        Ok(Backup::of(&state, longest.ms(&state), time, members, parts.transport.book.past()))
    }

    /// Raises the format level to `level`, or to the highest that every member supports.
    ///
    /// Asks every member first, and waits only briefly for the answers. A member that is silent might not be able to
    /// follow.
    pub async fn raise_level(&self, level: Option<u32>, deadline: Instant) -> Result<RaisedLevel, RaiseLevelError> {
        // This node may not have applied the last change of the level yet.
        self.read_barrier(deadline).await?;
        let before = self.parts.published.level_in_force();
        let target = raise_level::target(level, before, &self.parts().ask_members().await)?;
        if target == before {
            return Ok(RaisedLevel { level: target, before });
        }
        match self.submit(Operation::SetLevel(SetLevel { level: target }), deadline).await? {
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Ok(RaisedLevel { level: target, before }),
        }
    }
}

impl Parts {
    /// Why the cluster grants nothing yet, if it took the place of a lost one.
    fn quiet(&self) -> Option<String> {
        let left_ms = self.published.state.read().quiet_left_ms()?;
        let awaited = opening::awaited(&self.raft, &self.transport.book);
        let earlier = if left_ms > 0 {
            ". If no client still holds locks from the lost cluster, restart one node with --holders-stopped, or with \
             a shorter --grace-period"
        } else {
            ""
        };
        let opens = opening::in_words(left_ms, &awaited);
        // A flag that was left behind may have had an emptied node found a cluster beside its own.
        let strangers = self.strangers.named().map(|named| {
            format!(
                ". However, {named}. If clients are using locks on those nodes, stop this node, move its data \
                 directory aside, and start it without --restore, --grace-period and --holders-stopped"
            )
        });
        let advice = strangers.unwrap_or_else(|| earlier.to_owned());
        Some(format!("the cluster was restored, and {opens}{advice}"))
    }

    /// Why this node grants no new locks, if it may not be the one whose locks count.
    fn doubt(&self) -> Option<String> {
        self.strangers.doubt(&membership::voter_slots(&self.raft), &self.transport.book.listed())
    }

    /// What all members say about themselves. Waits only briefly for their answers.
    async fn ask_members(&self) -> Vec<status::NodeState> {
        let own_id = *self.raft.node_id();
        let membership = membership::latest(&self.raft);
        let members: Vec<(u64, Member)> = membership.nodes().map(|(id, member)| (*id, member.clone())).collect();
        let own = status::NodeState {
            id: self.options.node_id,
            member_id: own_id,
            is_voter: false,
            address: self.options.client_address.clone(),
            peer_address: self.options.peer_address.clone(),
            role: self.leadership.role(),
            applied: *self.published.applied.borrow(),
            level_max: self.options.level_max,
            agreement: None,
            up: true,
            version: crate::types::build_id::full_version(),
            encryption: self.transport.encryption().to_owned(),
            secrets: self.transport.secrets(),
            measurements: self.transport.links.measurements(),
            leader_priority: self.options.leader_priority,
            suspends_priorities: self.leadership.suspends_priorities(),
        };
        let mut states = status::ask_members(&self.transport, own, members).await;
        let comparisons = self.comparisons.lock();
        for state in &mut states {
            state.is_voter = membership.voter_ids().any(|id| id == state.member_id);
            state.agreement = comparisons.members.get(&state.member_id).copied();
        }
        states
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::options::Tuning;
    use crate::storage::Storage;
    use crate::testing::{self, SOON};

    /// Takes back what a node says that it has applied. In an idle cluster nothing else changes that.
    async fn lag(node: &Node) -> u64 {
        node.read_barrier(deadline_after(SOON)).await.unwrap();
        node.parts.published.applied.send_replace(0)
    }

    async fn is(node: &Node, expected: impl Fn(&Readiness) -> bool) {
        let so = async {
            while !expected(&node.readiness()) {
                tokio::time::sleep(RETRY).await;
            }
        };
        tokio::time::timeout(SOON, so).await.unwrap_or_else(|_| panic!("{:?}", node.readiness()));
    }

    /// One entry may take as long as thousands of others.
    #[tokio::test]
    async fn a_node_is_not_ready_while_it_lags_however_few_entries_it_lacks() {
        let folder = TempDir::new().unwrap();
        let (node, _) = testing::start(folder.path()).await;
        is(&node, |readiness| *readiness == Readiness::Ready).await;
        let applied = lag(&node).await;
        let words = format!("catching up: applied log entry 0 of {applied}");
        is(&node, |readiness| *readiness == Readiness::NotReady(words.clone())).await;
        node.parts.published.applied.send_replace(applied);
        is(&node, |readiness| *readiness == Readiness::Ready).await;
        node.shutdown().await;
    }

    #[tokio::test]
    async fn a_read_waits_for_a_node_that_lags_as_long_as_it_may_and_misses_no_leader() {
        let folder = TempDir::new().unwrap();
        let leader_wait_max = Duration::from_millis(100);
        let tuning = Tuning { leader_wait_max, ..Tuning::default() };
        let (node, _) = testing::start_with(folder.path(), tuning, Storage::files()).await;
        let applied = lag(&node).await;
        let late = node.read_barrier(deadline_after(2 * leader_wait_max)).await.unwrap_err();
        assert!(matches!(&late, ReadError::NotReady { why } if why.contains("catching up")), "{late}");
        let mut read = std::pin::pin!(node.read_barrier(deadline_after(SOON)));
        let waits = tokio::time::timeout(3 * leader_wait_max, read.as_mut()).await;
        assert!(waits.is_err(), "it has more time: {waits:?}");
        node.parts.published.applied.send_replace(applied);
        read.await.unwrap();
        node.shutdown().await;
    }

    fn assert_send<T: Send>(_: T) {}

    /// Servers move these futures between threads.
    #[expect(dead_code, reason = "it is enough that this compiles")]
    fn futures_of_a_node_are_send(node: &Node, operation: Operation, at: Instant) {
        assert_send(node.submit(operation, at));
        assert_send(node.read_barrier(at));
        assert_send(node.status());
        assert_send(node.raise_level(None, at));
        assert_send(node.transfer_leader(None, at));
        assert_send(node.stopped());
        assert_send(node.shutdown());
    }
}
