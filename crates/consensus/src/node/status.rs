//! The status that a node reports about itself and its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_platform::duration;
use leasehold_platform::tls::expiry_warning;
use leasehold_proto::peer as pb;
use leasehold_state_machine::{ClusterId, FencingToken, LogTime};

use crate::cluster::bootstrap::MembershipState;
use crate::cluster::join::percent_applied;
use crate::cluster::stale_peers::stale_peers_warning;
use crate::integrity::divergence::PeerAgreement;
use crate::leader::bootstrap_command::counter_to_time;
use crate::raft::progress::Progress;
use crate::storage::remedy::CHECK_NODES_ADVICE;
use crate::transport::convert::role_from_pb;
use crate::transport::links::LinkStats;
use crate::transport::{Transport, is_from_member};
use crate::types::{Member, NodeNumber, RaftId, Role, format_node_numbers};

/// How far the token counter may be ahead of the clocks without a warning. A restore takes longer than this.
const TOKEN_LEAD_MAX: Duration = Duration::from_secs(60);

/// One node's view of the cluster.
#[derive(Debug, Clone)]
pub struct ClusterStatus {
    /// The cluster id. `None` until the cluster is bootstrapped.
    pub cluster: Option<ClusterId>,
    /// The node number of the reporting node.
    pub node_id: NodeNumber,
    /// The node number of the leader, if known.
    pub leader: Option<NodeNumber>,
    /// The reporting node's Raft term.
    pub term: u64,
    /// The log time of the reporting node's applied state.
    pub log_time: LogTime,
    /// The current format level.
    pub level: u32,
    /// All nodes, ordered by node number.
    pub nodes: Vec<NodeState>,
    /// A message that explains why the cluster is not accepting commands. `None` if it is accepting them.
    pub problem: Option<String>,
    /// How many more nodes can fail without losing quorum. `None` if quorum is already lost.
    pub failures_tolerated: Option<u32>,
    /// Recommendations for the operator.
    pub advice: Option<String>,
}

/// The status of one node.
#[derive(Debug, Clone, Default)]
pub struct NodeState {
    /// The node number.
    pub id: NodeNumber,
    /// The Raft id, which changes when the node rejoins with a new data directory.
    pub raft_id: RaftId,
    pub is_voter: bool,
    /// The client address. Empty if the node did not respond and the address is unknown.
    pub address: String,
    pub peer_address: String,
    /// The role that the node reports. `Follower` if it did not respond.
    pub role: Role,
    /// The last applied log index, or 0 if the node did not respond.
    pub applied: u64,
    /// The highest supported format level, or 0 if the node did not respond.
    pub level_max: u32,
    /// The result of comparing this node's state hashes with the reporting node's. `None` for the reporting node
    /// itself.
    pub hash_agreement: Option<PeerAgreement>,
    /// Whether the node responded within a short timeout.
    pub is_up: bool,
    /// The build version. Empty if the node did not respond.
    pub version: String,
    /// The TLS mode of the node's ports: `none`, `optional` or `required`. Empty if not reported.
    pub encryption: String,
    /// The public names of the secrets that the node trusts. It uses the first one itself. Empty if it has none or did
    /// not report them.
    pub secrets: Vec<String>,
    /// The remaining validity of the node's certificate chain. `None` if it has none or did not report it.
    pub certificate_expires_in: Option<Duration>,
    /// The node's round trips and clock skew. Empty if not reported.
    pub link_stats: LinkStats,
    /// The node's leader priority. Leadership returns to the healthy voter with the highest one.
    pub leader_priority: u32,
    /// Whether the node became the leader through a manual transfer, and therefore ignores leader priorities.
    pub suspends_priorities: bool,
    /// What is wrong with the node or its links, and the remedy.
    pub problem: Option<String>,
    /// How many failures the other nodes would tolerate if this one stopped. `None` if that would end service.
    pub failures_tolerated_after_stop: Option<u32>,
    pub(crate) progress: Option<Progress>,
    /// The node numbers in the `--peers` that the node was started with. Empty if not reported.
    pub(crate) listed: Vec<NodeNumber>,
    /// The nodes that have reported to this one that they are waiting to join.
    pub(crate) waiting: Vec<pb::WaitingNode>,
}

/// Whether a node is ready to serve requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// The node has a leader and is not lagging.
    Ready,
    /// The node is not ready, for the given reason. The condition may clear shortly, so requests can wait for it.
    NotReady(String),
    /// The node serves renewals and releases but grants no new locks, because a node in its `--peers` belongs to
    /// another cluster.
    NoNewGrants(String),
    /// The node will not serve requests for some time, because it is joining, or the cluster is of an old format level
    /// or in the grace period after a restore. The message gives the reason.
    Unavailable(String),
}

