//! Derives from the cluster status which nodes the quorum depends on.

use leasehold_client::{NodeStatus, Role, StatusResponse};

pub(super) fn outage_reason(status: &StatusResponse) -> String {
    let reason = if status.trouble.is_empty() { "no leader" } else { &status.trouble };
    // The reason already lists the unreachable nodes.
    let problems =
        status.nodes.iter().filter(|node| node.up && node.catching_up.is_none()).filter_map(reported_problem);
    [reason].into_iter().chain(problems).collect::<Vec<_>>().join("; ")
}

/// Returns what the responding node has found wrong with `node`.
pub fn reported_problem(node: &NodeStatus) -> Option<&str> {
    node.health.as_ref().map(|health| health.problem.as_str()).filter(|problem| !problem.is_empty())
}

/// Returns how many failures the other nodes would tolerate without `node`, or `None` if they would not be a quorum.
pub(super) fn tolerated_after_stop(node: &NodeStatus) -> Option<u32> {
    node.health.as_ref()?.failures_tolerated_after_stop
}

/// The nodes of a cluster that has a leader and a reachable majority.
pub(super) struct Quorum<'a> {
    nodes: &'a [NodeStatus],
    pub(super) failures_tolerated: u32,
    /// The number of failures that the cluster would tolerate if all voters were up and had caught up.
    failures_tolerated_max: usize,
}

impl<'a> Quorum<'a> {
    pub(super) fn from_status(status: &'a StatusResponse) -> Option<Self> {
        // A sick node may have no leader although the others do.
        let leader = status.nodes.iter().find(|node| node.health.is_some() && node.role() == Role::Leader);
        let failures_tolerated = status.leader.or(leader.map(|node| node.id)).and(status.failures_tolerated)?;
        let voters = status.nodes.iter().filter(|node| node.catching_up.is_none()).count();
        Some(Self {
            nodes: &status.nodes,
            failures_tolerated,
            failures_tolerated_max: voters.saturating_sub(voters / 2 + 1),
        })
    }

    /// Describes each node that does not count towards the quorum. Empty if the cluster is healthy.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems: Vec<String> = self.nodes.iter().filter_map(reported_problem).map(str::to_owned).collect();
        if problems.is_empty() && (self.failures_tolerated as usize) < self.failures_tolerated_max {
            problems.push("a majority of the nodes is lagging".to_owned());
        }
        problems
    }
}

/// Builds the status of a cluster whose nodes have these applied indexes. An index of 0 means that the node is down,
/// and 1 that it is lagging.
#[cfg(test)]
pub(super) fn status_fixture(applied: &[u64], failures_tolerated: Option<u32>) -> StatusResponse {
    let node = |(id, &applied): (u64, &u64)| {
        let problem = match applied {
            0 => format!("node {id} is down"),
            1 => format!("node {id} is lagging"),
            _ => String::new(),
        };
        let failures_tolerated_after_stop =
            failures_tolerated.and_then(|all| all.checked_sub(problem.is_empty().into()));
        let health = Some(leasehold_client::NodeHealth { problem, failures_tolerated_after_stop });
        NodeStatus { id, up: applied > 0, applied, health, ..Default::default() }
    };
    let nodes = (1..).zip(applied).map(node).collect();
    StatusResponse { leader: Some(1), nodes, failures_tolerated, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_that_reduce_failure_tolerance_are_reported() {
        let problems = |applied, tolerated| {
            Quorum::from_status(&status_fixture(applied, Some(tolerated))).unwrap().problems().join("; ")
        };
        assert_eq!(problems(&[90, 88, 89], 1), "");
        assert_eq!(problems(&[90, 1, 89], 0), "node 2 is lagging");
        assert_eq!(problems(&[90, 20, 20], 0), "a majority of the nodes is lagging");
        assert_eq!(problems(&[90, 0, 89, 1, 90], 0), "node 2 is down; node 4 is lagging");
        assert_eq!(problems(&[90], 0), "");
    }
}
