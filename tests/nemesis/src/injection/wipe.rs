//! Wipes a node's data directory. The node must then rejoin on its own.

use std::time::Duration;

use anyhow::Result;
use leasehold_testkit::cluster::log_dir;
use tokio::time::timeout;

use super::super::node::{clear_dir, log_tail, sync_file_system};
use super::super::testbed::Testbed;

/// Timeout for a status request.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(150);

/// A node that was restarted with an empty data directory.
#[derive(Debug)]
pub(super) struct WipedNode {
    node: u64,
    has_joined: bool,
}

impl WipedNode {
    pub(super) fn wipe_and_restart(testbed: &mut Testbed, node: u64) -> Result<Self> {
        testbed.node(node).kill();
        let data_dir = testbed.node(node).data_dir.clone();
        testbed.log_archive.add_all_segments(&log_dir(&data_dir))?;
        clear_dir(&data_dir)?;
        sync_file_system(&data_dir)?;
        testbed.rejoining_nodes.insert(node);
        testbed.start_node(node)?;
        Ok(Self { node, has_joined: false })
    }

    pub(super) async fn tick(&mut self, testbed: &mut Testbed) {
        if !self.has_joined {
            let target = testbed.target.clone();
            self.has_joined =
                timeout(RESPONSE_TIMEOUT, target.has_joined(testbed.node(self.node))).await.unwrap_or(false);
        }
        if self.has_joined {
            testbed.rejoining_nodes.remove(&self.node);
        }
    }

    pub(super) fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// Checks that the node has rejoined. It keeps its new data directory; the old one must not be restored.
    pub(super) async fn heal(
        mut self,
        testbed: &mut Testbed,
        notes: &mut Vec<String>,
        violations: &mut Vec<String>,
    ) -> Result<()> {
        self.tick(testbed).await;
        let is_cluster_healthy =
            testbed.nodes.iter().all(|node| node.pid().is_some()) && testbed.leader_monitor.leader().is_some();
        let id = self.node;
        let node = testbed.node(id);
        match (self.has_joined, node.poll_exit()) {
            (true, _) => notes.push("it joined again".into()),
            (false, Some(status)) => {
                violations.push(format!("node {id}: emptied: {status}:\n{}", log_tail(node)));
            }
            (false, None) if is_cluster_healthy => {
                violations.push(format!("node {id}: emptied: it has not joined in time:\n{}", log_tail(node)));
            }
            (false, None) => notes.push("it has not joined yet, as others are down".into()),
        }
        Ok(())
    }
}
