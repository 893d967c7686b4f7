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
use leasehold_state_machine::LEVEL_FIRST;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::apply::published::PublishedState;
use crate::cluster::join::doubt;
use crate::cluster::place::Place;
use crate::cluster::restore::take_founders;
use crate::leader::bootstrap_command::{ClockBehind, Founding};
use crate::leader::probe;
use crate::options::NodeOptions;
use crate::raft::Raft;
use crate::storage::identity::{self, Identity, IdentityFile};
use crate::transport::Transport;
use crate::types::audit::AUDIT;
use crate::types::{Member, SLOT_MAX, StopReason, is_joined, list, slot_of};

const RETRY: Duration = Duration::from_millis(100);
/// Rounds between two log lines about what this node waits for.
const ROUNDS_PER_LOG: u32 = 50;
/// How long a node that lists only itself listens for a cluster that knows it, before it founds one of its own. The
/// leader of such a cluster sends several heartbeats in this time.
const LISTEN: Duration = Duration::from_secs(2);

pub(crate) struct Formation {
    pub(crate) raft: Raft,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) options: NodeOptions,
    pub(crate) founding: Founding,
    pub(crate) published: Arc<PublishedState>,
    /// When this node started, in monotonic time.
    pub(crate) since: Duration,
    pub(crate) standing: Arc<Mutex<Standing>>,
}

/// What this node is to its cluster. The texts say what it waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Standing {
    /// There is no cluster yet, as far as this node knows.
    Founding(String),
    /// The cluster is there, and this node is not a voter yet.
    Joining(String),
    Member,
}

/// Why a formation is over.
pub(crate) enum End {
    /// The node is a member, or it stops.
    Member,
    Refused(StopReason),
    /// The data folder has taken another Raft id, and openraft has to start anew under it.
    OtherId,
}

/// The result of one round of questions to the peers.
pub(super) enum Step {
    Formed,
    Wait(String),
    /// Nothing changes here until an operator acts.
    Hindered(String),
    /// The same for a node whose cluster is formed.
    Join(String),
    Refused(StopReason),
    OtherId,
}

/// What the listed peers answered, by node.
pub(super) type Answers = BTreeMap<u64, pb::IdentifyResponse>;

impl Formation {
    /// Returns once this node is a member of a cluster, or must not be one.
    pub(crate) async fn run(self, stop: CancellationToken) -> End {
        let mut round = 0_u32;
        loop {
            let Some(step) = stop.run_until_cancelled(Box::pin(self.step())).await else { return End::Member };
            let is_due = round.is_multiple_of(ROUNDS_PER_LOG);
            let node_id = self.options.node_id;
            let standing = match step {
                Step::Formed => {
                    self.identity.intend_nothing();
                    self.note_joined();
                    Standing::Member
                }
                Step::Refused(reason) => return End::Refused(reason),
                Step::OtherId => return End::OtherId,
                Step::Wait(why) => {
                    if is_due {
                        tracing::info!(node_id, "not a member yet: {why}");
                    }
                    Standing::Founding(why)
                }
                Step::Hindered(why) => {
                    if is_due {
                        tracing::warn!(node_id, "cluster not formed: {why}");
                    }
                    Standing::Founding(why)
                }
                Step::Join(why) => {
                    if is_due {
                        tracing::warn!(node_id, "not a member yet: {why}");
                    }
                    Standing::Joining(why)
                }
            };
            *self.standing.lock() = standing.clone();
            if standing == Standing::Member {
                return End::Member;
            }
            round += 1;
            if stop.run_until_cancelled(tokio::time::sleep(RETRY)).await.is_none() {
                return End::Member;
            }
        }
    }

    /// Writes the audit line of a data folder that has just become a voter. After a restart it is one at once.
    fn note_joined(&self) {
        let own = self.identity.get();
        if let Some(cluster) = own.cluster
            && is_joined(own.node_id)
            && matches!(*self.standing.lock(), Standing::Joining(_))
        {
            let (node, address) = (self.options.node_id, &self.options.peer_address);
            tracing::info!(target: AUDIT, act = "join_cluster", node, address, %cluster, result = "done");
        }
    }

    /// What this node is to its cluster. None once openraft has stopped.
    async fn place(&self, own: Identity) -> Option<Place> {
        let has_voted = self.identity.has_voted();
        // A moment after the start, openraft's metrics do not show yet what is in the log.
        let place = self.raft.with_raft_state(move |state| {
            let known = &state.membership_state;
            Place::of(own, has_voted, known.committed().membership(), known.effective().membership())
        });
        place.await.ok()
    }

