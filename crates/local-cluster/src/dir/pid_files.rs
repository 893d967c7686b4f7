//! Finds the process of a node by its pid file. The verbs signal no process that was not found here.
//!
//! A node is the process that holds the lock on its pid file. The number in the file is for people and scripts, and
//! proves nothing: the file outlives a node that crashes, and any process may have that number by now. The lock ends
//! with the node, moves with the directory, and is not part of a copy.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;

use leasehold_command_io::exit::Failure;

use super::ClusterDir;
use crate::files::{self, failure};
use crate::process::{NodeProcess, State};

impl ClusterDir {
    /// Returns the process of this node, or `None` if the node is down.
    pub(super) fn process(&self, id: u64) -> Option<NodeProcess> {
        NodeProcess::holder_of(&self.pid_file(id))
    }

    /// A node has a pid file from its start until a verb stops it.
    pub(super) fn pid_file(&self, id: u64) -> PathBuf {
        self.node_path(id, ".pid")
    }

    pub(super) fn forget_pids(&self, ids: &[u64]) -> Result<(), Failure> {
        ids.iter().try_for_each(|id| files::remove(&self.pid_file(*id)))
    }

    /// Fails if a node seems to run although it has no lock: its pid file names a process, and its port is in use. A
    /// verb would report such a node as down, or delete its data, and leave it running.
    pub(super) fn ensure_no_foreign_nodes(&self) -> Result<(), Failure> {
        for (id, addresses) in (1..).zip(self.addresses()) {
            // A node of this directory loses its lock a moment before its ports.
            if self.start_dir(id)?.is_some() || self.process(id).is_some() {
                continue;
            }
            let file = self.pid_file(id);
            let named = fs::read_to_string(&file).ok().and_then(|text| NodeProcess::new(text.trim().parse().ok()?));
            if let Some(process) = named.filter(|process| process.state() != State::Exited)
                && TcpListener::bind(&addresses.client).is_err()
            {
                let (file, pid) = (file.display(), process.pid());
                return Err(failure(format!(
                    "{file} names process {pid}, which has no lock on it: if an older version has started this node, \
                    run: kill {pid}; if this directory is a copy, delete that file"
                )));
            }
        }
        Ok(())
    }
}
