//! How a new node finds its cluster, or forms one (RULES.md, M58 and M69).
//!
//! This runs beside openraft until the node is a member. Only the node with the lowest listed id initialises the group,
//! and only after all listed peers have said that they are new. If the cluster was formed without this data folder, the
//! folder takes a Raft id of its own, and the node joins (`joining`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_failpoints::failpoint;
use leasehold_platform::net::{host_of, is_loopback};
use leasehold_proto::peer as pb;
use leasehold_state_machine::LEVEL_MIN;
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
use crate::types::{Member, NODE_NUMBER_MAX, StopReason, format_numbers, is_joined_id, node_number};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Rounds between two log lines about what this node waits for.
const ROUNDS_PER_LOG: u32 = 50;
/// How long a node that lists only itself listens for a cluster that knows it, before it founds one of its own. The
/// leader of such a cluster sends several heartbeats in this time.
const SINGLE_NODE_BOOTSTRAP_DELAY: Duration = Duration::from_secs(2);

pub(crate) struct Bootstrap {
    pub(crate) raft: Raft,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) options: NodeOptions,
    pub(crate) bootstrap_command: BootstrapCommand,
    pub(crate) published: Arc<PublishedState>,
    /// When this node started, in monotonic time.
    pub(crate) started_at: Duration,
    pub(crate) membership_state: Arc<Mutex<MembershipState>>,
}

/// What this node is to its cluster. The texts say what it waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MembershipState {
    /// There is no cluster yet, as far as this node knows.
    Bootstrapping(String),
    /// The cluster is there, and this node is not a voter yet.
    Joining(String),
    Member,
}

/// Why a formation is over.
pub(crate) enum BootstrapOutcome {
    /// The node is a member, or it stops.
    Member,
    Rejected(StopReason),
    /// The data folder has taken another Raft id, and openraft has to start anew under it.
    RaftIdChanged,
}

/// The result of one round of questions to the peers.
pub(super) enum BootstrapStep {
    Formed,
    Wait(String),
    /// Nothing changes here until an operator acts.
    Blocked(String),
    /// The same for a node whose cluster is formed.
    Joining(String),
    Rejected(StopReason),
    RaftIdChanged,
}

/// What the listed peers answered, by node.
pub(super) type PeerResponses = BTreeMap<u64, pb::IdentifyResponse>;

