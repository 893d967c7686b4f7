//! JSON for the status of the cluster and its nodes.

use leasehold_proto::v1::{NodeStatus, StatusResponse};
use serde::Serialize;

use crate::redis_rejections::RedisRejectionsJson;
use crate::{non_empty, role_name};

/// The status of a cluster.
#[derive(Debug, Serialize)]
pub struct StatusJson<'a> {
    leader: Option<u64>,
    term: u64,
    level: u32,
    cluster_id: &'a str,
    version: &'a str,
    /// The reason why the cluster is unavailable, if it is.
    unavailable_reason: Option<&'a str>,
    /// Warnings that do not affect availability, such as clock skew.
    advice: Option<&'a str>,
    /// The number of additional node failures that the cluster can tolerate. `None` if the cluster is unavailable.
    failures_tolerated: Option<u32>,
    /// During a secret rotation, whether all nodes have the same secret file, so that the next step can begin.
    #[serde(rename = "secret_round")]
    secret_rotation: Option<SecretRotation>,
    nodes: Vec<NodeJson<'a>>,
    /// `None` if they were not requested.
    redis_rejections: Option<RedisRejectionsJson<'a>>,
}

#[derive(Debug, Serialize)]
struct NodeJson<'a> {
    id: u64,
    address: &'a str,
    /// The address that other nodes connect to. `None` if unknown to the responding node.
    peer_address: Option<&'a str>,
    role: String,
    #[serde(rename = "applied")]
    applied_index: u64,
    up: bool,
    /// The highest format level that the node supports. `None` if the node is unreachable.
    level_max: Option<u32>,
    /// The last log index at which this node's state matched that of the responding node.
    #[serde(rename = "agreed_at")]
    last_matching_index: Option<u64>,
    /// The log index at which the states diverged. `None` if they never did.
    #[serde(rename = "differs_at")]
    divergence_index: Option<u64>,
    /// The node's software version. `None` if the node is unreachable.
    version: Option<&'a str>,
    /// Distinguishes builds of the same version. `None` if the node is unreachable.
    build: Option<&'a str>,
    /// The node's Raft id.
    member_id: u64,
    /// The percentage of the log that the node has received, while it is joining.
    #[serde(rename = "catching_up")]
    catch_up_percent: Option<u32>,
    /// The TLS mode of the node's ports: `none`, `optional` or `required`. `None` if the node is unreachable or does
    /// not report it.
    encryption: Option<&'a str>,
    /// The public identifiers of the cluster secrets that the node trusts. The first is the one in use. The identifier
    /// `own` means that the node has a certificate from a custom CA. `None` if the node has no TLS or does not report
    /// its secrets.
    secrets: Option<&'a [String]>,
    /// The round-trip time to each member that the node can reach.
    round_trips: Vec<RoundTripJson>,
    /// The node's wall clock minus the median of the voters' wall clocks. `None` if unknown.
    clock_skew_ms: Option<i64>,
    leader_priority: u32,
    /// What is wrong with the node or its links, and the remedy.
    problem: Option<&'a str>,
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
            applied_index: node.applied,
            up: node.up,
            level_max: (node.level_max != 0).then_some(node.level_max),
            last_matching_index: node.agreed_at,
            divergence_index: node.differs_at,
            version: non_empty(version),
            build: non_empty(build),
            member_id: node.member_id,
            catch_up_percent: node.catching_up,
            encryption: non_empty(&node.encryption),
            secrets: (!node.secrets.is_empty()).then_some(&node.secrets),
            round_trips: node.round_trips.iter().map(|to| RoundTripJson { node: to.node, micros: to.micros }).collect(),
            clock_skew_ms: node.clock_skew_ms,
            leader_priority: node.leader_priority,
            problem: node.health.as_ref().and_then(|health| non_empty(&health.problem)),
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
            advice: non_empty(&status.advice),
            failures_tolerated: status.failures_tolerated,
            secret_rotation: SecretRotation::from_nodes(&status.nodes),
            nodes: status.nodes.iter().map(Into::into).collect(),
            redis_rejections: status.redis_rejections.as_ref().map(Into::into),
        }
    }
}

/// The progress of one step of a secret rotation. In each step, every node gets a new secret file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SecretRotation {
    /// Some nodes still have the old file, or their secrets are unknown.
    #[serde(rename = "open")]
    InProgress,
    /// All nodes have the same two secrets.
    Done,
}

impl SecretRotation {
    /// Returns `None` if no rotation is in progress, that is, all live nodes have the same single secret or report
    /// none.
    #[must_use]
    pub fn from_nodes(nodes: &[NodeStatus]) -> Option<Self> {
        let up = || nodes.iter().filter(|node| node.up);
        let mut known = up().map(|node| &node.secrets).filter(|secrets| !secrets.is_empty());
        let first = known.next()?;
        if first.len() == 1 && known.all(|secrets| secrets == first) {
            return None;
        }
        let is_done = nodes.iter().all(|node| node.up && node.secrets == *first);
        Some(if is_done { Self::Done } else { Self::InProgress })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds nodes with these secrets. `-` is a node that is down, and `?` is one that is too old to report its
    /// secrets.
    fn nodes_with_secrets(secrets: &[&str]) -> Vec<NodeStatus> {
        let node = |(id, secrets): (u64, &&str)| {
            let known = secrets.split(' ').filter(|name| !["-", "?"].contains(name)).map(str::to_owned).collect();
            let encryption = "required".to_owned();
            NodeStatus { id, up: *secrets != "-", encryption, secrets: known, ..Default::default() }
        };
        (1..).zip(secrets).map(node).collect()
    }

    #[test]
    fn rotation_step_is_done_when_all_nodes_have_same_two_secrets() {
        let round = |secrets: &[&str]| SecretRotation::from_nodes(&nodes_with_secrets(secrets));
        assert_eq!(round(&["a", "a", "a"]), None);
        assert_eq!(round(&["a", "a", "-"]), None);
        assert_eq!(round(&["a", "a", "?"]), None);
        assert_eq!(round(&["own", "own"]), None);
        assert_eq!(round(&["?", "?"]), None);
        assert_eq!(round(&["a b", "a", "a"]), Some(SecretRotation::InProgress));
        assert_eq!(round(&["a b", "a b", "-"]), Some(SecretRotation::InProgress));
        assert_eq!(round(&["a b", "a b", "?"]), Some(SecretRotation::InProgress));
        assert_eq!(round(&["a b", "b a"]), Some(SecretRotation::InProgress));
        assert_eq!(round(&["a b", "a b"]), Some(SecretRotation::Done));
    }

    #[test]
    fn trouble_is_reported_as_the_unavailable_reason() {
        let status = StatusResponse { trouble: "no quorum".to_owned(), ..Default::default() };
        let json = serde_json::to_value(StatusJson::from(&status)).unwrap();
        assert_eq!(json["unavailable_reason"], "no quorum");
    }
}
