//! Makes a node a member: of the cluster that it finds, or of one that it forms (RULES.md, M58 and M69).
//!
//! This task runs alongside openraft until the node is a member. An empty node that finds no cluster waits until
//! `cluster::init` has decided to form one, and then initializes the Raft group. If the cluster was formed without this
//! data directory, the directory gets a new Raft id and the node joins (see `cluster::join`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_failpoints::failpoint;
use leasehold_proto::peer as pb;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::apply::published::PublishedState;
use crate::cluster::init::InitError;
use crate::cluster::join::reason_to_delay_join;
use crate::cluster::peer_lists::check_same_peers;
use crate::cluster::peer_survey::{PeerResponses, PeerSurvey};
use crate::cluster::voter_status::VoterStatus;
use crate::leader::bootstrap_command::BootstrapCommand;
use crate::options::NodeOptions;
use crate::raft::Raft;
use crate::storage::identity::{Identity, IdentityFile};
use crate::storage::init_record::{InitRecord, PendingInit};
use crate::transport::Transport;
use crate::types::audit::AUDIT_TARGET;
use crate::types::{Member, NODE_NUMBER_MAX, NodeNumber, RaftId, StopReason};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The number of rounds between log lines that report what this node is waiting for.
const ROUNDS_PER_LOG_LINE: u32 = 50;

/// The restore comes first, because a plain init after a loss would grant locks that clients still hold.
const INIT_ADVICE: &str = "this node is empty, and has found no cluster. To replace a lost cluster, run `leasehold cluster \
     init --from BACKUP`. Only for a cluster that has never served, run `leasehold cluster init`";
/// Follows the evidence that a data directory is all that remains of a cluster.
const LOST_CLUSTER_ADVICE: &str = "that cluster is lost. See \"Restore the cluster\" in docs/runbook.md. To \
     continue without this node's data, move its data directory aside (on Kubernetes, delete its volume claim and its pod)";

pub(crate) struct Bootstrap {
    pub(crate) raft: Raft,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) init_record: Arc<InitRecord>,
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
    /// The node is empty, has found no cluster, and does not form one by itself.
    AwaitingInit(String),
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
    AwaitingInit(String),
    /// No progress is possible until an operator intervenes.
    Blocked(String),
    /// The cluster exists, and this node has not finished joining it.
    Joining(String),
    Rejected(StopReason),
    RaftIdChanged,
}

