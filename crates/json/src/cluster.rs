//! The cluster and its nodes.

use leasehold_proto::v1::{NodeStatus, StatusResponse};
use serde::Serialize;

use crate::{non_empty, role_name};

/// The status of a cluster.
#[derive(Debug, Serialize)]
pub struct StatusJson<'a> {
    leader: Option<u64>,
    term: u64,
    level: u32,
    cluster_id: &'a str,
    version: &'a str,
    /// Why the cluster takes no commands now.
    unavailable_reason: Option<&'a str>,
    /// Legacy alias for `unavailable_reason`.
    trouble: Option<&'a str>,
    /// How many more nodes may fail. Absent if the cluster takes no commands.
    failures_tolerated: Option<u32>,
    /// While the secret is changed: whether all nodes have the same file, so that the next round may begin.
    secret_round: Option<SecretRotation>,
    nodes: Vec<NodeJson<'a>>,
}

#[derive(Debug, Serialize)]
struct NodeJson<'a> {
    id: u64,
    address: &'a str,
    /// Where the other nodes connect. Absent if the answering node does not know it.
    peer_address: Option<&'a str>,
    role: String,
    applied: u64,
    up: bool,
    /// Absent if the node does not answer.
    level_max: Option<u32>,
    /// The last log index after which its tables were equal to those of the answering node.
    agreed_at: Option<u64>,
    /// The log index after which the tables differed. Absent if they never did.
    differs_at: Option<u64>,
    /// The version of its build. Absent if the node does not answer or does not tell it.
    version: Option<&'a str>,
    /// Distinguishes builds of one version. Absent if the node is unreachable, or too old to report it.
    build: Option<&'a str>,
    /// Its id in Raft. Absent if the answering node is of an older build.
    member_id: Option<u64>,
    /// How much of the log it has, in percent, while it joins.
    catching_up: Option<u32>,
    /// Whether its ports take TLS: `none`, `optional` or `required`. Absent if the node does not answer, or does not
    /// tell it.
    encryption: Option<&'a str>,
    /// The public names of the secrets that it trusts; it uses the first. `own`: it has a certificate of an own
    /// authority. Absent if it has no TLS, or does not tell them.
    secrets: Option<&'a [String]>,
    /// The round trip to each member that the node can reach.
    round_trips: Vec<RoundTripJson>,
    /// Its wall clock minus the median of the voters' wall clocks. Absent if it is unknown.
    clock_skew_ms: Option<i64>,
    leader_priority: u32,
}

#[derive(Debug, Serialize)]
struct RoundTripJson {
    node: u64,
    micros: u64,
}

impl<'a> From<&'a NodeStatus> for NodeJson<'a> {
    fn from(node: &'a NodeStatus) -> Self {
        let (version, build) = node.version.split_once('+').unwrap_or((&node.version, ""));
        Self {
            id: node.id,
            address: &node.address,
            peer_address: non_empty(&node.peer_address),
            role: role_name(node.role()),
            applied: node.applied,
            up: node.up,
            level_max: (node.level_max != 0).then_some(node.level_max),
            agreed_at: node.agreed_at,
            differs_at: node.differs_at,
            version: non_empty(version),
            build: non_empty(build),
            member_id: (node.member_id != 0).then_some(node.member_id),
            catching_up: node.catching_up,
            encryption: non_empty(&node.encryption),
            secrets: (!node.secrets.is_empty()).then_some(&node.secrets),
            round_trips: node.round_trips.iter().map(|to| RoundTripJson { node: to.node, micros: to.micros }).collect(),
            clock_skew_ms: node.clock_skew_ms,
            leader_priority: node.leader_priority,
        }
    }
}

impl<'a> From<&'a StatusResponse> for StatusJson<'a> {
    fn from(status: &'a StatusResponse) -> Self {
        Self {
            leader: status.leader,
            term: status.term,
            level: status.level,
            cluster_id: &status.cluster_id,
            version: &status.version,
            unavailable_reason: non_empty(&status.trouble),
            trouble: non_empty(&status.trouble),
            failures_tolerated: status.failures_tolerated,
            secret_round: SecretRotation::from_nodes(&status.nodes),
            nodes: status.nodes.iter().map(Into::into).collect(),
        }
    }
}

/// How far a round is in which the nodes get another file with secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SecretRotation {
    /// Some nodes have the old file, or cannot be asked.
    Open,
    /// All nodes have the same two secrets.
    Done,
}

impl SecretRotation {
    /// Returns `None` if all nodes that are up have one secret, or none: then nobody changes it.
    #[must_use]
    pub fn from_nodes(nodes: &[NodeStatus]) -> Option<Self> {
        let up = || nodes.iter().filter(|node| node.up);
        let mut known = up().map(|node| &node.secrets).filter(|secrets| !secrets.is_empty());
        let first = known.next()?;
        if first.len() == 1 && known.all(|secrets| secrets == first) {
            return None;
        }
        let is_done = nodes.iter().all(|node| node.up && node.secrets == *first);
        Some(if is_done { Self::Done } else { Self::Open })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes with these secrets. `-` is down, and `?` is of a build that does not tell them.
    fn nodes(secrets: &[&str]) -> Vec<NodeStatus> {
        let node = |(id, secrets): (u64, &&str)| {
            let known = secrets.split(' ').filter(|name| !["-", "?"].contains(name)).map(str::to_owned).collect();
            let encryption = "required".to_owned();
            NodeStatus { id, up: *secrets != "-", encryption, secrets: known, ..Default::default() }
        };
        (1..).zip(secrets).map(node).collect()
    }

    #[test]
    fn rotation_step_is_done_when_all_nodes_have_same_two_secrets() {
        let round = |secrets: &[&str]| SecretRotation::from_nodes(&nodes(secrets));
        assert_eq!(round(&["a", "a", "a"]), None);
        assert_eq!(round(&["a", "a", "-"]), None);
        assert_eq!(round(&["a", "a", "?"]), None);
        assert_eq!(round(&["own", "own"]), None);
        assert_eq!(round(&["?", "?"]), None);
        assert_eq!(round(&["a b", "a", "a"]), Some(SecretRotation::Open));
        assert_eq!(round(&["a b", "a b", "-"]), Some(SecretRotation::Open));
        assert_eq!(round(&["a b", "a b", "?"]), Some(SecretRotation::Open));
        assert_eq!(round(&["a b", "b a"]), Some(SecretRotation::Open));
        assert_eq!(round(&["a b", "a b"]), Some(SecretRotation::Done));
    }

    #[test]
    fn unavailable_reason_keeps_its_legacy_alias() {
        let status = StatusResponse { trouble: "no quorum".to_owned(), ..Default::default() };
        let json = serde_json::to_value(StatusJson::from(&status)).unwrap();
        assert_eq!(json["unavailable_reason"], "no quorum");
        assert_eq!(json["trouble"], "no quorum");
    }
}
