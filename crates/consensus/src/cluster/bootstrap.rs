//! Bootstraps a new cluster, or finds an existing one to join (RULES.md, M58 and M69).
//!
//! This task runs alongside openraft until the node is a member. Only the node with the lowest number in `--peers`
//! initializes the Raft group, and only after all listed peers have reported that they are new. If the cluster was
//! formed without this data directory, the directory gets a new Raft id and the node joins (see `cluster::join`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_failpoints::failpoint;
use leasehold_platform::net::{host_of, is_loopback};
use leasehold_proto::peer as pb;
use leasehold_state_machine::{LEVEL_ACCESS, LEVEL_MIN};
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::apply::published::PublishedState;
use crate::cluster::join::reason_to_delay_join;
use crate::cluster::restore::take_restoring_nodes;
use crate::cluster::voter_status::VoterStatus;
use crate::leader::bootstrap_command::{BootstrapCommand, ClockBehindError};
use crate::leader::probe;
use crate::options::NodeOptions;
use crate::raft::Raft;
use crate::storage::identity::{self, Identity, IdentityFile};
use crate::transport::Transport;
use crate::types::audit::AUDIT_TARGET;
use crate::types::{Member, NODE_NUMBER_MAX, NodeNumber, RaftId, StopReason, format_node_numbers};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The number of rounds between log lines that report what this node is waiting for.
const ROUNDS_PER_LOG_LINE: u32 = 50;
/// How long a node that lists only itself waits before it bootstraps, in case an existing cluster still has it as a
/// member. That cluster's leader would send several heartbeats within this time.
const SINGLE_NODE_BOOTSTRAP_DELAY: Duration = Duration::from_secs(2);

/// Follows the evidence that a data directory is all that remains of a cluster.
pub(super) const LOST_CLUSTER_ADVICE: &str = "that cluster is lost. See \"Restore the cluster\" in docs/runbook.md. To \
     continue without this node's data, move its data directory aside (on Kubernetes, delete its volume claim and its pod)";

pub(crate) struct Bootstrap {
    pub(crate) raft: Raft,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) options: NodeOptions,
    pub(crate) bootstrap_command: BootstrapCommand,
    pub(crate) published: Arc<PublishedState>,
    /// The monotonic time at which this task started.
    pub(crate) started_at: Duration,
    pub(crate) membership_state: Arc<Mutex<MembershipState>>,
}

/// This node's progress toward membership. The strings describe what it is waiting for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MembershipState {
    /// No cluster has been found yet.
    Bootstrapping(String),
    /// The cluster exists, but this node is not a voter yet.
    Joining(String),
    Member,
}

pub(crate) enum BootstrapOutcome {
    /// The node is a member, or is shutting down.
    Member,
    Rejected(StopReason),
    /// The data directory has a new Raft id, and openraft must be restarted with it.
    RaftIdChanged,
}

/// The result of one round of queries to the peers.
pub(super) enum BootstrapStep {
    Bootstrapped,
    Waiting(String),
    /// No progress is possible until an operator intervenes.
    Blocked(String),
    /// The cluster exists, and this node has not finished joining it.
    Joining(String),
    Rejected(StopReason),
    RaftIdChanged,
}

/// The responses of the listed peers, by node number.
pub(super) type PeerResponses = BTreeMap<NodeNumber, pb::IdentifyResponse>;