impl NodeState {
    /// Returns the percentage of the log that a joining node has applied, or `None` if the node is not joining. `last`
    /// is the highest index that any node has applied.
    #[must_use]
    pub fn catch_up_percent(&self, last: u64) -> Option<u32> {
        (self.is_up && !self.is_voter).then(|| percent_applied(self.applied, last))
    }
}

/// Returns recommendations for the operator. `foreign_nodes` describes the nodes in `--peers` that belong to other
/// clusters.
pub(crate) fn operator_advice(
    members: &[NodeState],
    access_required: bool,
    foreign_nodes: Option<String>,
) -> Option<String> {
    let plaintext = access_required.then(|| plaintext_advice(members)).flatten();
    let foreign_nodes = foreign_nodes
        .map(|description| format!("{description}: see \"Nodes of different clusters\" in docs/runbook.md"));
    let (clock_skew, priorities) = (clock_skew_advice(members), suspended_priorities_advice(members));
    let all = [
        even_voter_count_advice(members),
        stale_peers_advice(members),
        plaintext,
        foreign_nodes,
        clock_skew,
        priorities,
    ];
    let certificates = members.iter().filter_map(|node| expiry_warning(node.id, node.certificate_expires_in?));
    let items: Vec<String> = certificates.chain(all.into_iter().flatten()).collect();
    (!items.is_empty()).then(|| items.join("; "))
}

/// Puts the nodes that are waiting to join, with their reasons, before the other advice.
pub(crate) fn with_waiting_nodes(members: &[NodeState], advice: Option<String>) -> Option<String> {
    // A report outlasts the join by a few seconds.
    let has_joined = |report: &pb::WaitingNode| {
        let mut running_voters = members.iter().filter(|node| node.is_voter && node.is_up);
        running_voters.any(|node| node.id == report.node && node.peer_address == report.peer_address)
    };
    let reports = members.iter().flat_map(|node| &node.waiting).filter(|report| !has_joined(report));
    let reasons: BTreeMap<_, _> = reports.map(|report| ((report.node, &report.peer_address), &report.reason)).collect();
    let waiting = reasons
        .into_iter()
        .map(|((node, address), reason)| format!("node {node} at {address} is waiting to join, and reports: {reason}"));
    let items: Vec<String> = waiting.chain(advice).collect();
    (!items.is_empty()).then(|| items.join("; "))
}

/// Warns if the tokens have followed clocks that were ahead. A restore cannot derive them from the time then (M86).
pub(crate) fn tokens_ahead_advice(next_token: FencingToken, now: Duration) -> Option<String> {
    let lead = counter_to_time(next_token.0).saturating_sub(now);
    (lead > TOKEN_LEAD_MAX).then(|| {
        format!(
            "fencing tokens are {} ahead of the clocks, so a backup from before the clocks were wrong would restore \
             lower tokens: take a new backup, unless you already have",
            duration::format(Duration::from_secs(lead.as_secs() / 60 * 60))
        )
    })
}

fn stale_peers_advice(members: &[NodeState]) -> Option<String> {
    let numbers: BTreeSet<NodeNumber> = members.iter().map(|node| node.id).collect();
    let voters = members.iter().filter(|node| node.is_voter);
    let warnings: Vec<String> =
        voters.filter_map(|node| stale_peers_warning(node.id, &node.listed, &numbers)).collect();
    (!warnings.is_empty()).then(|| warnings.join("; "))
}

fn clock_skew_advice(members: &[NodeState]) -> Option<String> {
    let describe =
        |node: &NodeState| Some(format!("the clock of node {} {}", node.id, node.link_stats.describe_clock_skew()?));
    let descriptions: Vec<String> = members.iter().filter_map(describe).collect();
    (!descriptions.is_empty())
        .then(|| format!("{}: see \"Clock skew\" in docs/runbook.md", descriptions.join(", and ")))
}

fn suspended_priorities_advice(members: &[NodeState]) -> Option<String> {
    let leader = members.iter().find(|node| node.suspends_priorities)?;
    let preferred = members.iter().filter(|node| node.is_voter).max_by_key(|node| node.leader_priority)?;
    (preferred.leader_priority > leader.leader_priority).then(|| {
        format!(
            "leader priorities are suspended after a manual transfer: run `leasehold cluster transfer-leader {}` to \
             resume",
            preferred.id
        )
    })
}

/// Warns about nodes that accept plaintext although clients need an access token, which could then be read in transit.
fn plaintext_advice(members: &[NodeState]) -> Option<String> {
    let accepts_plaintext = |node: &&NodeState| node.is_up && matches!(node.encryption.as_str(), "none" | "optional");
    let ids: Vec<String> = members.iter().filter(accepts_plaintext).map(|node| node.id.to_string()).collect();
    (!ids.is_empty()).then(|| {
        let nodes = ids.join(", ");
        format!("tokens are required, but some nodes accept plaintext (IDs: {nodes}): start them with --plaintext deny")
    })
}

