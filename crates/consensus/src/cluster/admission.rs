//! The leader's side of a join (RULES.md, M69).
//!
//! The joining node drives the process by repeating its request until it is a voter. Each step rereads the membership,
//! so the join survives a failure of the node, the leader or the request between steps.
//!
//! 1. The new data directory is added as a learner. It receives the log but does not count toward a quorum.
//! 2. Once it has nearly caught up, a single membership change promotes it and removes the old member with the same
//!    node number.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use leasehold_failpoints::failpoint;
use leasehold_proto::peer as pb;
use openraft::ChangeMembers;

use crate::apply::published::PublishedState;
use crate::cluster::changes::{DEAD_MEMBER_TIMEOUT, MembershipChanger, is_joint, promotion_change};
use crate::cluster::size_limit::{SharedClusterSize, SizeLimit};
use crate::storage::identity::IdentityFile;
use crate::transport::{Transport, is_from_member};
use crate::types::{Member, Membership, NodeNumber, RaftId, voter_members};

/// A learner is promoted to voter once it lags by at most this many entries.
const PROMOTION_LAG_ENTRIES_MAX: u64 = 100;
/// How long the old member must be unreachable before a new one at the same address replaces it. A member that has only
/// changed its address contacts the leader within this time.
const ADDRESS_CHANGE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between admission steps, and therefore between progress updates to the joining node.
const STEP_INTERVAL: Duration = Duration::from_millis(100);

/// A node that has requested to join.
#[derive(Debug, Clone)]
pub(crate) struct JoinCandidate {
    pub(crate) id: RaftId,
    pub(crate) member: Member,
    pub(crate) cluster_id: String,
    /// Whether the node was started with `--join`, which allows a node number that the cluster does not have yet.
    pub(crate) is_new_node: bool,
}

impl From<pb::JoinRequest> for JoinCandidate {
    fn from(request: pb::JoinRequest) -> Self {
        let member = Member {
            peer_address: request.peer_address,
            client_address: request.address,
            incarnation: request.incarnation,
            level_max: request.level_max,
        };
        Self { id: RaftId(request.member_id), member, cluster_id: request.cluster_id, is_new_node: request.new_node }
    }
}

/// Admits joining nodes while this node is the leader.
#[derive(Clone)]
pub(crate) struct Admission {
    pub(crate) changer: Arc<MembershipChanger>,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) cluster_size: SharedClusterSize,
}

/// The settings of a voter that decide whether a node may be added.
#[derive(Debug)]
struct VoterSettings {
    number: NodeNumber,
    peer_address: String,
    /// The node numbers in the `--peers` that the voter was started with.
    listed: Vec<NodeNumber>,
    cluster_size: Option<NodeNumber>,
}

impl VoterSettings {
    /// Returns an error with advice for the operator if this voter objects to the new node.
    fn check_new_node(&self, number: NodeNumber, address: &str) -> Result<(), String> {
        let voter = self.number;
        // Any other peer, even a removed one, keeps the voter from bootstrapping by itself.
        if self.listed.iter().all(|node| *node == voter) {
            return Err(format!(
                "node {voter} lists no other node in --peers, and would bootstrap a second cluster if it lost its data: \
                 add {number}={address} to its --peers and restart it"
            ));
        }
        if let Some(size) = self.cluster_size
            && (SizeLimit { size, reader_address: &self.peer_address }).excludes(number, address)
        {
            return Err(format!(
                "node {voter} reads {size} in its cluster-size-file, and would remove node {number} at its next stop: \
                 raise that number, or on Kubernetes wait up to two minutes for the ConfigMap to reach all pods"
            ));
        }
        Ok(())
    }
}

/// The leader's view of the member that a candidate would replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OldMemberState {
    /// The old member still responds.
    Reachable,
    /// The candidate responds at the old member's last address, and the old member has been unreachable for this long.
    AddressReused(Duration),
    /// The old member has been unreachable for this long.
    Unreachable(Duration),
}

impl OldMemberState {
    /// Returns an error with advice for the operator if the old member may still come back.
    fn check_replaceable(self, node_number: NodeNumber, address: &str) -> Result<(), String> {
        match self {
            Self::AddressReused(unreachable_for) if unreachable_for >= ADDRESS_CHANGE_TIMEOUT => Ok(()),
            Self::Unreachable(unreachable_for) if unreachable_for >= DEAD_MEMBER_TIMEOUT => Ok(()),
            Self::AddressReused(_) => Err(format!(
                "node {node_number} was recently running with a different data directory: waiting {} s before this node \
                 replaces the old member",
                ADDRESS_CHANGE_TIMEOUT.as_secs()
            )),
            Self::Reachable => Err(format!(
                "node {node_number} is already running at {address} with a different data directory: two nodes have the ID \
                 {node_number}. Stop one of them, or give the new one a unique ID"
            )),
            Self::Unreachable(unreachable_for) => Err(format!(
                "node {node_number} was last seen at {address} {} s ago, and this node has a different address. This node \
                 will replace the old member once that member has been unreachable for {} minutes. To skip the wait, \
                 start this node at {address}, or run `leasehold cluster remove {node_number}` and start it with --join",
                unreachable_for.as_secs(),
                DEAD_MEMBER_TIMEOUT.as_secs() / 60
            )),
        }
    }
}