impl Bootstrap {
    /// Runs until this node is a member, is rejected, gets a new Raft id, or is stopped.
    pub(crate) async fn run(self, stop: CancellationToken) -> BootstrapOutcome {
        stop.run_until_cancelled(self.warn_of_ignored_backup()).await;
        let mut round = 0_u32;
        loop {
            let Some(step) = stop.run_until_cancelled(Box::pin(self.step())).await else {
                return BootstrapOutcome::Member;
            };
            let should_log = round.is_multiple_of(ROUNDS_PER_LOG_LINE);
            let node_id = self.options.node_id;
            match &step {
                BootstrapStep::Waiting(why) if should_log => tracing::info!(node_id, "not a member yet: {why}"),
                BootstrapStep::Blocked(why) if should_log => tracing::warn!(node_id, "cluster not formed: {why}"),
                BootstrapStep::Joining(why) if should_log => tracing::warn!(node_id, "not a member yet: {why}"),
                _ => {}
            }
            let membership_state = match step {
                BootstrapStep::Bootstrapped => {
                    self.identity.end_bootstrap();
                    self.audit_join();
                    MembershipState::Member
                }
                BootstrapStep::Rejected(reason) => return BootstrapOutcome::Rejected(reason),
                BootstrapStep::RaftIdChanged => return BootstrapOutcome::RaftIdChanged,
                BootstrapStep::Waiting(why) | BootstrapStep::Blocked(why) => MembershipState::Bootstrapping(why),
                BootstrapStep::Joining(why) => MembershipState::Joining(why),
            };
            *self.membership_state.lock() = membership_state.clone();
            if membership_state == MembershipState::Member {
                return BootstrapOutcome::Member;
            }
            round += 1;
            if stop.run_until_cancelled(tokio::time::sleep(RETRY_INTERVAL)).await.is_none() {
                return BootstrapOutcome::Member;
            }
        }
    }

    async fn warn_of_ignored_backup(&self) {
        let own = self.identity.get();
        if let Some(cluster) = own.cluster.filter(|_| self.options.bootstrap_from.is_some())
            && self.voter_status(own).await.is_some_and(|status| status != VoterStatus::NeverVoter)
        {
            tracing::warn!(
                "{}: ignored, because this data directory already belongs to cluster {cluster}. To restore the backup, \
                 follow \"Restore the cluster\" in docs/runbook.md. Otherwise, remove the setting",
                self.options.backup_setting()
            );
        }
    }

    /// Writes the audit record if this node has just become a voter by joining. A voter that restarts skips the
    /// `Joining` state, so it writes no second record.
    fn audit_join(&self) {
        let own = self.identity.get();
        if let Some(cluster) = own.cluster
            && own.node_id.is_joined()
            && matches!(*self.membership_state.lock(), MembershipState::Joining(_))
        {
            let (node, address) = (self.options.node_id, &self.options.peer_address);
            tracing::info!(target: AUDIT_TARGET, act = "join_cluster", node, address, %cluster, result = "done");
        }
    }

    /// Returns this node's voter status, or `None` if openraft has stopped.
    async fn voter_status(&self, own: Identity) -> Option<VoterStatus> {
        let has_been_voter = self.identity.has_been_voter();
        // Read the Raft state directly: right after startup, openraft's metrics do not reflect the log yet.
        let status = self.raft.with_raft_state(move |state| {
            let (committed, latest) = (state.membership_state.committed(), state.membership_state.effective());
            VoterStatus::from_memberships(own, has_been_voter, committed.membership(), latest.membership())
        });
        status.await.ok()
    }