    async fn step(&self) -> Step {
        let own = self.identity.get();
        let Some(place) = self.place(own).await else { return Step::Wait("this node is stopping".to_owned()) };
        if place == Place::Member {
            if is_joined(own.node_id) {
                // Not before: a change that is not committed may come to nothing, and then it joins once more.
                self.identity.note_vote();
                tracing::info!(node_id = self.options.node_id, "this node has joined as a voter");
            }
            return Step::Formed;
        }
        let mut answers = Answers::new();
        let mut silent = Vec::new();
        for (id, address) in self.options.peers.iter().filter(|(id, _)| **id != self.options.node_id) {
            failpoint!("formation::ask::before", pass);
            match self.transport.identify(address).await {
                Ok(answer) if slot_of(answer.node_id) != *id => {
                    let other = slot_of(answer.node_id);
                    if !is_name(address) {
                        return Step::Refused(StopReason::Identity(format!(
                            "peers: {address} is listed as node {id}, but node {other} is running there"
                        )));
                    }
                    // The name of a pod that has moved may lead to another one for a while.
                    self.transport.leave(address);
                    silent.push(format!("node {id} at {address}: node {other} is running there instead"));
                }
                Ok(answer) => drop(answers.insert(*id, answer)),
                Err(status) => silent.push(format!("node {id} at {address}: {}", status.message())),
            }
        }
        let founders = take_founders(&mut answers);
        if let Some(anew) = self.options.anew.as_ref().filter(|_| !is_joined(own.node_id))
            && let Some(step) = self.found_anew(anew, &answers, &founders).await
        {
            return step;
        }
        // A node joins a cluster only after the leader of that cluster has spoken to it. So a peer that has joined one
        // shows that the cluster is formed, wherever its members are.
        let clusters: BTreeSet<&String> = answers.values().filter_map(|answer| answer.cluster_id.as_ref()).collect();
        match clusters.len() {
            0 if !founders.is_empty() => {
                Step::Wait(format!("node {} is restoring the cluster; this node will join it", list(&founders)))
            }
            0 if is_joined(own.node_id) => {
                let why = "no reachable node in --peers belongs to a cluster";
                Step::Join(if silent.is_empty() {
                    why.to_owned()
                } else {
                    format!("{why}; unreachable: {}", silent.join("; "))
                })
            }
            0 => self.found(answers, &silent).await,
            // A leader tells it that it is a member, or its peers that it was replaced (`membership::removal`). It must
            // not join again: the folder that has replaced it may only be off.
            1 if place == Place::Voted => {
                Step::Join("waiting for the cluster to confirm that this data directory is a member".to_owned())
            }
            1 => self.find_place(own, &answers, &silent).await,
            _ => Step::Refused(StopReason::Identity(two_clusters(&answers))),
        }
    }

    /// Forms a cluster if that is this node's task, and all peers are new.
    async fn found(&self, answers: Answers, silent: &[String]) -> Step {
        if !self.options.bootstrap {
            return Step::Wait("started without --bootstrap; waiting to be added to a cluster".into());
        }
        if !silent.is_empty() {
            return Step::Wait(format!(
                "waiting for all peers to confirm that they are new; unreachable: {}",
                silent.join("; ")
            ));
        }
        if self.options.peers.keys().next() != Some(&self.options.node_id) {
            return Step::Wait("waiting for the node with the lowest ID in --peers to form the cluster".into());
        }
        if self.options.peers.len() == 1 {
            if let Some(seeker) = self.transport.book.seeker() {
                return Step::Hindered(format!(
                    "this node has lost its data, but an existing cluster still lists it as a member: add {seeker} to \
                     --peers so that it can rejoin"
                ));
            }
            let waited = self.options.clock.monotonic().saturating_sub(self.since);
            // No other machine knows this one by a loopback address.
            if waited < LISTEN && !is_loopback(&self.options.peer_address) {
                return Step::Wait("checking whether an existing cluster has this node as a member".to_owned());
            }
        }
        if let Err(behind) = self.check_clocks().await {
            return Step::Hindered(behind.to_string());
        }
        self.initialize(answers).await
    }

    /// Reads the peers' clocks, and checks that the first leader can seed the counters from them.
    pub(super) async fn check_clocks(&self) -> Result<(), ClockBehind> {
        probe::read_clocks(&self.raft, &self.published, &self.transport).await;
        self.transport.clocks.settle().await;
        self.founding.counter_start(self.transport.clocks.median_or_own()).map(drop)
    }