fn even_voter_count_advice(members: &[NodeState]) -> Option<String> {
    let voters = members.iter().filter(|member| member.is_voter).count();
    (voters > 0 && voters.is_multiple_of(2)).then(|| {
        let fewer = voters - 1;
        format!("{voters} nodes tolerate no more failures than {fewer}: use an odd number of nodes")
    })
}

/// Returns the reason why the cluster is not accepting commands, if any.
pub(crate) fn describe_problem(
    leader: Option<NodeNumber>,
    membership_state: &MembershipState,
    members: &[NodeState],
) -> Option<String> {
    match membership_state {
        MembershipState::AwaitingInit(reason) | MembershipState::Bootstrapping(reason) => {
            return Some(format!("cluster not formed yet: {reason}"));
        }
        MembershipState::Joining(reason) => return Some(format!("this node is not a member yet: {reason}")),
        MembershipState::Member => {}
    }
    let no_quorum = describe_quorum_loss(members).map(|message| format!("{message}. {CHECK_NODES_ADVICE}"));
    let no_leader = || match members.iter().find(|member| member.role == Role::Leader) {
        Some(leader) => format!("this node is not in contact with the leader, node {}", leader.id),
        None => "no leader has been elected yet".to_owned(),
    };
    no_quorum.or_else(|| leader.is_none().then(no_leader))
}

/// Describes the unreachable voters if the remaining ones are not a majority.
pub(crate) fn describe_quorum_loss(members: &[NodeState]) -> Option<String> {
    let nodes: Vec<&NodeState> = members.iter().filter(|member| member.is_voter).collect();
    let mut unreachable: Vec<NodeNumber> = nodes.iter().filter(|node| !node.is_up).map(|node| node.id).collect();
    // Members are ordered by Raft id, which puts rejoined nodes last.
    unreachable.sort_unstable();
    (!unreachable.is_empty() && 2 * unreachable.len() >= nodes.len()).then(|| {
        let up = nodes.len() - unreachable.len();
        let verb = if up == 1 { "is reachable" } else { "are reachable" };
        let unreachable = format_node_numbers(&unreachable);
        format!("no majority: {up} of {} nodes {verb} (unreachable: {unreachable})", nodes.len())
    })
}

/// Returns one row per node. A node that is rejoining with a new data directory appears in the membership twice, under
/// its old and new Raft ids. The running one is kept.
pub(crate) fn dedup_by_node(members: Vec<NodeState>) -> Vec<NodeState> {
    let mut nodes: BTreeMap<NodeNumber, NodeState> = BTreeMap::new();
    for member in members {
        let rank = |state: &NodeState| (state.is_up, state.is_voter);
        if nodes.get(&member.id).is_none_or(|known| rank(known) < rank(&member)) {
            nodes.insert(member.id, member);
        }
    }
    nodes.into_values().collect()
}

/// Queries every member for its state. Falls back to the membership record for members that do not respond.
pub(crate) async fn query_members(
    transport: &Transport,
    own: NodeState,
    members: Vec<(RaftId, Member)>,
) -> Vec<NodeState> {
    // Add this node if it is not listed. A joining node replays old memberships, which do not include it yet.
    let unlisted = members.iter().all(|(id, _)| *id != own.raft_id).then(|| own.clone());
    let own = &own;
    let queries = members.into_iter().map(|(id, member)| async move {
        if id == own.raft_id { own.clone() } else { query_member(transport, id, member).await }
    });
    join_all(queries).await.into_iter().chain(unlisted).collect()
}

async fn query_member(transport: &Transport, id: RaftId, member: Member) -> NodeState {
    let peer_address = transport.address_book.address(id, &member);
    let response = transport.identify(&peer_address).await.ok();
    let state = NodeState { id: id.number(), raft_id: id, peer_address, ..NodeState::default() };
    let Some(response) = response.filter(|response| is_from_member(response, id, &member)) else {
        transport.address_book.mark_suspect(id);
        return NodeState { address: member.client_address, ..state };
    };
    NodeState {
        role: role_from_pb(response.role()),
        link_stats: LinkStats::from_response(&response),
        leader_priority: response.leader_priority,
        suspends_priorities: response.suspends_priorities,
        address: response.address,
        applied: response.applied,
        level_max: response.level_max,
        is_up: true,
        version: response.version,
        encryption: response.encryption,
        secrets: response.secrets,
        certificate_expires_in: response.certificate_expires_secs.map(Duration::from_secs),
        progress: response.progress.map(Progress::from),
        listed: response.listed,
        waiting: response.waiting,
        ..state
    }
}