    async fn step(&self) -> BootstrapStep {
        let own = self.identity.get();
        let Some(voter_status) = self.voter_status(own).await else {
            return BootstrapStep::Waiting("this node is stopping".to_owned());
        };
        if voter_status == VoterStatus::Member {
            if own.node_id.is_joined() {
                // Record this only now: an uncommitted promotion can be discarded, and the node must then be able to
                // join again.
                self.identity.mark_as_voter();
                tracing::info!(node_id = self.options.node_id, "this node has joined as a voter");
            }
            return BootstrapStep::Bootstrapped;
        }
        let mut responses = PeerResponses::new();
        let mut unreachable = Vec::new();
        for (id, address) in self.options.peers.iter().filter(|(id, _)| **id != self.options.node_id) {
            failpoint!("formation::ask::before", pass);
            match self.transport.identify(address).await {
                Ok(response) if RaftId(response.node_id).number() != *id => {
                    let other = RaftId(response.node_id).number();
                    if !is_hostname(address) {
                        return BootstrapStep::Rejected(StopReason::Identity(format!(
                            "peers: {address} is listed as node {id}, but node {other} is running there"
                        )));
                    }
                    // After a pod has moved, its hostname can briefly resolve to a different pod.
                    self.transport.drop_connections_to(address);
                    unreachable.push(format!("node {id} at {address}: node {other} is running there instead"));
                }
                Ok(response) => drop(responses.insert(*id, response)),
                Err(status) => unreachable.push(format!("node {id} at {address}: {}", status.message())),
            }
        }
        let restoring_nodes = take_restoring_nodes(&mut responses);
        if let Some(restore) = self.options.restore.as_ref().filter(|_| !own.node_id.is_joined())
            && let Some(step) = self.try_restore(restore, &responses, &restoring_nodes).await
        {
            return step;
        }
        // A node adopts a cluster id only after that cluster's leader has contacted it. A peer with a cluster id
        // therefore proves that the cluster exists, wherever its members are.
        let clusters: BTreeSet<&String> =
            responses.values().filter_map(|response| response.cluster_id.as_ref()).collect();
        match clusters.len() {
            0 if !restoring_nodes.is_empty() => BootstrapStep::Waiting(format!(
                "node {} is restoring the cluster; this node will join it",
                format_node_numbers(&restoring_nodes)
            )),
            0 if own.node_id.is_joined() && !unreachable.is_empty() => BootstrapStep::Joining(format!(
                "no reachable node in --peers belongs to a cluster; unreachable: {}",
                unreachable.join("; ")
            )),
            0 if own.node_id.is_joined() && (own.cluster.is_some() || self.options.restore.is_some()) => {
                BootstrapStep::Joining(format!(
                    "this node began to join a cluster, but all other nodes in --peers are new, so {LOST_CLUSTER_ADVICE}"
                ))
            }
            // This includes a node that was about to join a cluster that is gone. No leader has contacted it, so it is
            // as new as the others.
            0 => self.try_bootstrap(responses, &unreachable).await,
            // Wait until a leader confirms the membership, or the peers report that this data directory was replaced
            // (`cluster::removal_watch`). The node must not rejoin, because its replacement may only be temporarily
            // down.
            1 if voter_status == VoterStatus::Unconfirmed => BootstrapStep::Joining(
                "waiting for the cluster to confirm that this data directory is a member".to_owned(),
            ),
            1 => self.join_existing_cluster(own, &responses, &unreachable).await,
            _ => BootstrapStep::Rejected(StopReason::Identity(describe_cluster_mismatch(&responses))),
        }
    }

