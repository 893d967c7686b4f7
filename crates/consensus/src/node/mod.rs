//! The `Node` handle that the APIs use. This layer assembles the other layers, runs their tasks, and serves peer
//! requests.

mod absent_members;
pub(crate) mod cluster_size;
mod disk;
mod health;
mod init;
mod log_compaction;
mod memory;
pub(crate) mod metrics;
mod no_leader;
mod own_writes;
mod peer_listener;
mod peer_queries;
mod peer_service;
pub(crate) mod raise_level;
mod redis_nodes;
mod remove_node;
mod serving_level;
mod shorten_grace_period;
mod start;
pub(crate) mod status;
mod stop;
mod submissions;
mod submit;
mod submit_outcome;
mod tasks;
pub(crate) mod transfer_leader;

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_state_machine::{LogTime, LongestLeaseScan, Operation, Outcome, SetLevel, StateMachine};
use parking_lot::{Mutex, RwLockReadGuard};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::peer_queries::PeerQueryError;
pub use self::redis_nodes::RedisNodeState;
pub use self::remove_node::RemoveError;
pub use self::submissions::{Completion, SubmitPipeline};
pub use self::submit::Sender;
pub use self::submit_outcome::SubmitOutcome;
use crate::apply::checkpointer::Checkpointer;
use crate::apply::published::PublishedState;
use crate::apply::snapshots::SnapshotStore;
use crate::apply::state_ahead::StateAheadOfLog;
use crate::cluster::bootstrap::{Bootstrap, MembershipState};
use crate::cluster::changes::MembershipChanger;
use crate::cluster::grace_period;
use crate::cluster::size_limit::SharedClusterSize;
use crate::cluster::waiting_nodes::WaitingNodes;
use crate::integrity::divergence::DivergenceStats;
use crate::integrity::driver::Integrity;
use crate::leader::bootstrap_command::initial_counter;
use crate::leader::failover::driver::FailoverDriver;
use crate::leader::failover::monitor::StallMonitor;
use crate::leader::forward::Forwarder;
use crate::leader::leadership::{KnownLeader, Leadership};
use crate::leader::queue::ProposerHandle;
use crate::leader::read_index::{self, ReadIndexHandle};
use crate::node::disk::DiskSampler;
use crate::node::peer_listener::PeerListener;
use crate::node::peer_queries::QueryHandler;
use crate::node::raise_level::{LevelChange, RaiseLevelError};
use crate::node::status::{ClusterStatus, Readiness};
use crate::options::NodeOptions;
use crate::raft::network::Network;
use crate::raft::{Raft, membership};
use crate::storage::backup::Backup;
use crate::storage::data_dir::DataDir;
use crate::storage::identity::IdentityFile;
use crate::storage::init_record::InitRecord;
use crate::storage::log::LogStore;
use crate::transport::Transport;
use crate::transport::rehearsal::REHEARSAL_NOTICE;
use crate::types::clock::deadline_after;
use crate::types::read_pacer::ReadPacer;
use crate::types::{Member, NodeNumber, RaftId, ReadError, StopReason, voter_members};

/// The minimum time from one attempt to reach a leader to the next.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A handle to one node of the cluster. Cheap to clone. Dropping it does not stop the node; call [`Node::shutdown`] for
/// that.
#[derive(Clone)]
pub struct Node {
    instance: Arc<RaftInstance>,
}

/// Everything that is tied to one Raft id: openraft and the components that use it. The rest is in [`NodeContext`],
/// which this type dereferences to.
struct RaftInstance {
    context: NodeContext,
    raft: Raft,
    bootstrap: Arc<Bootstrap>,
    leadership: Arc<Leadership>,
    stalls: Arc<StallMonitor>,
    failover: Arc<FailoverDriver>,
    proposer: ProposerHandle,
    forwarder: Forwarder,
    read_index: ReadIndexHandle,
    membership_changer: Arc<MembershipChanger>,
    integrity: Arc<Integrity>,
    /// Cancels the tasks of this instance.
    stop: CancellationToken,
    /// Tasks that use the data directory. Shutdown waits for them.
    tasks: Mutex<Vec<JoinHandle<()>>>,
    /// The instance that replaces this one when an empty data directory joins an existing cluster under a new Raft id.
    successor: OnceLock<Arc<RaftInstance>>,
}

impl Deref for RaftInstance {
    type Target = NodeContext;

    fn deref(&self) -> &NodeContext {
        &self.context
    }
}

