//! Finds the process of a node by its pid file.

use std::fs;
use std::path::Path;

use super::ClusterDir;
use crate::process::NodeProcess;

impl ClusterDir {
    /// A pid file may outlive its node, and the number may be somebody else's by now. So the process must have this
    /// node's data directory, under any spelling. If this directory was moved, the process names the old one. It is
    /// still ours if it has this node's address, unless that directory claims it, as the original of a copy does.
    pub(super) fn process(&self, id: u64) -> Option<NodeProcess> {
        let name = format!("node-{id}");
        let process_in = |dir: &Path| {
            NodeProcess::new(fs::read_to_string(dir.join(format!("{name}.pid"))).ok()?.trim().parse().ok()?)
        };
        let process = process_in(&self.path)?;
        let data_dir = process.data_dir().filter(|path| path.ends_with(&name))?;
        let dir = data_dir.parent()?;
        let has_address = || process.has_flag("--listen", &self.addresses()[id as usize - 1].client);
        let is_ours =
            dir.canonicalize().is_ok_and(|dir| dir == self.path) || (process_in(dir) != Some(process) && has_address());
        is_ours.then_some(process)
    }

    pub(super) fn forget_pids(&self, ids: &[u64]) {
        // A stale file is harmless.
        ids.iter().for_each(|id| drop(fs::remove_file(self.node_path(*id, ".pid"))));
    }
}
