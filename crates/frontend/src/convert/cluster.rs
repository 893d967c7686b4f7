//! Converts the cluster status to protobuf messages.

use leasehold_consensus::{ClusterStatus, LevelChange, NodeState, Role};
use leasehold_proto::v1;

pub(crate) fn cluster_status(status: ClusterStatus) -> v1::StatusResponse {
    let highest_applied = status.nodes.iter().map(|node| node.applied).max().unwrap_or_default();
    v1::StatusResponse {
        cluster_id: status.cluster.map(|id| id.to_string()).unwrap_or_default(),
        leader: status.leader,
        term: status.term,
        node_id: status.node_id,
        nodes: status.nodes.into_iter().map(|state| node_status(state, highest_applied)).collect(),
        log_time_ms: status.log_time.0,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        level: status.level,
        trouble: status.problem.unwrap_or_default(),
        failures_tolerated: status.failures_tolerated,
        advice: status.advice.unwrap_or_default(),
        ..Default::default()
    }
}

/// `highest_applied` is the highest index that any node has applied.
fn node_status(node: NodeState, highest_applied: u64) -> v1::NodeStatus {
    let catching_up = node.catch_up_percent(highest_applied);
    let role = match node.role {
        Role::Leader => v1::Role::Leader,
        Role::Follower => v1::Role::Follower,
        Role::Candidate => v1::Role::Candidate,
        Role::Learner => v1::Role::Learner,
    };
    let agreement = node.hash_agreement.unwrap_or_default();
    let round_trips = node
        .link_stats
        .round_trips
        .iter()
        .map(|(node, time)| v1::RoundTrip { node: *node, micros: u64::try_from(time.as_micros()).unwrap_or(u64::MAX) });
    v1::NodeStatus {
        id: node.id,
        address: node.address,
        peer_address: node.peer_address,
        role: role.into(),
        applied: node.applied,
        up: node.is_up,
        level_max: node.level_max,
        agreed_at: agreement.agreed_index,
        differs_at: agreement.mismatch_index,
        version: node.version,
        member_id: node.raft_id.0,
        catching_up,
        encryption: node.encryption,
        secrets: node.secrets,
        round_trips: round_trips.collect(),
        clock_skew_ms: node.link_stats.clock_skew_ms,
        leader_priority: node.leader_priority,
        health: Some(v1::NodeHealth {
            problem: node.problem.unwrap_or_default(),
            failures_tolerated_after_stop: node.failures_tolerated_after_stop,
        }),
    }
}

pub(crate) fn raise_level_response(raised: LevelChange) -> v1::RaiseLevelResponse {
    v1::RaiseLevelResponse { level: raised.level, level_before: raised.previous_level }
}