/// The parts of a node that survive a change of its Raft id.
#[derive(Clone)]
struct NodeContext {
    options: NodeOptions,
    published: Arc<PublishedState>,
    identity: Arc<IdentityFile>,
    transport: Arc<Transport>,
    network: Arc<Network>,
    /// The latest log time that a leader has reported. It is ahead of the applied time while this node lags.
    leader_log_time: Arc<AtomicU64>,
    checkpointer: Arc<Checkpointer>,
    snapshots: Arc<SnapshotStore>,
    state_ahead: Arc<StateAheadOfLog>,
    log: LogStore,
    disk_sampler: DiskSampler,
    membership_state: Arc<Mutex<MembershipState>>,
    cluster_size: SharedClusterSize,
    waiting_nodes: WaitingNodes,
    /// Describes the unreachable members while there is no quorum.
    no_quorum_reason: Arc<Mutex<Option<Arc<str>>>>,
    known_leader: KnownLeader,
    init_record: Arc<InitRecord>,
    peer_listener: PeerListener,
    query_handler: QueryHandler,
    /// Cancels all tasks of the node.
    shutdown: CancellationToken,
    stop_reason: watch::Sender<Option<StopReason>>,
    data_dir: Arc<DataDir>,
}

impl Node {
    /// Returns the instance for the current Raft id.
    fn instance(&self) -> &Arc<RaftInstance> {
        self.instance.successor.get().unwrap_or(&self.instance)
    }

    #[cfg(test)]
    pub(crate) fn raft(&self) -> &Raft {
        &self.instance().raft
    }

    /// Returns the node number. It stays the same when the node rejoins with a new data directory.
    #[must_use]
    pub fn id(&self) -> NodeNumber {
        self.instance.options.node_id
    }