impl Bootstrap {
    /// Returns once this node is a member of a cluster, or must not be one.
    pub(crate) async fn run(self, stop: CancellationToken) -> BootstrapOutcome {
        let mut round = 0_u32;
        loop {
            let Some(step) = stop.run_until_cancelled(Box::pin(self.step())).await else {
                return BootstrapOutcome::Member;
            };
            let should_log = round.is_multiple_of(ROUNDS_PER_LOG);
            let node_id = self.options.node_id;
            let membership_state = match step {
                BootstrapStep::Formed => {
                    self.identity.end_bootstrap();
                    self.audit_join();
                    MembershipState::Member
                }
                BootstrapStep::Rejected(reason) => return BootstrapOutcome::Rejected(reason),
                BootstrapStep::RaftIdChanged => return BootstrapOutcome::RaftIdChanged,
                BootstrapStep::Wait(why) => {
                    if should_log {
                        tracing::info!(node_id, "not a member yet: {why}");
                    }
                    MembershipState::Bootstrapping(why)
                }
                BootstrapStep::Blocked(why) => {
                    if should_log {
                        tracing::warn!(node_id, "cluster not formed: {why}");
                    }
                    MembershipState::Bootstrapping(why)
                }
                BootstrapStep::Joining(why) => {
                    if should_log {
                        tracing::warn!(node_id, "not a member yet: {why}");
                    }
                    MembershipState::Joining(why)
                }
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

    /// Writes the audit line of a data folder that has just become a voter. After a restart it is one at once.
    fn audit_join(&self) {
        let own = self.identity.get();
        if let Some(cluster) = own.cluster
            && is_joined_id(own.node_id)
            && matches!(*self.membership_state.lock(), MembershipState::Joining(_))
        {
            let (node, address) = (self.options.node_id, &self.options.peer_address);
            tracing::info!(target: AUDIT_TARGET, act = "join_cluster", node, address, %cluster, result = "done");
        }
    }

    /// What this node is to its cluster. None once openraft has stopped.
    async fn voter_status(&self, own: Identity) -> Option<VoterStatus> {
        let has_voted = self.identity.has_voted();
        // A moment after the start, openraft's metrics do not show yet what is in the log.
        let status = self.raft.with_raft_state(move |state| {
            let memberships = &state.membership_state;
            VoterStatus::from_memberships(
                own,
                has_voted,
                memberships.committed().membership(),
                memberships.effective().membership(),
            )
        });
        status.await.ok()
    }

    async fn step(&self) -> BootstrapStep {
        let own = self.identity.get();
        let Some(voter_status) = self.voter_status(own).await else {
            return BootstrapStep::Wait("this node is stopping".to_owned());
        };
        if voter_status == VoterStatus::Member {
            if is_joined_id(own.node_id) {
                // Not before: a change that is not committed may come to nothing, and then it joins once more.
                self.identity.record_vote();
                tracing::info!(node_id = self.options.node_id, "this node has joined as a voter");
            }
            return BootstrapStep::Formed;
        }
        let mut responses = PeerResponses::new();
        let mut unreachable = Vec::new();
        for (id, address) in self.options.peers.iter().filter(|(id, _)| **id != self.options.node_id) {
            failpoint!("formation::ask::before", pass);
            match self.transport.identify(address).await {
                Ok(response) if node_number(response.node_id) != *id => {
                    let other = node_number(response.node_id);
                    if !is_hostname(address) {
                        return BootstrapStep::Rejected(StopReason::Identity(format!(
                            "peers: {address} is listed as node {id}, but node {other} is running there"
                        )));
                    }
                    // The name of a pod that has moved may lead to another one for a while.
                    self.transport.drop_connections_to(address);
                    unreachable.push(format!("node {id} at {address}: node {other} is running there instead"));
                }
                Ok(response) => drop(responses.insert(*id, response)),
                Err(status) => unreachable.push(format!("node {id} at {address}: {}", status.message())),
            }
        }
        let restoring_nodes = take_restoring_nodes(&mut responses);
        if let Some(restore) = self.options.restore.as_ref().filter(|_| !is_joined_id(own.node_id))
            && let Some(step) = self.try_restore(restore, &responses, &restoring_nodes).await
        {
            return step;
        }
        // A node joins a cluster only after the leader of that cluster has spoken to it. So a peer that has joined one
        // shows that the cluster is formed, wherever its members are.
        let clusters: BTreeSet<&String> =
            responses.values().filter_map(|response| response.cluster_id.as_ref()).collect();
        match clusters.len() {
            0 if !restoring_nodes.is_empty() => BootstrapStep::Wait(format!(
                "node {} is restoring the cluster; this node will join it",
                format_numbers(&restoring_nodes)
            )),
            0 if is_joined_id(own.node_id) => {
                let reason = "no reachable node in --peers belongs to a cluster";
                BootstrapStep::Joining(if unreachable.is_empty() {
                    reason.to_owned()
                } else {
                    format!("{reason}; unreachable: {}", unreachable.join("; "))
                })
            }
            0 => self.try_bootstrap(responses, &unreachable).await,
            // A leader tells it that it is a member, or its peers that it was replaced (`membership::removal`). It must
            // not join again: the folder that has replaced it may only be off.
            1 if voter_status == VoterStatus::Unconfirmed => BootstrapStep::Joining(
                "waiting for the cluster to confirm that this data directory is a member".to_owned(),
            ),
            1 => self.join_existing_cluster(own, &responses, &unreachable).await,
            _ => BootstrapStep::Rejected(StopReason::Identity(describe_cluster_mismatch(&responses))),
        }
    }

    /// Forms a cluster if that is this node's task, and all peers are new.
    async fn try_bootstrap(&self, responses: PeerResponses, unreachable: &[String]) -> BootstrapStep {
        if !self.options.bootstrap {
            return BootstrapStep::Wait("started without --bootstrap; waiting to be added to a cluster".into());
        }
        if !unreachable.is_empty() {
            return BootstrapStep::Wait(format!(
                "waiting for all peers to confirm that they are new; unreachable: {}",
                unreachable.join("; ")
            ));
        }
        if self.options.peers.keys().next() != Some(&self.options.node_id) {
            return BootstrapStep::Wait(
                "waiting for the node with the lowest ID in --peers to form the cluster".into(),
            );
        }
        if self.options.peers.len() == 1 {
            if let Some(contacting_member) = self.transport.address_book.contacting_member() {
                return BootstrapStep::Blocked(format!(
                    "this node has lost its data, but an existing cluster still lists it as a member: add {contacting_member} to \
                     --peers so that it can rejoin"
                ));
            }
            let waited = self.options.clock.monotonic().saturating_sub(self.started_at);
            // No other machine knows this one by a loopback address.
            if waited < SINGLE_NODE_BOOTSTRAP_DELAY && !is_loopback(&self.options.peer_address) {
                return BootstrapStep::Wait(
                    "checking whether an existing cluster has this node as a member".to_owned(),
                );
            }
        }
        if let Err(error) = self.check_clocks().await {
            return BootstrapStep::Blocked(error.to_string());
        }
        self.initialize(responses).await
    }

    /// Reads the peers' clocks, and checks that the first leader can seed the counters from them.
    pub(super) async fn check_clocks(&self) -> Result<(), ClockBehindError> {
        probe::read_clocks(&self.raft, &self.published, &self.transport).await;
        self.transport.clocks.wait_for_readings().await;
        self.bootstrap_command.counter_start(self.transport.clocks.median_or_own()).map(drop)
    }

    /// Finds out what this node is to a cluster that is formed, and joins it if it has no place there yet.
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
        if members.is_empty() {
            return BootstrapStep::Wait("the cluster is formed; waiting for its leader to contact this node".into());
        }
        let is_own = |member: &&pb::Member| member.node_id == own.node_id && member.incarnation == own.incarnation;
        if !is_joined_id(own.node_id) && members.iter().any(is_own) {
            return BootstrapStep::Wait("the cluster is formed; waiting for its leader to contact this node".into());
        }
        // A cluster that was founded anew has one member at first, and says whom it waits for.
        let is_expected = responses.values().any(|response| response.awaited.contains(&self.options.node_id));
        if let Some(reason) = reason_to_delay_join(&peer_cluster, self.options.peers.len() - 1, responses, unreachable)
            .filter(|_| !is_expected)
        {
            return BootstrapStep::Joining(reason);
        }
        if is_joined_id(own.node_id) {
            return self.join(own, peer_cluster, responses).await;
        }
        if own.cluster.is_some() {
            // It may have voted, and has no log.
            return BootstrapStep::Rejected(StopReason::Identity(format!(
                "the cluster has replaced this data directory with a newer one for node {}: move this directory aside \
                 so that the node can rejoin",
                own.node_id
            )));
        }
        if own.node_id > NODE_NUMBER_MAX {
            return BootstrapStep::Joining(format!(
                "this node's ID is too high to join a cluster: set --node-id to {NODE_NUMBER_MAX} or lower"
            ));
        }
        match self.identity.assign_joined_id(self.options.clock.unix()) {
            Ok(()) => {
                tracing::info!(
                    node_id = own.node_id,
                    "the cluster already exists and this data directory is new: joining it"
                );
                BootstrapStep::RaftIdChanged
            }
            Err(error) => BootstrapStep::Joining(format!("cannot write the identity file: {error}")),
        }
    }

    /// Forms the cluster with the nodes that have answered, and this one.
    pub(super) async fn initialize(&self, responses: PeerResponses) -> BootstrapStep {
        let own = self.identity.get();
        let is_restore = self.options.restore.is_some();
        let new_cluster = self.identity.pending_cluster().unwrap_or_else(identity::new_cluster_id);
        let cluster = match self.identity.join(new_cluster) {
            Ok(cluster) => cluster,
            Err(error) => return BootstrapStep::Wait(format!("cannot write the identity file: {error}")),
        };
        let mut members = BTreeMap::new();
        let is_initial_member = |node_number: &u64| !is_restore || *node_number == self.options.node_id;
        for (node_number, address) in
            self.options.peers.iter().filter(|(node_number, _)| is_initial_member(node_number))
        {
            let (id, incarnation, client_address, level_max) = match responses.get(node_number) {
                // A build that does not tell its level supports only the first one.
                Some(peer) => (peer.node_id, peer.incarnation, peer.address.clone(), peer.level_max.max(LEVEL_MIN)),
                None => (own.node_id, own.incarnation, self.options.client_address.clone(), self.options.level_max),
            };
            members.insert(id, Member { peer_address: address.clone(), client_address, incarnation, level_max });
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
                let node = own.node_id;
                tracing::info!(target: AUDIT_TARGET, act = "form_cluster", node, %cluster, members = listed, result = "done");
                BootstrapStep::Formed
            }
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => BootstrapStep::Formed,
            Err(error) => BootstrapStep::Wait(format!("the cluster cannot be formed yet: {error}")),
        }
    }
}

/// Whether an address has a name in it, which may lead elsewhere later.
fn is_hostname(address: &str) -> bool {
    host_of(address).parse::<std::net::IpAddr>().is_err()
}

fn describe_cluster_mismatch(responses: &PeerResponses) -> String {
    let describe = |(id, response): (&u64, &pb::IdentifyResponse)| {
        response.cluster_id.as_ref().map(|cluster| format!("node {id} is in cluster {cluster}"))
    };
    let all: Vec<String> = responses.iter().filter_map(describe).collect();
    format!(
        "the peers belong to different clusters: {}. See \"Nodes of different clusters\" in docs/runbook.md, or \
         remove the nodes of the wrong cluster from --peers",
        all.join(", ")
    )
}
