//! What a node says about itself and its cluster.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use leasehold_state_machine::{ClusterId, LEVEL_FIRST, LogTime};

use crate::cluster::bootstrap::Standing;
use crate::cluster::join::percent;
use crate::integrity::divergence::Agreement;
use crate::storage::remedy::ASK_OTHERS;
use crate::transport::Transport;
use crate::transport::convert::role_from_pb;
use crate::transport::links::Measurements;
use crate::types::{Member, Role, list, slot_of};

/// The cluster as one node sees it.
#[derive(Debug, Clone)]
pub struct ClusterStatus {
    /// The cluster, once founded.
    pub cluster: Option<ClusterId>,
    /// The node that answers.
    pub node_id: u64,
    /// The leader it knows.
    pub leader: Option<u64>,
    /// Its Raft term.
    pub term: u64,
    /// Its log time.
    pub log_time: LogTime,
    /// The format level in force.
    pub level: u32,
    /// All nodes, in id order.
    pub nodes: Vec<NodeState>,
    /// Why the cluster takes no commands now, in words for people. None if it does.
    pub trouble: Option<String>,
    /// How many more nodes may fail before the cluster takes no commands. None if it takes none now.
    pub failures_tolerated: Option<u32>,
    /// What an operator could do better, in words for people.
    pub advice: Option<String>,
}

/// One node.
#[derive(Debug, Clone)]
pub struct NodeState {
    /// Its number, as people know it.
    pub id: u64,
    /// Its id in Raft. A node that joined with a new data folder has another one than before.
    pub member_id: u64,
    /// Whether its vote counts.
    pub is_voter: bool,
    /// Where its clients connect; empty when it did not answer and is not known.
    pub address: String,
    /// Where its peers connect.
    pub peer_address: String,
    /// Its role, as it says itself or as this node knows it.
    pub role: Role,
    /// The last log index that it has applied, or 0 if it did not answer.
    pub applied: u64,
    /// The highest format level that it supports, or 0 if it did not answer.
    pub level_max: u32,
    /// How the answering node's state compares with its state. None for the answering node itself.
    pub agreement: Option<Agreement>,
    /// Whether it answered within a short bound.
    pub up: bool,
    /// The version of its build. Empty if it did not answer, or did not tell it.
    pub version: String,
    /// Whether its ports take TLS: `none`, `optional` or `required`. Empty if it did not tell it.
    pub encryption: String,
    /// The secrets that it trusts, by their public names; it uses the first. Empty if it has none or did not tell them.
    pub secrets: Vec<String>,
    /// Its round trips and clock skew. Empty if it did not report them.
    pub measurements: Measurements,
    /// Leadership returns to the healthy voter with the highest priority.
    pub leader_priority: u32,
    /// It leads because of a manual transfer, and therefore ignores leader priorities.
    pub suspends_priorities: bool,
}

/// Whether a node takes calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// A leader is known and apply keeps up.
    Ready,
    /// Not yet, or not any more; the text says why. That may be over in a moment, so calls can wait for it.
    NotReady(String),
    /// It renews and releases, and grants no new locks, because a node in its settings belongs to another cluster.
    Restricted(String),
    /// No call would get an answer for a while, because the node joins a cluster, or the cluster took the place of a
    /// lost one and grants nothing yet. The text says which.
    Closed(String),
}

impl NodeState {
    /// How much of the log a node has that is joining, in percent. `last` is the last entry of the answering node.
    #[must_use]
    pub fn catching_up(&self, last: u64) -> Option<u32> {
        (self.up && !self.is_voter).then(|| percent(self.applied, last))
    }
}

/// How many more voters may fail before there is no majority that serves. One that has not applied the entry `needed`
/// lags, and counts as failed. None if no majority answers now.
pub(crate) fn failures_tolerated(members: &[NodeState], needed: u64) -> Option<u32> {
    let count = |is: &dyn Fn(&NodeState) -> bool| members.iter().filter(|member| member.is_voter && is(member)).count();
    let majority = count(&|_| true) / 2 + 1;
    let serving = count(&|voter| voter.up && voter.applied >= needed);
    (count(&|voter| voter.up) >= majority).then(|| u32::try_from(serving.saturating_sub(majority)).unwrap_or(u32::MAX))
}

/// What an operator could do better. `strangers` names listed nodes that belong to other clusters.
pub(crate) fn advice(members: &[NodeState], access_required: bool, strangers: Option<String>) -> Option<String> {
    let open = access_required.then(|| open_nodes(members)).flatten();
    let strangers = strangers.map(|named| format!("{named}: see \"Nodes of different clusters\" in docs/runbook.md"));
    let all = [number_of_nodes(members), open, strangers, wrong_clocks(members), suspended_priorities(members)];
    let told: Vec<String> = all.into_iter().flatten().collect();
    (!told.is_empty()).then(|| told.join("; "))
}