    /// Bootstraps the cluster if this node is responsible for doing so and all peers are new.
    async fn try_bootstrap(&self, responses: PeerResponses, unreachable: &[String]) -> BootstrapStep {
        if !self.options.bootstrap {
            let reason = "started without --bootstrap; waiting to be added to a cluster";
            return BootstrapStep::Waiting(match unreachable {
                [] => reason.into(),
                peers => format!("{reason}; unreachable: {}", peers.join("; ")),
            });
        }
        let is_lowest = self.options.peers.keys().next() == Some(&self.options.node_id);
        // Look for the old cluster while the peers are still starting, too: it may not respond by the time they are up.
        if let Some(Ok(backup)) =
            self.options.bootstrap_from.as_ref().filter(|_| is_lowest && !self.options.is_rehearsal)
            && let Some(step) = self.check_old_cluster(backup, &responses).await
        {
            return step;
        }
        if !unreachable.is_empty() {
            let reason = "waiting for all peers to confirm that they are new";
            return BootstrapStep::Waiting(format!("{reason}; unreachable: {}", unreachable.join("; ")));
        }
        if !is_lowest {
            let reason = "waiting for the node with the lowest ID in --peers to form the cluster";
            return BootstrapStep::Waiting(reason.into());
        }
        if self.options.peers.len() == 1 {
            if let Some(contacting_member) = self.transport.address_book.join_hint() {
                return BootstrapStep::Blocked(format!(
                    "this node has lost its data, but an existing cluster still lists it as a member: add {contacting_member} to \
                     --peers so that it can rejoin"
                ));
            }
            let waited = self.options.clock.monotonic().saturating_sub(self.started_at);
            // A cluster on other machines cannot have this node as a member under a loopback address.
            if waited < SINGLE_NODE_BOOTSTRAP_DELAY && !is_loopback(&self.options.peer_address) {
                return BootstrapStep::Waiting("checking whether an existing cluster has this node as a member".into());
            }
        }
        if let Some(backup) = &self.options.bootstrap_from {
            return self.bootstrap_from(backup).await;
        }
        // An empty cluster would at once grant the locks that clients of the lost one still hold.
        if let Some((node, _)) = responses.iter().find(|(_, peer)| peer.has_backup) {
            return BootstrapStep::Blocked(format!(
                "node {node} has a backup to restore, but this node forms the cluster and has none. To restore, copy the \
                 backup here, set bootstrap-from, and restart this node. For an empty cluster, remove that setting from \
                 node {node}"
            ));
        }
        let is_too_old = |(_, peer): &(_, &pb::IdentifyResponse)| peer.level_max < LEVEL_ACCESS;
        if let Some((node, _)) = responses.iter().find(is_too_old).filter(|_| self.options.bootstrap_requires_tokens) {
            return BootstrapStep::Blocked(format!("node {node} is too old to require access tokens: upgrade it"));
        }
        if let Err(error) = self.check_clocks().await {
            return BootstrapStep::Blocked(error.to_string());
        }
        self.initialize(responses).await
    }

    /// Reads the peers' clocks, and checks that the first leader can derive the initial token and lease counters from
    /// them.
    pub(super) async fn check_clocks(&self) -> Result<(), ClockBehindError> {
        probe::read_clocks(&self.raft, &self.published, &self.transport).await;
        self.transport.peer_clocks.wait_for_readings().await;
        self.bootstrap_command.initial_counter(self.transport.peer_clocks.median_time()).map(drop)
    }

    /// Determines this node's status in an existing cluster, and joins the cluster if the node is not a member yet.
    async fn join_existing_cluster(
        &self,
        own: Identity,
        responses: &PeerResponses,
        unreachable: &[String],
    ) -> BootstrapStep {
        let peer_cluster = responses.values().find_map(|response| response.cluster_id.clone()).unwrap_or_default();
        if let Some(cluster) = own.cluster.map(|cluster| cluster.to_string()).filter(|cluster| *cluster != peer_cluster)
        {
            return BootstrapStep::Joining(format!(
                "this data directory belongs to cluster {cluster}, but the peers belong to another cluster ({peer_cluster}): \
                 correct --peers, or move the directory aside to join them"
            ));
        }
        let members: Vec<&pb::Member> = responses.values().flat_map(|response| &response.members).collect();
        let is_own = |member: &&pb::Member| member.node_id == own.node_id.0 && member.incarnation == own.incarnation;
        if members.is_empty() || (!own.node_id.is_joined() && members.iter().any(is_own)) {
            return BootstrapStep::Waiting("the cluster is formed; waiting for its leader to contact this node".into());
        }
        // A restored cluster starts with a single member, which reports the nodes that it expects to join.
        let is_expected = responses.values().any(|response| response.awaited.contains(&self.options.node_id));
        let peer_count = self.options.peers.len() - 1;
        if !is_expected && let Some(reason) = reason_to_delay_join(&peer_cluster, peer_count, responses, unreachable) {
            return BootstrapStep::Joining(reason);
        }
        if own.node_id.is_joined() {
            return self.join(own, peer_cluster, responses).await;
        }
        if own.cluster.is_some() {
            // The node may already have voted in the cluster with this data directory, but the directory has no log.
            return BootstrapStep::Rejected(StopReason::Identity(format!(
                "the cluster has replaced this data directory with a newer one for node {}: move this directory aside \
                 so that the node can rejoin",
                own.node_id
            )));
        }
        if own.node_id.0 > NODE_NUMBER_MAX {
            return BootstrapStep::Joining(format!(
                "this node's ID is too high to join a cluster: set --node-id to {NODE_NUMBER_MAX} or lower"
            ));
        }
        if let Err(error) = self.identity.assign_joined_id(self.options.clock.unix_time()) {
            return BootstrapStep::Joining(format!("cannot write the identity file: {error}"));
        }
        let node_id = own.node_id.0;
        tracing::info!(node_id, "the cluster already exists and this data directory is new: joining it");
        BootstrapStep::RaftIdChanged
    }