impl Admission {
    /// Admits a node and streams its progress. The stream ends once the node is a voter, or with the reason why it
    /// cannot be admitted.
    pub(crate) fn admit(self, candidate: JoinCandidate) -> impl Stream<Item = pb::JoinProgress> + Send {
        async_stream::stream! {
            loop {
                let progress = Box::pin(self.step(&candidate)).await;
                let is_catching_up = progress.state() == pb::join_progress::State::CatchingUp;
                yield progress;
                if !is_catching_up {
                    return;
                }
                tokio::time::sleep(STEP_INTERVAL).await;
            }
        }
    }

    async fn step(&self, candidate: &JoinCandidate) -> pb::JoinProgress {
        use pb::join_progress::State;
        let progress =
            |state: State, reason: String| pb::JoinProgress { state: state.into(), why: reason, ..Default::default() };
        // A leader whose disk was replaced asks itself, because its peers still name its address as the leader's.
        let Some(own_cluster) = self.identity.get().cluster.map(|cluster| cluster.to_string()) else {
            return progress(State::NotLeading, String::new());
        };
        if own_cluster != candidate.cluster_id {
            let reason = format!("the leader belongs to cluster {own_cluster}, not {}", candidate.cluster_id);
            return progress(State::Refused, reason);
        }
        if !candidate.id.matches_incarnation(candidate.member.incarnation) {
            return progress(State::Refused, format!("invalid member ID {} for a joining node", candidate.id));
        }
        let Some(committed) = self.changer.committed_membership() else {
            return progress(State::NotLeading, String::new());
        };
        let (membership, id) = (committed.membership(), candidate.id);
        let catching_up = || {
            let (matched, last) = self.changer.replication_progress(id);
            pb::JoinProgress { state: State::CatchingUp.into(), why: String::new(), matched, last }
        };
        if is_joint(membership) {
            // Wait for the joint configuration to be completed. Starting another change now would resolve it
            // incorrectly.
            return catching_up();
        }
        if membership.voter_ids().any(|voter| voter == id) {
            return progress(State::Voter, String::new());
        }
        let level = self.published.current_level();
        if candidate.member.level_max < level {
            let reason = format!(
                "the cluster is at format level {level}, but this node cannot join because it supports only levels up \
                 to {}. Install the same build as on the other nodes",
                candidate.member.level_max
            );
            return progress(State::TooOld, reason);
        }
        let learner = membership.get_node(&id);
        if learner.is_some_and(|learner| learner.incarnation != candidate.member.incarnation) {
            let reason = "another data directory has the same member ID: move this node's data directory aside and \
                          restart the node";
            return progress(State::Refused, reason.to_owned());
        }
        if learner.is_some() {
            let (matched, last) = self.changer.replication_progress(id);
            if !has_caught_up(matched, last) {
                return catching_up();
            }
        }
        // A learner is checked again, because the old member may have come back while the learner was catching up.
        if let Err(reason) = self.check_candidate(candidate, membership).await {
            return progress(State::Refused, reason);
        }
        if learner.is_some() {
            tracing::info!(node = id.number(), member = id.0, "a joining node has caught up: promoting it to voter");
            self.changer.change_membership(&committed, promotion_change(membership, id)).await;
        } else {
            tracing::info!(node = id.number(), member = id.0, "a node is joining with a new data directory");
            let nodes = BTreeMap::from([(id, candidate.member.clone())]);
            self.changer.change_membership(&committed, ChangeMembers::AddNodes(nodes)).await;
            failpoint!("membership::learner::after", pass);
        }
        catching_up()
    }

    /// Rejects a candidate that is unreachable, or whose node may still be running on another data directory.
    async fn check_candidate(&self, candidate: &JoinCandidate, membership: &Membership) -> Result<(), String> {
        let (number, address) = (candidate.id.number(), &candidate.member.peer_address);
        if !self.transport.is_member_at(address, candidate.id, &candidate.member).await {
            return Err(format!(
                "the leader cannot reach node {number} at {address}, its address in --peers: correct the address, or \
                 open the port"
            ));
        }
        let old: Vec<(RaftId, &Member)> = voter_members(membership).filter(|(id, _)| id.number() == number).collect();
        if old.is_empty() {
            let is_expected = self.transport.address_book.configured_nodes().contains(&number)
                && self.published.state.read().grace_period_left_ms().is_some();
            if !candidate.is_new_node && !is_expected {
                return Err(format!("the cluster has no node {number}: start this node with --join to add it"));
            }
            return self.check_can_add_node(candidate, membership).await;
        }
        for (id, member) in old {
            let found = self.transport.address_book.find_peer(id, member, &self.transport).await;
            let last_address = self.transport.address_book.address(id, member);
            let state = match found {
                Some(_) => OldMemberState::Reachable,
                None if last_address == *address => OldMemberState::AddressReused(self.changer.time_since_contact(id)),
                None => OldMemberState::Unreachable(self.changer.time_since_contact(id)),
            };
            state.check_replaceable(number, &last_address)?;
        }
        Ok(())
    }