fn wrong_clocks(members: &[NodeState]) -> Option<String> {
    let describe =
        |node: &NodeState| Some(format!("the clock of node {} {}", node.id, node.measurements.wrong_clock()?));
    let wrong: Vec<String> = members.iter().filter_map(describe).collect();
    (!wrong.is_empty()).then(|| format!("{}: see \"Clock skew\" in docs/runbook.md", wrong.join(", and ")))
}

fn suspended_priorities(members: &[NodeState]) -> Option<String> {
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

/// Names the nodes that take plaintext although callers need a token, which others could read on its way.
fn open_nodes(members: &[NodeState]) -> Option<String> {
    let is_open = |node: &&NodeState| node.up && matches!(node.encryption.as_str(), "none" | "optional");
    let open: Vec<String> = members.iter().filter(is_open).map(|node| node.id.to_string()).collect();
    (!open.is_empty()).then(|| {
        let nodes = open.join(", ");
        format!("tokens are required, but some nodes accept plaintext (IDs: {nodes}): start them with --plaintext deny")
    })
}

fn number_of_nodes(members: &[NodeState]) -> Option<String> {
    let voters = members.iter().filter(|member| member.is_voter).count();
    (voters > 0 && voters.is_multiple_of(2)).then(|| {
        let fewer = voters - 1;
        format!("{voters} nodes tolerate no more failures than {fewer}: use an odd number of nodes")
    })
}

/// Why a cluster of these members takes no commands, if it does not.
pub(crate) fn trouble(leader: Option<u64>, standing: &Standing, members: &[NodeState]) -> Option<String> {
    match standing {
        Standing::Founding(why) => return Some(format!("cluster not formed yet: {why}")),
        Standing::Joining(why) => return Some(format!("this node is not a member yet: {why}")),
        Standing::Member => {}
    }
    let cut_off = no_majority(members).map(|silence| format!("{silence}. {ASK_OTHERS}"));
    cut_off.or_else(|| leader.is_none().then(|| "no leader has been elected yet".to_owned()))
}

/// Names the silent nodes, if they leave no majority.
pub(crate) fn no_majority(members: &[NodeState]) -> Option<String> {
    let nodes: Vec<&NodeState> = members.iter().filter(|member| member.is_voter).collect();
    let mut silent: Vec<u64> = nodes.iter().filter(|node| !node.up).map(|node| node.id).collect();
    // A folder that joined later comes last among the members.
    silent.sort_unstable();
    (!silent.is_empty() && 2 * silent.len() >= nodes.len()).then(|| {
        let up = nodes.len() - silent.len();
        let answer = if up == 1 { "is reachable" } else { "are reachable" };
        format!("no majority: {up} of {} nodes {answer} (unreachable: {})", nodes.len(), list(&silent))
    })
}

/// One row for each node. While a new data folder joins, a node has two members, and the one that runs counts.
pub(crate) fn by_node(members: Vec<NodeState>) -> Vec<NodeState> {
    let mut nodes: BTreeMap<u64, NodeState> = BTreeMap::new();
    for member in members {
        let weight = |state: &NodeState| (state.up, state.is_voter);
        if nodes.get(&member.id).is_none_or(|known| weight(known) < weight(&member)) {
            nodes.insert(member.id, member);
        }
    }
    nodes.into_values().collect()
}

/// What every member says about itself. For a member that does not answer, this is what the membership says.
pub(crate) async fn ask_members(transport: &Transport, own: NodeState, members: Vec<(u64, Member)>) -> Vec<NodeState> {
    // A node that joins does not find itself in the memberships that it passes through.
    let unlisted = members.iter().all(|(id, _)| *id != own.member_id).then(|| own.clone());
    let mut states = join_all(members.into_iter().map(|(id, member)| {
        let own = (id == own.member_id).then(|| own.clone());
        async move {
            match own {
                Some(own) => own,
                None => ask(transport, id, member).await,
            }
        }
    }))
    .await;
    states.extend(unlisted);
    states
}

async fn ask(transport: &Transport, id: u64, member: Member) -> NodeState {
    // A node with the same id and another data folder is not the member.
    let is_it = |answer: &pb::IdentifyResponse| answer.node_id == id && answer.incarnation == member.incarnation;
    let peer_address = transport.book.address(id, &member);
    let answer = transport.identify(&peer_address).await.ok().filter(is_it);
    if answer.is_none() {
        transport.book.doubt(id);
    }
    match answer {
        Some(answer) => NodeState {
            id: slot_of(id),
            member_id: id,
            is_voter: false,
            role: role_from_pb(answer.role()),
            measurements: Measurements::of(&answer),
            leader_priority: answer.leader_priority,
            suspends_priorities: answer.suspends_priorities,
            address: answer.address,
            peer_address,
            applied: answer.applied,
            // A build that does not tell its level supports only the first one.
            level_max: answer.level_max.max(LEVEL_FIRST),
            agreement: None,
            up: true,
            version: answer.version,
            encryption: answer.encryption,
            secrets: answer.secrets,
        },
        None => NodeState {
            id: slot_of(id),
            member_id: id,
            is_voter: false,
            address: member.client_address,
            peer_address,
            role: Role::Follower,
            applied: 0,
            level_max: 0,
            agreement: None,
            up: false,
            version: String::new(),
            encryption: String::new(),
            secrets: Vec::new(),
            measurements: Measurements::default(),
            leader_priority: 0,
            suspends_priorities: false,
        },
    }
}

/// A follower for tests, which has applied nothing.
#[cfg(test)]
pub(crate) fn node(id: u64, up: bool) -> NodeState {
    NodeState {
        id,
        member_id: id,
        is_voter: true,
        address: String::new(),
        peer_address: String::new(),
        role: Role::Follower,
        applied: 0,
        level_max: 1,
        agreement: None,
        up,
        version: String::new(),
        encryption: String::new(),
        secrets: Vec::new(),
        measurements: Measurements::default(),
        leader_priority: 0,
        suspends_priorities: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_named() {
        let of = |up: &[bool]| (1..).zip(up).map(|(id, up)| node(id, *up)).collect::<Vec<_>>();
        let told = |leader, up: &[bool]| trouble(leader, &Standing::Member, &of(up)).unwrap_or_default();
        assert_eq!(told(Some(1), &[true, false, true]), "");
        // Before anything else, the others are to be asked.
        let silence = |words: &str| format!("{words}. {ASK_OTHERS}");
        assert_eq!(
            told(Some(1), &[true, false, false]),
            silence("no majority: 1 of 3 nodes is reachable (unreachable: 2, 3)")
        );
        let half = silence("no majority: 2 of 4 nodes are reachable (unreachable: 3, 4)");
        assert_eq!(told(None, &[true, true, false, false]), half);
        assert_eq!(told(None, &[true, true, false]), "no leader has been elected yet");
        let joined_again = [node(1, true), node(3, false), NodeState { member_id: 70, ..node(2, false) }];
        assert_eq!(no_majority(&joined_again).unwrap(), "no majority: 1 of 3 nodes is reachable (unreachable: 2, 3)");
        let forming = trouble(None, &Standing::Founding("unreachable: node 3".to_owned()), &of(&[true])).unwrap();
        assert_eq!(forming, "cluster not formed yet: unreachable: node 3");
    }

    #[test]
    fn it_is_told_what_loss_is_survived() {
        let of = |up: &[bool]| (1..).zip(up).map(|(id, up)| node(id, *up)).collect::<Vec<_>>();
        let told = [&[true][..], &[true; 3], &[true, false, true], &[true, false, false], &[true; 4], &[true; 5]];
        assert_eq!(told.map(|up| failures_tolerated(&of(up), 0)), [Some(0), Some(1), Some(0), None, Some(1), Some(2)]);
        let at = |applied: [u64; 3]| applied.map(|applied| NodeState { applied, ..node(applied, true) });
        let told = [[9, 9, 9], [9, 8, 9], [9, 8, 8]].map(|applied| failures_tolerated(&at(applied), 9));
        assert_eq!(told, [Some(1), Some(0), Some(0)], "who lags has failed already");
        assert_eq!(advice(&of(&[true; 3]), false, None), None);
        let even = advice(&of(&[true; 4]), false, None).unwrap();
        assert!(even.contains("4 nodes tolerate no more failures than 3"), "{even}");
    }

    #[test]
    fn nodes_that_take_plaintext_are_named_once_callers_need_a_token() {
        let node = |id, up, encryption: &str| NodeState { encryption: encryption.to_owned(), ..node(id, up) };
        let nodes = [node(1, true, "required"), node(2, true, "optional"), node(3, false, "")];
        assert_eq!(advice(&nodes, false, None), None);
        let told = advice(&nodes, true, None).unwrap();
        assert!(told.contains("accept plaintext (IDs: 2)") && told.contains("--plaintext deny"), "{told}");
        assert_eq!(advice(&nodes[..1], true, None), None);
    }

    #[test]
    fn a_node_that_joins_again_has_one_row() {
        let new = NodeState { member_id: 70, is_voter: false, applied: 81, ..node(3, true) };
        let rows = by_node(vec![node(1, true), node(3, false), new]);
        let told: Vec<_> = rows.iter().map(|row| (row.id, row.member_id, row.catching_up(100))).collect();
        assert_eq!(told, [(1, 1, None), (3, 70, Some(81))]);
    }
}