    /// Initializes the Raft group with this node and the peers in `responses`.
    pub(super) async fn initialize(&self, responses: PeerResponses) -> BootstrapStep {
        let own = self.identity.get();
        let is_restore = self.options.restore.is_some() || self.options.bootstrap_from.is_some();
        let new_cluster = self.identity.pending_cluster().unwrap_or_else(identity::new_cluster_id);
        let cluster = match self.identity.record_cluster(new_cluster) {
            Ok(cluster) => cluster,
            Err(error) => return BootstrapStep::Waiting(format!("cannot write the identity file: {error}")),
        };
        let mut members = BTreeMap::new();
        let is_initial_member = |node_number: &NodeNumber| !is_restore || *node_number == self.options.node_id;
        for (number, address) in self.options.peers.iter().filter(|(number, _)| is_initial_member(number)) {
            let (id, incarnation, client_address, level_max) = match responses.get(number) {
                // A build that does not report its format level supports only the first level.
                Some(peer) => (peer.node_id, peer.incarnation, peer.address.clone(), peer.level_max.max(LEVEL_MIN)),
                None => (own.node_id.0, own.incarnation, self.options.client_address.clone(), self.options.level_max),
            };
            let member = Member { peer_address: address.clone(), client_address, incarnation, level_max };
            members.insert(RaftId(id), member);
        }
        tracing::info!(%cluster, members = members.len(), "forming the cluster");
        if !is_restore {
            tracing::info!(
                "this cluster is new. If it replaces a lost one, clients may still act on locks from the lost cluster: \
                 see \"Restore the cluster\" in docs/runbook.md"
            );
        }
        let listed = members.iter().map(|(id, member)| format!("{id}={}", member.peer_address));
        let listed = listed.collect::<Vec<_>>().join(",");
        failpoint!("formation::initialize::before", pass);
        let initialized = self.raft.initialize(members).await;
        failpoint!("formation::initialize::after", pass);
        match initialized {
            Ok(()) => {
                let node = own.node_id.0;
                tracing::info!(target: AUDIT_TARGET, act = "form_cluster", node, %cluster, members = listed, result = "done");
                BootstrapStep::Bootstrapped
            }
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => BootstrapStep::Bootstrapped,
            Err(error) => BootstrapStep::Waiting(format!("the cluster cannot be formed yet: {error}")),
        }
    }
}

/// Returns whether the address uses a hostname, which may later resolve to a different host.
pub(crate) fn is_hostname(address: &str) -> bool {
    host_of(address).parse::<std::net::IpAddr>().is_err()
}

fn describe_cluster_mismatch(responses: &PeerResponses) -> String {
    let describe = |(id, response): (&NodeNumber, &pb::IdentifyResponse)| {
        response.cluster_id.as_ref().map(|cluster| format!("node {id} is in cluster {cluster}"))
    };
    let all: Vec<String> = responses.iter().filter_map(describe).collect();
    format!(
        "the peers belong to different clusters: {}. See \"Nodes of different clusters\" in docs/runbook.md, or \
         remove the nodes of the wrong cluster from --peers",
        all.join(", ")
    )
}