impl Bootstrap {
    /// Runs until this node is a member, is rejected, gets a new Raft id, or is stopped.
    pub(crate) async fn run(&self, stop: CancellationToken) -> BootstrapOutcome {
        let mut round = 0_u32;
        loop {
            let Some(step) = stop.run_until_cancelled(Box::pin(self.step())).await else {
                return BootstrapOutcome::Member;
            };
            let should_log = round.is_multiple_of(ROUNDS_PER_LOG_LINE);
            let node_id = self.options.node_id;
            match &step {
                BootstrapStep::Waiting(why) if should_log => tracing::info!(node_id, "not a member yet: {why}"),
                BootstrapStep::Blocked(why) | BootstrapStep::AwaitingInit(why) if should_log => {
                    tracing::warn!(node_id, "cluster not formed: {why}")
                }
                BootstrapStep::Joining(why) if should_log => tracing::warn!(node_id, "not a member yet: {why}"),
                _ => {}
            }
            let membership_state = match step {
                BootstrapStep::Bootstrapped => {
                    self.audit_join();
                    MembershipState::Member
                }
                BootstrapStep::Rejected(reason) => return BootstrapOutcome::Rejected(reason),
                BootstrapStep::RaftIdChanged => return BootstrapOutcome::RaftIdChanged,
                BootstrapStep::Waiting(why) | BootstrapStep::Blocked(why) => MembershipState::Bootstrapping(why),
                BootstrapStep::AwaitingInit(why) => MembershipState::AwaitingInit(why),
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
        let survey = match PeerSurvey::run(&self.options, &self.transport).await {
            Ok(survey) => survey,
            Err(problem) => return BootstrapStep::Rejected(StopReason::Identity(problem)),
        };
        let PeerSurvey { responses, unreachable } = &survey;
        // A node adopts a cluster id only after that cluster's leader has contacted it. A peer with a cluster id
        // therefore proves that the cluster exists, wherever its members are.
        let clusters: BTreeSet<&String> =
            responses.values().filter_map(|response| response.cluster_id.as_ref()).collect();
        match clusters.len() {
            0 => match self.init_record.pending() {
                Some(init) => self.initialize(init, survey).await,
                None => self.step_without_cluster(own, survey).await,
            },
            // Wait until a leader confirms the membership, or the peers report that this data directory was replaced
            // (`cluster::removal_watch`). The node must not rejoin, because its replacement may only be temporarily
            // down.
            1 if voter_status == VoterStatus::Unconfirmed => BootstrapStep::Joining(
                "waiting for the cluster to confirm that this data directory is a member".to_owned(),
            ),
            1 => self.join_existing_cluster(own, responses, unreachable).await,
            _ => BootstrapStep::Rejected(StopReason::Identity(describe_cluster_mismatch(responses))),
        }
    }

    /// Handles a round in which no responding peer belongs to a cluster.
    async fn step_without_cluster(&self, own: Identity, survey: PeerSurvey) -> BootstrapStep {
        let missing_peers = survey.describe_missing_peers();
        if own.node_id.is_joined() && missing_peers.is_some() {
            return BootstrapStep::Joining(format!(
                "no reachable node in --peers belongs to a cluster; unreachable: {}",
                survey.unreachable.join("; ")
            ));
        }
        // A node that was only about to join has not been contacted by a leader, so it is as new as the others.
        if own.cluster.is_some() {
            let lost = format!(
                "this node began to join a cluster, but all other nodes in --peers are new, so {LOST_CLUSTER_ADVICE}"
            );
            return missing_peers.map_or(BootstrapStep::Joining(lost), BootstrapStep::Waiting);
        }
        if let Some(reason) = self.describe_join_hint() {
            return BootstrapStep::Blocked(reason);
        }
        if !self.options.bootstrap {
            return BootstrapStep::AwaitingInit(match survey.unreachable.as_slice() {
                [] => INIT_ADVICE.to_owned(),
                peers => format!("{INIT_ADVICE}. Both need all peers; unreachable: {}", peers.join("; ")),
            });
        }
        if let Err(reason) = check_same_peers(&self.options, &survey.responses) {
            return BootstrapStep::Blocked(reason);
        }
        if let Some(reason) = missing_peers {
            return BootstrapStep::Waiting(reason);
        }
        if self.options.peers.keys().next() != Some(&self.options.node_id) {
            let reason = "waiting for the node with the lowest ID in --peers to form the cluster";
            return BootstrapStep::Waiting(reason.into());
        }
        // The file is read at startup, so a service manager retries by restarting the node.
        if let Err(problem) = self.configured_rehearsal() {
            return BootstrapStep::Rejected(StopReason::Fatal(problem));
        }
        match self.decide(None, &survey.responses).await.map(|_| self.init_record.pending()) {
            Ok(Some(init)) => self.initialize(init, survey).await,
            Ok(None) => BootstrapStep::Waiting("a cluster has contacted this node".to_owned()),
            Err(InitError::Unavailable(reason)) => BootstrapStep::Waiting(reason),
            Err(InitError::Rejected(reason)) => BootstrapStep::Blocked(reason),
        }
    }

    /// Returns advice if this node lists only itself, but a cluster sends messages to its previous data directory.
    pub(super) fn describe_join_hint(&self) -> Option<String> {
        let member = self.transport.address_book.join_hint().filter(|_| self.options.peers.len() == 1)?;
        Some(format!(
            "this node has lost its data, but an existing cluster still lists it as a member: add {member} to --peers so \
             that it can rejoin"
        ))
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

    /// Initializes the Raft group. A restored cluster starts with this node alone, so that no node without the backup can
    /// become its first leader. Any other cluster starts with all peers.
    async fn initialize(&self, PendingInit { cluster, restore }: PendingInit, survey: PeerSurvey) -> BootstrapStep {
        let (own, is_restore) = (self.identity.get(), restore.is_some());
        if let Some(reason) = survey.describe_missing_peers().filter(|_| !is_restore) {
            return BootstrapStep::Waiting(reason);
        }
        if let Some(backup) = restore.as_ref().and_then(|restore| restore.backup.as_ref()) {
            let action = if cluster.is_rehearsal() { "rehearsing a restore of" } else { "restoring" };
            tracing::info!("{action} cluster {} from the backup dated {}", backup.cluster, backup.format_created_at());
        }
        let mut members = BTreeMap::new();
        let is_initial_member = |node_number: &NodeNumber| !is_restore || *node_number == self.options.node_id;
        for (number, address) in self.options.peers.iter().filter(|(number, _)| is_initial_member(number)) {
            let (id, incarnation, client_address, level_max) = match survey.responses.get(number) {
                Some(peer) => (peer.node_id, peer.incarnation, peer.address.clone(), peer.level_max),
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
