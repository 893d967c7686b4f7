//! Follows `cluster-size-file`: a node with a higher number than the file's is removed once it stops.
//!
//! An orchestrator that scales down only stops processes, and their nodes would stay voters. Every remaining node
//! requests the removal, because the leader may be among those that stop. The file may be outdated after a scale-up,
//! so a running node is removed only if it is waiting to stop and the quorum needs it. A node in another DNS domain
//! is not the orchestrator's, and is never removed. Each node also reports its size to the leader, which admits no new
//! node that an outdated file would remove.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::settings;
use parking_lot::Mutex;

use super::Node;
use super::status::NodeState;
use crate::cluster::remove::read_stop_queue;
use crate::cluster::size_limit::{SharedClusterSize, SizeLimit};
use crate::raft::membership;
use crate::types::NodeNumber;
use crate::types::audit::AUDIT_TARGET;
use crate::types::clock::deadline_after;
use crate::types::runtime::{spawn, spawn_blocking};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the number in a `cluster-size-file`. The error is phrased to follow the file name.
pub fn read_cluster_size(path: &Path) -> Result<NodeNumber, String> {
    let size = settings::trim_quotes_and_whitespace(&settings::read_text(path)?).parse().ok();
    size.filter(|size| *size > 0).ok_or_else(|| "must contain only the number of nodes, such as 3".to_owned())
}

/// Reads the size before the node responds to its peers. A restarted voter would otherwise briefly report none, and let
/// any node join.
pub(super) fn initial_cluster_size(path: Option<&Path>) -> SharedClusterSize {
    Arc::new(Mutex::new(path.and_then(|path| read_cluster_size(path).ok())))
}

impl Node {
    pub(super) fn spawn_cluster_size_task(&self) {
        let Some(path) = self.instance.options.cluster_size_file.clone() else { return };
        let (node, shutdown) = (self.clone(), self.instance.shutdown.clone());
        let task = async move {
            let mut last_problem = None;
            loop {
                let problem = Box::pin(node.follow_cluster_size(&path)).await.err();
                if let Some(problem) = problem.as_ref().filter(|_| problem != last_problem) {
                    tracing::warn!("cluster-size-file: {problem}");
                }
                last_problem = problem;
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        spawn(async move { shutdown.run_until_cancelled(task).await });
    }

    async fn follow_cluster_size(&self, path: &Path) -> Result<(), String> {
        let owned = path.to_owned();
        let size = spawn_blocking(move || read_cluster_size(&owned)).await.map_err(|error| error.to_string())?;
        *self.instance.cluster_size.lock() = size.as_ref().ok().copied();
        let size = size.map_err(|problem| format!("{} {problem}", settings::display_path(path)))?;
        while let Some(node) = self.find_surplus_node(size).await {
            let removed = self.remove(node, false, deadline_after(REMOVAL_TIMEOUT)).await;
            removed.map_err(|error| format!("cannot remove node {node} yet: {error}"))?;
            tracing::info!(target: AUDIT_TARGET, act = "remove_node", node, cluster_size = size, result = "done");
            // Otherwise this node could find the same member again.
            self.wait_for_catch_up(deadline_after(REMOVAL_TIMEOUT)).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    async fn find_surplus_node(&self, size: NodeNumber) -> Option<NodeNumber> {
        let instance = self.instance();
        if self.id() > size || membership::voter_node_numbers(&instance.raft).last() <= Some(&size) {
            return None;
        }
        let (members, health) = instance.query_health().await;
        let stopping: Vec<_> = read_stop_queue(&self.state()).into_iter().map(|(node, _)| node).collect();
        select_surplus_node(&members, &instance.options.peer_address, size, &stopping).filter(|_| health.can_commit())
    }
}

/// Returns the next node above `size` to remove: one that is down, or else one that cannot stop until it is removed.
fn select_surplus_node(
    members: &[NodeState],
    own_address: &str,
    size: NodeNumber,
    stopping: &[NodeNumber],
) -> Option<NodeNumber> {
    let limit = SizeLimit { size, reader_address: own_address };
    let surplus: Vec<&NodeState> = members.iter().filter(|node| limit.excludes(node.id, &node.peer_address)).collect();
    let down = surplus.iter().find(|node| is_down_for_all_members(node, members));
    let blocked = surplus.iter().find(|node| is_stop_blocked_by_quorum(node, stopping));
    down.or(blocked).map(|node| node.id)
}

/// A node that any member still reaches is running, and only its link to this node has failed.
fn is_down_for_all_members(node: &NodeState, members: &[NodeState]) -> bool {
    let mut reports = members.iter().filter_map(|member| member.progress.as_ref());
    !node.is_up && reports.all(|report| !report.reachable_peers.contains(&node.raft_id))
}

/// Returns whether the node is waiting to stop, and the quorum cannot spare it. A node that the quorum can spare gets an
/// approval and stops by itself. Removing another one at that moment could leave no quorum.
fn is_stop_blocked_by_quorum(node: &NodeState, stopping: &[NodeNumber]) -> bool {
    stopping.contains(&node.id) && node.failures_tolerated_after_stop.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::status::test_node;
    use crate::raft::progress::Progress;

    #[test]
    fn only_a_surplus_node_that_is_down_or_stopping_is_removed() {
        for (down, stopping, expected) in
            [(0, &[][..], None), (2, &[3], None), (0, &[4], Some(4)), (5, &[4], Some(5)), (4, &[], Some(4))]
        {
            let members = [1, 2, 3, 4, 5].map(|id| test_node(id, id != down));
            assert_eq!(
                select_surplus_node(&members, "", 3, stopping),
                expected,
                "down: {down}, stopping: {stopping:?}"
            );
        }
    }

    #[test]
    fn waiting_node_is_not_removed_if_it_can_be_approved() {
        let members = [1, 2, 3].map(|id| NodeState { failures_tolerated_after_stop: Some(0), ..test_node(id, true) });
        assert_eq!(select_surplus_node(&members, "", 1, &[2, 3]), None);
    }

    #[test]
    fn node_in_another_domain_is_not_removed() {
        for (address, expected) in
            [("pod-3.nodes.svc:7401", Some(4)), ("vm.example.org:7401", None), ("10.0.0.4:7401", None)]
        {
            let members = [NodeState { peer_address: address.to_owned(), ..test_node(4, false) }];
            assert_eq!(select_surplus_node(&members, "pod-0.nodes.svc:7401", 3, &[]), expected, "{address}");
        }
    }

    #[test]
    fn node_that_another_one_reaches_is_not_down() {
        let mut members = [1, 2, 3, 4].map(|id| test_node(id, id != 4));
        members[1].progress = Some(Progress { reachable_peers: [members[3].raft_id].into(), ..Progress::default() });
        assert_eq!(select_surplus_node(&members, "", 3, &[]), None);
    }
}