    /// Subscribes to the index of the last entry that this node has applied.
    #[must_use]
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.instance.published.watch_applied_index()
    }

    /// Waits until this node has applied everything that was acknowledged before the call. A subsequent read of
    /// [`Node::state`] is linearizable. Waits up to `leader_wait_max` for a leader, and then until `deadline` if this
    /// node is lagging.
    ///
    /// Returns the leader's log time at some point after the call started, if the leader reported it. A lock that
    /// expired by that time may still appear to be held until the next entry is applied.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<Option<LogTime>, ReadError> {
        let instance = self.instance();
        let leader_deadline = deadline_after(instance.options.tuning.leader_wait_max);
        // The read index that a leader returned for this read, or 0 if there is none.
        let read_point_index = AtomicU64::new(0);
        let request_point = || async {
            let point = instance.read_index.read_point().await;
            read_point_index.store(point.map_or(0, |point| point.index), Ordering::Relaxed);
            point
        };
        let timed_out = async {
            tokio::time::sleep_until(deadline.min(leader_deadline)).await;
            if read_point_index.load(Ordering::Relaxed) > 0 {
                tokio::time::sleep_until(deadline).await;
            }
            match read_point_index.load(Ordering::Relaxed) {
                0 => instance.no_leader_read_error(),
                last => ReadError::NotReady { reason: instance.catch_up_message(last) },
            }
        };
        let (leader, applied) = (instance.leadership.known_leader(), instance.published.watch_applied_index());
        tokio::select! {
            biased;
            clock = read_index::wait_for_barrier(request_point, leader, applied) => Ok(clock),
            error = timed_out => Err(error),
            () = instance.stop.cancelled() => Err(ReadError::Stopping),
        }
    }

    /// Returns the applied state. The guard blocks the applier, so hold it only briefly and never across an await.
    pub fn state(&self) -> RwLockReadGuard<'_, StateMachine> {
        self.instance.published.state.read()
    }

    /// Subscribes to the node number of the leader that this node is in contact with. Lock waits end when there has
    /// been no leader for too long.
    #[must_use]
    pub fn watch_leader(&self) -> watch::Receiver<Option<NodeNumber>> {
        self.instance.known_leader.node_number()
    }

    /// Returns the log time of the applied state.
    #[must_use]
    pub fn now(&self) -> LogTime {
        self.instance.published.log_clock.applied()
    }

    /// Returns the total time that this node, as the leader, excluded from log time because entries were stalled.
    #[must_use]
    pub fn log_time_dropped(&self) -> Duration {
        self.instance.published.log_clock.dropped_time()
    }

    /// Returns the results of comparing this node's state hashes with those of the other members.
    #[must_use]
    pub fn divergence_stats(&self) -> DivergenceStats {
        self.instance().integrity.state().divergence.stats.clone()
    }

    /// Returns whether this node is ready to serve requests.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        let instance = self.instance();
        if instance.shutdown.is_cancelled() {
            return Readiness::NotReady("stopping".into());
        }
        let is_bootstrapped = instance.published.state.read().cluster().is_some();
        if !is_bootstrapped
            && instance.options.bootstrap
            && let Err(error) = initial_counter(None, instance.options.clock.unix_time())
        {
            return Readiness::NotReady(error.to_string());
        }
        // A joining node may already be receiving the log, but is not a voter yet. Operators wait for it to be ready
        // before they move on to the next node.
        if let Some(reason) = instance.joining_reason().or_else(|| instance.old_level_reason()) {
            return Readiness::Unavailable(reason);
        }
        if let Some(reason) = instance.awaiting_init_reason().or_else(|| instance.stall_reason()) {
            return Readiness::NotReady(reason);
        }
        if instance.leadership.known_leader().borrow().is_none() {
            return Readiness::NotReady("no leader is known".into());
        }
        if !is_bootstrapped {
            return Readiness::NotReady("the cluster is not bootstrapped yet".into());
        }
        if let Some(reason) = instance.grace_period_reason() {
            return Readiness::Unavailable(reason);
        }
        match instance.leadership.catch_up_index() {
            None => Readiness::NotReady("this node is still synchronizing with the leader".into()),
            Some(required_index) if instance.published.applied_index() < required_index => {
                Readiness::NotReady(instance.catch_up_message(instance.leadership.commit_index()))
            }
            Some(_) => instance.no_grants_reason().map_or(Readiness::Ready, Readiness::NoNewGrants),
        }
    }

    /// Adds detail to a reason from [`Node::readiness`]. If there is no leader, queries the other members with a short
    /// timeout, so that the message can name those that are unreachable.
    pub async fn explain_not_ready(&self, reason: String) -> String {
        if self.watch_leader().borrow().is_some() || self.instance().stall_reason().is_some() {
            return reason;
        }
        let status = self.status().await;
        // A member that was replaced by a new data directory is expected to be unreachable.
        let replaced = |id: RaftId| status.nodes.iter().any(|node| node.id == id.number() && node.raft_id != id);
        let unreachable = self.instance().transport.address_book.unreachable_reasons(replaced);
        let problem = status.problem.unwrap_or(reason);
        if unreachable.is_empty() { problem } else { format!("{problem}; {}", unreachable.join("; ")) }
    }

    /// Returns the last known client addresses of the other members, without querying them.
    #[must_use]
    pub fn client_addresses(&self) -> Vec<String> {
        let instance = self.instance();
        let membership = membership::latest(&instance.raft);
        let others = membership.nodes().filter(|(id, _)| *id != instance.raft.node_id());
        others.map(|(id, member)| instance.transport.address_book.client_address(*id, member)).collect()
    }

    /// Returns a receiver that is notified when the membership changes, or a peer is found at a new address or becomes
    /// reachable again.
    #[must_use]
    pub fn watch_addresses(&self) -> watch::Receiver<u64> {
        self.instance().transport.address_book.address_changes()
    }

    /// Returns this node's view of the cluster. Queries all members with a short timeout.
    pub async fn status(&self) -> ClusterStatus {
        let instance = self.instance();
        let (cluster, log_time, level, access_required, next_token) = {
            let state = instance.published.state.read();
            (state.cluster(), state.now(), state.level(), state.is_token_required(), state.next_token())
        };
        let leader = *instance.known_leader.node_number().borrow();
        let (members, health) = instance.query_health().await;
        let membership_state = instance.current_membership_state();
        let restriction = instance.old_level_reason().or_else(|| instance.grace_period_reason());
        let restriction = restriction.or_else(|| instance.no_grants_reason());
        let foreign_nodes = instance.integrity.state().foreign_cluster.describe();
        // Advice about the number of nodes would be misleading while some have yet to join.
        let advice =
            status::operator_advice(&members, access_required, foreign_nodes).filter(|_| restriction.is_none());
        let advice = status::with_waiting_nodes(&members, advice);
        let rehearsal = instance.identity.is_rehearsal().then(|| REHEARSAL_NOTICE.to_owned());
        let tokens = status::tokens_ahead_advice(next_token, instance.transport.peer_clocks.median_time());
        let can_commit = health.can_commit();
        // A node without a leader reports that as its problem. The other nodes may be serving, so `cluster health`
        // disregards it, and relies on the tolerance. If they cannot commit, that must therefore be absent.
        let failures_tolerated = health.failures_tolerated().filter(|_| leader.is_some() || can_commit);
        ClusterStatus {
            advice: rehearsal.into_iter().chain(advice).chain(tokens).reduce(|all, item| format!("{all}; {item}")),
            problem: status::describe_problem(leader, &membership_state, &members)
                .or(restriction)
                .or_else(|| instance.commit_stall_reason())
                .or_else(|| (!can_commit).then(|| "no majority of the nodes can commit entries".to_owned())),
            failures_tolerated,
            cluster,
            node_id: self.id(),
            leader,
            term: instance.leadership.term(),
            log_time,
            level,
            nodes: status::dedup_by_node(members),
        }
    }

    /// Returns a backup that reflects everything that was acknowledged before the call, or `None` if the cluster is not
    /// bootstrapped yet.
    pub async fn backup(&self, deadline: Instant) -> Result<Option<Backup>, ReadError> {
        self.instance.transport.peer_clocks.wait_for_readings().await;
        let time = self.instance.transport.peer_clocks.median_time();
        self.read_barrier(deadline).await?;
        let instance = self.instance();
        let (membership, book) = (membership::latest(&instance.raft), &instance.transport.address_book);
        let own = *instance.raft.node_id();
        let address = |id, member: &Member| if id == own { book.own_address.clone() } else { book.address(id, member) };
        let voters = voter_members(membership.membership());
        let members = voters.map(|(id, member)| (id.number(), address(id, member))).collect();
        let mut scan = LongestLeaseScan::new(&self.state());
        let mut pacer = ReadPacer::default();
        while scan.scan_next_chunk(&self.state()) {
            pacer.record_chunk().await;
        }
        let state = self.state();
        Ok(Backup::from_state(&state, scan.finish(&state), time, members, book.past_addresses()))
    }

    /// Raises the format level to `level`, or by default to the highest level that every member supports.
    ///
    /// First queries all members with a short timeout, and fails if a voter is unreachable, because it might not
    /// support the new level.
    pub async fn raise_level(&self, level: Option<u32>, deadline: Instant) -> Result<LevelChange, RaiseLevelError> {
        // This node may not have applied the latest level change yet.
        self.read_barrier(deadline).await?;
        let previous_level = self.instance.published.current_level();
        let target = raise_level::target_level(level, previous_level, &self.instance().query_members().await)?;
        if target == previous_level {
            return Ok(LevelChange { level: target, previous_level });
        }
        match self.submit(Operation::SetLevel(SetLevel { level: target }), deadline).await? {
            Outcome::Rejected(rejection) => Err(rejection.into()),
            _ => Ok(LevelChange { level: target, previous_level }),
        }
    }
}