    /// Rejects a new node while any voter is unreachable or objects to it.
    async fn check_can_add_node(&self, candidate: &JoinCandidate, membership: &Membership) -> Result<(), String> {
        for (id, member) in voter_members(membership) {
            let settings = self.query_settings(id, member).await?;
            settings.check_new_node(candidate.id.number(), &candidate.member.peer_address)?;
        }
        Ok(())
    }

    async fn query_settings(&self, id: RaftId, member: &Member) -> Result<VoterSettings, String> {
        let (number, book) = (id.number(), &self.transport.address_book);
        if id == self.changer.own_id() {
            let (peer_address, cluster_size) = (book.own_address.clone(), *self.cluster_size.lock());
            return Ok(VoterSettings { number, peer_address, listed: book.configured_nodes(), cluster_size });
        }
        let address = book.address(id, member);
        let response = self.transport.identify(&address).await.ok();
        let Some(response) = response.filter(|response| is_from_member(response, id, member)) else {
            book.mark_suspect(id);
            return Err(format!(
                "node {number} is unreachable: start it before you add a node. If it is gone for good, run \
                 `leasehold cluster remove {number}`, and this node joins in its place"
            ));
        };
        // The voter derives its DNS domain from its own name for itself, which may differ from the leader's.
        let own_entry = response.members.into_iter().find(|entry| entry.node_id == id.0);
        let peer_address = own_entry.map_or(address, |entry| entry.peer_address);
        Ok(VoterSettings { number, peer_address, listed: response.listed, cluster_size: response.cluster_size })
    }
}

/// Returns whether a learner is close enough to the end of the log to be promoted. A voter that lags cannot help to
/// form a quorum.
fn has_caught_up(matched: u64, last: u64) -> bool {
    matched > 0 && matched + PROMOTION_LAG_ENTRIES_MAX >= last
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_active_member_is_not_replaced() {
        let error_for = |old: OldMemberState| old.check_replaceable(3, "10.0.0.3:7401").err().unwrap_or_default();
        assert!(error_for(OldMemberState::Reachable).contains("node 3 is already running at 10.0.0.3:7401"));
        assert!(error_for(OldMemberState::Unreachable(Duration::from_secs(40))).contains("40 s ago"));
        assert!(
            error_for(OldMemberState::Unreachable(DEAD_MEMBER_TIMEOUT - Duration::from_secs(1))).contains("10 minutes")
        );
        // A new leader may not have learned the old member's new address yet.
        assert!(
            error_for(OldMemberState::AddressReused(ADDRESS_CHANGE_TIMEOUT - Duration::from_millis(1)))
                .contains("was recently running")
        );
        assert_eq!(
            (
                error_for(OldMemberState::Unreachable(DEAD_MEMBER_TIMEOUT)),
                error_for(OldMemberState::AddressReused(ADDRESS_CHANGE_TIMEOUT))
            ),
            (String::new(), String::new())
        );
    }

    #[test]
    fn learner_is_caught_up_within_lag_limit() {
        let cases = [(0, 50), (1, 50), (900, 1_001), (901, 1_001), (1_001, 1_001)];
        assert_eq!(cases.map(|(matched, last)| has_caught_up(matched, last)), [false, true, false, true, true]);
    }

    #[test]
    fn new_node_is_rejected_only_if_voter_lists_nobody_but_itself() {
        let check = |listed: &[u64]| {
            let peer_address = "10.0.0.1:7401".to_owned();
            let voter = VoterSettings { number: 1, peer_address, listed: listed.to_vec(), cluster_size: None };
            voter.check_new_node(2, "10.0.0.2:7401")
        };
        assert!(check(&[1]).unwrap_err().contains("add 2=10.0.0.2:7401 to its --peers"));
        assert_eq!((check(&[1, 2]), check(&[1, 7])), (Ok(()), Ok(())));
    }

    #[test]
    fn new_node_is_rejected_above_the_size_of_a_voter_in_its_domain() {
        for (voter_address, cluster_size, address, is_admitted) in [
            ("pod-0.nodes.svc:7401", Some(3), "pod-3.nodes.svc:7401", false),
            ("pod-0.nodes.svc:7401", Some(4), "pod-3.nodes.svc:7401", true),
            ("pod-0.nodes.svc:7401", None, "pod-3.nodes.svc:7401", true),
            ("pod-0.nodes.svc:7401", Some(3), "vm.example.org:7401", true),
            ("pod-0.nodes.svc:7401", Some(3), "10.0.0.4:7401", true),
            ("10.0.0.1:7401", Some(3), "10.0.0.4:7401", false),
        ] {
            let peer_address = voter_address.to_owned();
            let voter = VoterSettings { number: 1, peer_address, listed: vec![1, 2, 3], cluster_size };
            assert_eq!(voter.check_new_node(4, address).is_ok(), is_admitted, "{voter:?}, {address}");
        }
    }
}