/// Returns a follower that has applied nothing.
#[cfg(test)]
pub(crate) fn test_node(id: u64, is_up: bool) -> NodeState {
    NodeState { id, raft_id: RaftId(id), is_voter: true, level_max: 1, is_up, ..NodeState::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_more_than_a_minute_ahead_of_the_clocks_cause_a_warning() {
        let now = Duration::from_secs(1_800_000_000);
        let advice =
            |lead_s| tokens_ahead_advice(FencingToken(crate::time_to_counter(now + Duration::from_secs(lead_s))), now);
        assert_eq!(advice(59), None);
        assert!(advice(7_230).unwrap().starts_with("fencing tokens are 2h ahead of the clocks"));
    }

    #[test]
    fn problem_describes_missing_quorum_or_leader() {
        let members = |up: &[bool]| (1..).zip(up).map(|(id, up)| test_node(id, *up)).collect::<Vec<_>>();
        let problem =
            |leader, up: &[bool]| describe_problem(leader, &MembershipState::Member, &members(up)).unwrap_or_default();
        assert_eq!(problem(Some(1), &[true, false, true]), "");
        // The message advises the operator to check the other nodes first.
        let with_hint = |text: &str| format!("{text}. {CHECK_NODES_ADVICE}");
        assert_eq!(
            problem(Some(1), &[true, false, false]),
            with_hint("no majority: 1 of 3 nodes is reachable (unreachable: 2, 3)")
        );
        let half = with_hint("no majority: 2 of 4 nodes are reachable (unreachable: 3, 4)");
        assert_eq!(problem(None, &[true, true, false, false]), half);
        assert_eq!(problem(None, &[true, true, false]), "no leader has been elected yet");
        let rejoined =
            [test_node(1, true), test_node(3, false), NodeState { raft_id: RaftId(70), ..test_node(2, false) }];
        assert_eq!(
            describe_quorum_loss(&rejoined).unwrap(),
            "no majority: 1 of 3 nodes is reachable (unreachable: 2, 3)"
        );
        let forming = describe_problem(
            None,
            &MembershipState::Bootstrapping("unreachable: node 3".to_owned()),
            &members(&[true]),
        )
        .unwrap();
        assert_eq!(forming, "cluster not formed yet: unreachable: node 3");
    }

    #[test]
    fn advice_recommends_odd_number_of_voters() {
        let members = |up: &[bool]| (1..).zip(up).map(|(id, up)| test_node(id, *up)).collect::<Vec<_>>();
        assert_eq!(operator_advice(&members(&[true; 3]), false, None), None);
        let even = operator_advice(&members(&[true; 4]), false, None).unwrap();
        assert!(even.contains("4 nodes tolerate no more failures than 3"), "{even}");
    }

    #[test]
    fn advice_lists_plaintext_nodes_when_tokens_are_required() {
        let node = |id, up, encryption: &str| NodeState { encryption: encryption.to_owned(), ..test_node(id, up) };
        let nodes = [node(1, true, "required"), node(2, true, "optional"), node(3, false, "")];
        assert_eq!(operator_advice(&nodes, false, None), None);
        let message = operator_advice(&nodes, true, None).unwrap();
        assert!(message.contains("accept plaintext (IDs: 2)") && message.contains("--plaintext deny"), "{message}");
        assert_eq!(operator_advice(&nodes[..1], true, None), None);
    }

    #[test]
    fn waiting_node_is_reported_once_and_only_until_it_is_a_running_voter() {
        let report = pb::WaitingNode { node: 3, peer_address: "c:1".to_owned(), reason: "why".to_owned() };
        let witness = |id| NodeState { waiting: vec![report.clone()], ..test_node(id, true) };
        for (address, is_up, is_voter, is_shown) in [
            ("c:1", true, true, false),
            ("c:1", false, true, true),
            ("c:1", true, false, true),
            ("d:1", true, true, true),
        ] {
            let third = NodeState { peer_address: address.to_owned(), is_voter, ..test_node(3, is_up) };
            let advice = with_waiting_nodes(&[witness(1), witness(2), third], None);
            let expected = is_shown.then_some("node 3 at c:1 is waiting to join, and reports: why");
            assert_eq!(advice.as_deref(), expected, "{address}, up: {is_up}, voter: {is_voter}");
        }
    }

    #[test]
    fn rejoining_node_is_listed_once() {
        let new = NodeState { raft_id: RaftId(70), is_voter: false, applied: 81, ..test_node(3, true) };
        let rows = dedup_by_node(vec![test_node(1, true), test_node(3, false), new]);
        let summary: Vec<_> = rows.iter().map(|row| (row.id, row.raft_id, row.catch_up_percent(100))).collect();
        assert_eq!(summary, [(1, RaftId(1), None), (3, RaftId(70), Some(81))]);
    }
}