impl RaftInstance {
    /// Returns a message that explains why no locks are granted, if the cluster is in the grace period after a restore.
    fn grace_period_reason(&self) -> Option<String> {
        let left_ms = self.published.state.read().grace_period_left_ms()?;
        let missing = grace_period::missing_voters(&self.raft, &self.transport.address_book);
        let remaining = grace_period::describe_remaining(left_ms, &missing);
        // The grace period must not be cut short while another cluster may be granting the same locks.
        let foreign_advice =
            self.integrity.state().foreign_cluster.describe().map(|nodes| format!(". However, {nodes}"));
        let advice = foreign_advice.unwrap_or_else(|| grace_period::shorten_hint(left_ms).to_owned());
        Some(format!("the cluster was restored, and {remaining}{advice}"))
    }

    /// Returns the reason why this node grants no new locks, if a foreign cluster may be the authoritative one.
    fn no_grants_reason(&self) -> Option<String> {
        let (voters, peers) =
            (membership::voter_node_numbers(&self.raft), self.transport.address_book.configured_nodes());
        self.integrity.state().foreign_cluster.restriction_reason(&voters, &peers)
    }

    /// Queries all members for their state, with a short timeout.
    async fn query_members(&self) -> Vec<status::NodeState> {
        let membership = membership::latest(&self.raft);
        let members: Vec<(RaftId, Member)> = membership.nodes().map(|(id, member)| (*id, member.clone())).collect();
        let own = status::NodeState {
            id: self.options.node_id,
            raft_id: *self.raft.node_id(),
            is_voter: false,
            address: self.options.client_address.clone(),
            peer_address: self.options.peer_address.clone(),
            role: self.leadership.role(),
            applied: self.published.applied_index(),
            level_max: self.options.level_max,
            hash_agreement: None,
            is_up: true,
            version: crate::types::build_id::full_version(),
            encryption: self.transport.tls_mode().to_owned(),
            secrets: self.transport.secret_names(),
            certificate_expires_in: self.transport.certificate_expires_in(),
            link_stats: self.transport.links.stats(),
            leader_priority: self.options.leader_priority,
            suspends_priorities: self.leadership.suspends_priorities(),
            progress: Some(self.stalls.progress()),
            problem: None,
            failures_tolerated_after_stop: None,
            listed: self.transport.address_book.configured_nodes(),
            waiting: self.waiting_nodes.current(),
        };
        let mut states = status::query_members(&self.transport, own, members).await;
        let integrity = self.integrity.state();
        for state in &mut states {
            state.is_voter = membership.voter_ids().any(|id| id == state.raft_id);
            state.hash_agreement = integrity.divergence.stats.members.get(&state.raft_id).copied();
        }
        states
    }
}

#[cfg(test)]
mod tests;
