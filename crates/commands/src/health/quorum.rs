//! Derives from the cluster status which nodes the quorum depends on.

use leasehold_client::{NodeHealth, NodeStatus, Role, StatusResponse};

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

/// The nodes of a cluster that has a leader and a reachable majority.
pub(super) struct Quorum<'a> {
    nodes: &'a [NodeStatus],
    pub(super) failures_tolerated: u32,
    /// The number of failures that the cluster would tolerate if all voters were up and had caught up.
    failures_tolerated_max: usize,
    /// If the responding node is too old to report health, voters with a lower applied index are lagging.
    applied_index_min: u64,
}

impl<'a> Quorum<'a> {
    pub(super) fn from_status(status: &'a StatusResponse) -> Option<Self> {
        // A sick node may have no leader although the others do.
        let leader = status.nodes.iter().find(|node| node.health.is_some() && node.role() == Role::Leader);
        let failures_tolerated = status.leader.or(leader.map(|node| node.id)).and(status.failures_tolerated)?;
        let voters = || status.nodes.iter().filter(|node| node.catching_up.is_none());
        let majority = voters().count() / 2 + 1;
        // The `majority + failures_tolerated` voters with the highest applied indexes have caught up.
        let mut applied: Vec<u64> = voters().filter(|node| node.up).map(|node| node.applied).collect();
        applied.sort_unstable();
        let lagging = applied.len().saturating_sub(majority + failures_tolerated as usize);
        Some(Self {
            nodes: &status.nodes,
            failures_tolerated,
            failures_tolerated_max: voters().count().saturating_sub(majority),
            applied_index_min: *applied.get(lagging)?,
        })
    }

    /// Describes each node that does not count towards the quorum. Empty if the cluster is healthy.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems: Vec<String> = self.nodes.iter().map(|node| self.health(node).problem).collect();
        problems.retain(|problem| !problem.is_empty());
        if problems.is_empty() && (self.failures_tolerated as usize) < self.failures_tolerated_max {
            problems.push("a majority of the nodes is lagging".to_owned());
        }
        problems
    }

    /// Returns the health that the responding node reported, or derives it if that node is too old.
    pub(super) fn health(&self, node: &NodeStatus) -> NodeHealth {
        node.health.clone().unwrap_or_else(|| {
            let problem = self.derive_problem(node);
            NodeHealth {
                problem: problem.map(|problem| format!("node {} is {problem}", node.id)).unwrap_or_default(),
                failures_tolerated_after_stop: self.failures_tolerated.checked_sub(problem.is_none().into()),
            }
        })
    }

    fn derive_problem(&self, node: &NodeStatus) -> Option<&'static str> {
        if !node.up {
            Some("down")
        } else if node.catching_up.is_some() {
            Some("joining")
        } else {
            (node.applied < self.applied_index_min).then_some("lagging")
        }
    }
}

/// Builds the status of a cluster whose nodes have these applied indexes. An index of 0 means that the node is down.
#[cfg(test)]
pub(super) fn status_fixture(applied: &[u64], failures_tolerated: Option<u32>) -> StatusResponse {
    let node = |(id, &applied): (u64, &u64)| NodeStatus { id, up: applied > 0, applied, ..Default::default() };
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
        assert_eq!(problems(&[90, 20, 89], 0), "node 2 is lagging");
        assert_eq!(problems(&[90, 20, 20], 0), "a majority of the nodes is lagging");
        assert_eq!(problems(&[90, 0, 89, 20, 90], 0), "node 2 is down; node 4 is lagging");
        assert_eq!(problems(&[90], 0), "");
    }
}
