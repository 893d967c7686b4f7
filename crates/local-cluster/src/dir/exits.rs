//! Finds and records the exits of nodes that no verb has requested.
//!
//! No process waits for a node, so an exit is found by the next process that locks the directory. The file
//! `node-N.started` exists from the start of a node until a verb is about to end it, or until its exit is recorded. A
//! node that has this file and no process has therefore exited by itself. Every verb records such exits before it
//! changes anything, so a later start cannot hide one.

use std::time::SystemTime;

use leasehold_command_io::exit::Failure;
use serde::{Deserialize, Serialize};

use super::ClusterDir;
use super::journal::now;
use crate::faults::node_faults;
use crate::files;
use crate::process::State;

const LOG_LINES: usize = 10;

/// The end of a node's process that no verb has requested: a crash, a fatal error, or a signal from another program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnrequestedExit {
    pub node: u64,
    /// When the node was found to be down. It has exited since the previous verb or call of
    /// [`ClusterDir::unrequested_exits`].
    pub at: SystemTime,
    /// Whether `disk N full` has failed a sync of this process, which stops a node. This also holds if the fault was
    /// healed before the exit.
    pub is_disk_full: bool,
    /// The last lines of the node's log at that time.
    pub log_tail: String,
}

impl ClusterDir {
    /// Returns all such exits since the directory was created, oldest first. They include the nodes that are down now,
    /// and those that were started again. Waits while a verb is changing the cluster.
    ///
    /// A later result starts with an earlier one. Call this periodically to learn the times more precisely.
    pub async fn unrequested_exits(&self) -> Result<Vec<UnrequestedExit>, Failure> {
        let _lock = self.lock().await?;
        files::read_json_lines(&self.path.join("exits"))
    }

    /// The caller must hold the lock.
    pub(super) fn record_exits(&self) -> Result<(), Failure> {
        for node in self.ids() {
            if self.start_dir(node)?.is_some() && self.state(node) == State::Exited {
                let (is_disk_full, log_tail) = (self.has_hit_full_disk(node), self.log_tail(node, LOG_LINES)?);
                let exit = UnrequestedExit { node, at: now(), is_disk_full, log_tail };
                files::append_json_line(&self.path.join("exits"), &exit)?;
                self.expect_exits(&[node])?;
            }
        }
        Ok(())
    }

    /// Makes the next exit of this node count as unrequested. Call it when the node starts.
    pub(super) fn expect_to_run(&self, id: u64) -> Result<(), Failure> {
        files::replace(&self.node_path(id, ".started"), &self.path.to_string_lossy())
    }

    /// Returns the path that this directory had when it started the node, or `None` if the node need not be running.
    pub(super) fn start_dir(&self, id: u64) -> Result<Option<String>, Failure> {
        files::read(&self.node_path(id, ".started"))
    }

    /// Call this before the signal is sent, because the verb may itself be killed while it waits for the nodes.
    pub(super) fn expect_exits(&self, ids: &[u64]) -> Result<(), Failure> {
        ids.iter().try_for_each(|id| files::remove(&self.node_path(*id, ".started")))
    }

    pub(super) fn has_hit_full_disk(&self, id: u64) -> bool {
        node_faults::full_disk_path(&node_faults::path(&self.path, id)).exists()
    }
}