    /// Finds out what this node is to a cluster that is formed, and joins it if it has no place there yet.
    async fn find_place(&self, own: Identity, answers: &Answers, silent: &[String]) -> Step {
        let theirs = answers.values().find_map(|answer| answer.cluster_id.clone()).unwrap_or_default();
        if let Some(cluster) = own.cluster.map(|cluster| cluster.to_string()).filter(|cluster| *cluster != theirs) {
            return Step::Join(format!(
                "this data directory belongs to cluster {cluster}, but the peers belong to another cluster ({theirs}): \
                 correct --peers, or move the directory aside to join them"
            ));
        }
        let members: Vec<&pb::Member> = answers.values().flat_map(|answer| &answer.members).collect();
        if members.is_empty() {
            return Step::Wait("the cluster is formed; waiting for its leader to contact this node".into());
        }
        let is_own = |member: &&pb::Member| member.node_id == own.node_id && member.incarnation == own.incarnation;
        if !is_joined(own.node_id) && members.iter().any(is_own) {
            return Step::Wait("the cluster is formed; waiting for its leader to contact this node".into());
        }
        // A cluster that was founded anew has one member at first, and says whom it waits for.
        let is_awaited = answers.values().any(|answer| answer.awaited.contains(&self.options.node_id));
        if let Some(why) = doubt(&theirs, self.options.peers.len() - 1, answers, silent).filter(|_| !is_awaited) {
            return Step::Join(why);
        }
        if is_joined(own.node_id) {
            return self.join(own, theirs, answers).await;
        }
        if own.cluster.is_some() {
            // It may have voted, and has no log.
            return Step::Refused(StopReason::Identity(format!(
                "the cluster has replaced this data directory with a newer one for node {}: move this directory aside \
                 so that the node can rejoin",
                own.node_id
            )));
        }
        if own.node_id > SLOT_MAX {
            return Step::Join(format!(
                "this node's ID is too high to join a cluster: set --node-id to {SLOT_MAX} or lower"
            ));
        }
        match self.identity.take_joined_id(self.options.clock.unix()) {
            Ok(()) => {
                tracing::info!(
                    node_id = own.node_id,
                    "the cluster already exists and this data directory is new: joining it"
                );
                Step::OtherId
            }
            Err(error) => Step::Join(format!("cannot write the identity file: {error}")),
        }
    }

    /// Forms the cluster with the nodes that have answered, and this one.
    pub(super) async fn initialize(&self, answers: Answers) -> Step {
        let own = self.identity.get();
        let is_anew = self.options.anew.is_some();
        let new = self.identity.intended().unwrap_or_else(identity::new_cluster);
        let cluster = match self.identity.join(new) {
            Ok(cluster) => cluster,
            Err(error) => return Step::Wait(format!("cannot write the identity file: {error}")),
        };
        let mut members = BTreeMap::new();
        let first = |slot: &u64| !is_anew || *slot == self.options.node_id;
        for (slot, address) in self.options.peers.iter().filter(|(slot, _)| first(slot)) {
            let (id, incarnation, client_address, level_max) = match answers.get(slot) {
                // A build that does not tell its level supports only the first one.
                Some(peer) => (peer.node_id, peer.incarnation, peer.address.clone(), peer.level_max.max(LEVEL_FIRST)),
                None => (own.node_id, own.incarnation, self.options.client_address.clone(), self.options.level_max),
            };
            members.insert(id, Member { peer_address: address.clone(), client_address, incarnation, level_max });
        }
        tracing::info!(%cluster, members = members.len(), "forming the cluster");
        if !is_anew {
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
                tracing::info!(target: AUDIT, act = "form_cluster", node, %cluster, members = listed, result = "done");
                Step::Formed
            }
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Step::Formed,
            Err(error) => Step::Wait(format!("the cluster cannot be formed yet: {error}")),
        }
    }
}

/// Whether an address has a name in it, which may lead elsewhere later.
fn is_name(address: &str) -> bool {
    host_of(address).parse::<std::net::IpAddr>().is_err()
}

fn two_clusters(answers: &Answers) -> String {
    let belongs = |(id, answer): (&u64, &pb::IdentifyResponse)| {
        answer.cluster_id.as_ref().map(|cluster| format!("node {id} is in cluster {cluster}"))
    };
    let all: Vec<String> = answers.iter().filter_map(belongs).collect();
    format!(
        "the peers belong to different clusters: {}. See \"Nodes of different clusters\" in docs/runbook.md, or \
         remove the nodes of the wrong cluster from --peers",
        all.join(", ")
    )
}
